"""The advised command repeats a start from any directory, and neither it nor the record has a secret."""

from __future__ import annotations

import json
import os
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.commands import doctor, status
from blumfeld.cli.common.session import with_local_clusters
from blumfeld.cli.doctor.diagnosis import Diagnosis, Finding
from blumfeld.cli.servers import up_plan
from blumfeld.launch.running.clusters import LocalCluster, read_clusters
from blumfeld.launch.running.guidance import advise_cluster_restart, advise_restart
from blumfeld.launch.running.records import Start, encode, read_record, record_path
from blumfeld.node.errors import StartError
from blumfeld.node.plan import PLAN_FILE
from tests.cli.commands.fake_start import CONTROLLER, EXIT_CODE, REGISTRY_URL, FakeStart, ready_of

pytestmark = pytest.mark.skipif(os.name != "posix", reason="Windows has no records")

RETENTION = {"KAFKA_LOG_RETENTION_MS": "-1"}
LISTENERS = {"KAFKA_LISTENERS": "PLAINTEXT://127.0.0.1:7101"}
NODE = "node.id=1\nlisteners=PLAINTEXT://127.0.0.1:7101\nlog.dirs=logs\n"


@pytest.fixture
def up(tmp_path, monkeypatch):
    (home := tmp_path / 'Ann\'s "shop" $HOME').mkdir()
    (home / "node.properties").write_text(NODE)
    (home / "controller.properties").write_text(CONTROLLER)
    return FakeStart(home, monkeypatch)


def start(up, line, variables=None):
    """Run `up`, and return the configuration of its first node."""
    resolved, resolve = [], up_plan.resolve
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "environ", {**os.environ, **(variables or {})})
        patch.setattr(up_plan, "resolve", lambda *a, **k: resolved.append(resolve(*a, **k)) or resolved[-1])
        result = up(line)
    assert result.exit_code == EXIT_CODE, result.output
    for directory in resolved[0].config.log_dirs:
        os.makedirs(directory, exist_ok=True)
    if resolved[0].saved is not None:
        resolved[0].saved.save()
    return dict(resolved[0].config)


def advice_for(up, node_id=None):
    cluster = LocalCluster.of([up.record])
    if node_id is None:
        return " ".join(advise_cluster_restart(cluster))
    return advise_restart(cluster, cluster.nodes[node_id - 1])


def follow(up, advice):
    """Run the command in `advice` as a shell in another directory would, but in the foreground."""
    command = advice.split("`")[1]
    os.chdir(up.machine.home.parent)
    words = shlex.split(command[1:-1] if command.startswith("(") else command)
    if words[0] == "cd":
        os.chdir(words[1])
        words = words[3:]
    program = words.index("blumfeld")
    assert words[program + 1 : program + 3] == ["up", "-d"]
    return start(up, shlex.join(words[program + 3 :]), dict(word.split("=", 1) for word in words[:program]))


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("services", ["", "--registry --console 7300 --control-port 7400 --ready-file ready.json"])
@pytest.mark.parametrize(
    ("line", "variables"),
    [
        ("--data data --port 7001", {}),
        ("--data data --port 7001 --set num.partitions=5 --profile durable", {"KAFKA_BROKER_RACK": "it's $(a) b"}),
        ("--data data --port 7001", LISTENERS),
        ("--data data --port 0", LISTENERS),
        ("--data data --config node.properties --port 7001", {}),
        ("--data data --port 7001", {"KAFKA_ADVERTISED_HOST_NAME": "localhost", "KAFKA_ADVERTISED_PORT": "7500"}),
        ("--data data --port 7001", {"KAFKA_CREATE_TOPICS": "a:1:1;b:1:1", "KAFKA_CREATE_TOPICS_SEPARATOR": ";"}),
        ("--data data --brokers 2 --port 7001 --restart", {"KAFKA_CFG_NUM_PARTITIONS": "4"}),
        ("--data data --brokers 2 --port 7001", LISTENERS),
        ("--data data --ports 7001,7005", LISTENERS),
        ("--data data --ports 7001", LISTENERS),
        ("--brokers 2 --port 7001", {"KAFKA_LOG_DIRS": "data"}),
        ("--config node.properties", {}),
        ("--config node.properties --port 7001 --set node.id=2", {}),
        ("--config node.properties --brokers 1", {}),
        ("--config controller.properties", {}),
        ("--config controller.properties --port 7001", {}),
        ("--port 7001 --node-ids 4", {"KAFKA_LOG_DIRS": "one,two"}),
    ],
)
def test_the_advised_command_starts_the_same_nodes_and_services(up, line, variables, services):
    first, before = start(up, f"{line} {services}", RETENTION | variables), up.record
    assert follow(up, advice_for(up)) == first
    kept = ("directories", "registry_url", "console_url")
    assert [getattr(up.record, name) for name in kept] == [getattr(before, name) for name in kept]
    assert [node.addresses[0] for node in up.record.nodes] == [node.addresses[0] for node in before.nodes]
    assert (up.record.start.ready_file, up.record.start.options) == (before.start.ready_file, before.start.options)


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(("option", "repeated"), [("", []), ("--port 0", []), ("--port 7001", ["--port", "7001"])])
def test_one_node_with_its_own_listeners_repeats_only_a_fixed_first_port(up, option, repeated):
    start(up, "--data data --brokers 2 --port 7001", LISTENERS)
    first = start(up, f"--data data --node 2 {option}", LISTENERS)
    assert up.record.start.options == ["--data", os.path.realpath("data"), "--node", "2", *repeated]
    assert follow(up, advice_for(up, 2)) == first


def test_the_command_has_absolute_paths_and_only_what_the_directory_does_not_keep(up):
    start(up, "--data data --port 7001")
    options = "--data data --brokers 2 --grow --unset a --no-config --restart --registry 0"
    start(up, options, RETENTION | {"KAFKA_BOOTSTRAP_SERVERS": "a:1"})
    data = shlex.quote(os.path.realpath("data"))
    command = f"KAFKA_LOG_RETENTION_MS=-1 blumfeld up -d --data {data} --restart --registry 0"
    assert advice_for(up) == f"Start the cluster again with `{command}`."


def test_the_registry_that_a_seed_has_implied_returns_without_the_seed(up):
    Path("seed.json").write_text(json.dumps({"schemas": {"a-value": {"schema": {"type": "string"}}}}))
    start(up, "--data data --port 7001 --seed seed.json")
    assert advice_for(up).endswith("/data' --registry`.")


@pytest.mark.quick_sample(one_in=6)
@pytest.mark.parametrize(
    ("variables", "needs_directory"),
    [
        ({"KAFKA_SSL_TRUSTSTORE_LOCATION": "node.properties"}, True),
        ({"KAFKA_SSL_TRUSTSTORE_LOCATION": "/trust.pem"}, False),
        ({"KAFKA_CONFIG_PROVIDERS": "file", "KAFKA_BROKER_RACK": "${file:node.properties:node.id}"}, True),
        ({"KAFKA_OPTS": "-Xmx1g -Dfile=node.properties"}, True),
        ({"KAFKA_OPTS": "-Xmx1g"}, False),
        ({"KAFKA_LOG_DIRS": "overridden"}, False),
    ],
)
def test_the_command_changes_the_directory_only_for_a_relative_path(up, variables, needs_directory):
    start(up, "--data data --port 7001", variables)
    assert (f"`(cd {shlex.quote(os.getcwd())} && " in advice_for(up)) == needs_directory


@pytest.mark.quick_sample(one_in=5)
@pytest.mark.parametrize(
    ("options", "variables", "port"),
    [
        ("", {}, None),
        ("--control-port 0", {}, 0),
        ("--control-port 7400", {}, 7400),
        ("--profile test", {}, 0),
        ("", {"KAFKA_BLUMFELD_CONTROL_PORT": "7400"}, None),
    ],
)
def test_the_command_opens_the_control_port_as_the_start_did(up, options, variables, port):
    first = start(up, f"--data data --port 7001 {options}", variables)
    assert up.record.start.control_port == port
    assert follow(up, advice_for(up)) == first


def test_a_control_port_from_set_is_named_because_the_directory_does_not_keep_it(up):
    start(up, "--data data --port 7001 --set blumfeld.control.port=7400")
    assert advice_for(up).endswith(": --set blumfeld.control.port.")
    assert "--control-port" not in advice_for(up)


@pytest.mark.slow
def test_a_ready_file_whose_directory_was_removed_is_omitted(up):
    os.mkdir("temp")
    start(up, "--data data --port 7001 --ready-file temp/ready.json")
    assert "--ready-file" in advice_for(up)
    os.rmdir("temp")
    assert "--ready-file" not in advice_for(up)


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    ("variables", "has_command"),
    [
        (RETENTION, True),
        ({"KAFKA_SSL_KEY_PASSWORD": "s3cret"}, False),
        ({"KAFKA_SSL_TRUSTSTORE_LOCATION": "node.properties"}, False),
    ],
)
def test_a_supervisor_prints_a_restart_command_only_if_that_alone_repeats_the_start(up, variables, has_command):
    start(up, "--data data --brokers 2 --port 7001", variables)
    assert (up.calls.Supervisor.call_args.kwargs["restart_command"] is not None) == has_command


@pytest.mark.slow
def test_a_child_gets_the_variables_of_its_cluster_but_not_its_services(up):
    variables = RETENTION | {"BLUMFELD_CONSOLE_PASSWORD": "x"}
    start(up, "--data data --brokers 2 --port 7001 --console --control-port 7400 --ready-file ready.json", variables)
    assert up.calls.Supervisor.call_args.kwargs["restart_command"].startswith("KAFKA_LOG_RETENTION_MS=-1 blumfeld up")
    advice = advice_for(up, 2)
    assert advice.endswith("--node 2 --control-port 7401`.")
    config = follow(up, advice)
    assert (config["node.id"], config["log.retention.ms"], up.record.console_url) == (2, -1, None)
    assert advice_for(up, 2) == advice
    assert advice_for(up, 1).endswith("--node 1 --control-port 0`.")


@pytest.mark.quick_sample(one_in=7)
@pytest.mark.parametrize(
    ("options", "variables"),
    [
        ("--user ann:s3cret --sasl plain", {}),
        ("--set ssl.key.password=s3cret --set broker.rack=s3cret", {}),
        ("--set broker.rack=a", {"KAFKA_BROKER_RACK": "s3cret"}),
        ("", {"KAFKA_SSL_KEY_PASSWORD": "s3cret"}),
        ("", {"KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_KEYSTORE_PASSWORD": "s3cret"}),
        ("", {"KAFKA_SSL_KEY_PASWORD": "s3cret"}),
        ("", {"KAFKA_CONFIG_PROVIDERS_VAULT_PARAM_TOKEN": "s3cret"}),
        ("", {"KAFKA_OPTS": "-Dtoken=s3cret"}),
        ("", {"KAFKA_BLUMFELD_REGISTRY_URL": "http://ann:s3cret@registry.invalid"}),
        ("", {"KAFKA_SASL_OAUTHBEARER_JWKS_ENDPOINT_URL": "https://issuer.invalid/keys?key=s3cret"}),
        ("", {"KAFKA_broker.rack": "s3cret"}),
        ("--registry", {"BLUMFELD_REGISTRY_PASSWORD": "s3cret", "SCHEMA_REGISTRY_SSL_KEY_PASSWORD": "s3cret"}),
        ("--console", {"BLUMFELD_CONSOLE_PASSWORD": "s3cret"}),
    ],
)
def test_a_value_that_may_be_secret_is_not_recorded_and_its_variable_is_named(up, options, variables):
    start(up, f"--data data --port 7001 {options}", variables)
    advice = advice_for(up)
    assert "s3cret" not in encode(up.record) + advice
    assert advice.partition("not recorded: ")[2].removesuffix(".") == ", ".join(sorted(variables))


@pytest.mark.slow
def test_a_placeholder_is_recorded_instead_of_its_value(up):
    variables = {"KAFKA_CONFIG_PROVIDERS": "env", "KAFKA_BROKER_RACK": "${env:RACK}", "RACK": "s3cret"}
    assert start(up, "--data data --port 7001", variables)["broker.rack"] == "s3cret"
    assert ("s3cret" in encode(up.record), "='${env:RACK}' " in advice_for(up)) == (False, True)


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize(
    ("line", "variables"),
    [
        ("--port 7001 --set log.dirs=logs", {}),
        ("--config node.properties --set metadata.log.dir=metadata", {}),
        ("--port 7001 --user ann:secret", {"KAFKA_LOG_DIRS": "logs"}),
        ("--port 7001", {"BLUMFELD_DEFAULT_LOG_DIRS": "logs"}),
    ],
)
def test_no_command_is_advised_that_would_lack_the_data_or_the_authentication(up, line, variables):
    start(up, line, variables)
    assert advice_for(up).startswith("Start node 1 again with the command that first started it.")
    assert up.record.start_command is None


def test_advice_without_a_command_still_has_the_variables(up):
    start(up, "--port 7001 --set log.dirs=logs", RETENTION | {"KAFKA_SSL_KEY_PASSWORD": "s3cret"})
    assert "`KAFKA_LOG_RETENTION_MS=-1`" in advice_for(up)
    assert advice_for(up).endswith(": KAFKA_SSL_KEY_PASSWORD.")


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("failing", ["RegistryProcess", "serve"])
@pytest.mark.parametrize("is_detached", [False, True])
def test_a_failed_start_changes_neither_the_death_nor_the_advice(up, failing, is_detached):
    (log := up.machine.home / "up.log").touch()
    up.while_running = lambda: up.services.on_serving(ready_of(1))
    start(up, "--data data --port 7001 --console", RETENTION)
    crashed = up.machine.spawn()
    nodes = [node._replace(process=crashed) for node in up.record.nodes]
    up.machine.save(up.record._replace(process=crashed, nodes=nodes, log=str(log)))
    up.machine.kill(crashed)
    (before,) = read_clusters()

    process = up.machine.spawn(os.getpid())
    getattr(up.calls, failing).side_effect = StartError("the port is in use")
    assert up("--data data --registry" + (" --detached-log up.log" if is_detached else "")).exit_code == 1
    up.machine.kill(process)
    (after,) = read_clusters()
    assert advise_cluster_restart(after) == advise_cluster_restart(before) != []


def dead_cluster(up, *starts):
    """Save the record of a supervisor, and then that of its second node, which has replaced a child."""
    machine, key, ports = up.machine, f"id {up.machine.home}", {1: 7001, 2: 7002}
    (machine.home / PLAN_FILE).touch()
    supervisor = machine.save(machine.supervisor(key, ports, start=starts[0]))
    machine.kill(supervisor.process, *(node.process for node in supervisor.nodes))
    for later in starts[1:]:
        machine.kill(machine.save(machine.node(key, 2, ports=ports, start=later)).process)
    return supervisor


def test_status_and_a_connection_error_give_the_same_advice(up):
    dead_cluster(up, Start(["--registry"], {"KAFKA_A": "1"}), Start([], {"KAFKA_A": "1", **RETENTION}, ["KAFKA_B"]))
    for text in CliRunner().invoke(status.command).output, with_local_clusters("GENERAL", "127.0.0.1:7001"):
        assert "Start the cluster again with `KAFKA_A=1 blumfeld up -d --registry`.\n" in text
        assert "lacks what node 2 was last started with: KAFKA_LOG_RETENTION_MS=-1 KAFKA_B" in text


@pytest.mark.parametrize("has_served", [True, False])
def test_a_node_is_advised_with_its_last_start_that_succeeded(up, has_served):
    supervisor = dead_cluster(up, Start([], RETENTION))
    later = up.machine.node(supervisor.cluster, 2, ports={1: 7001, 2: 7002}, start=Start([], {}), has_served=has_served)
    up.machine.kill(later.process)
    cluster = LocalCluster.of([supervisor, later])
    assert ("KAFKA_LOG_RETENTION_MS=-1" in advise_restart(cluster, cluster.nodes[1])) != has_served


@pytest.mark.parametrize("has_ended", [True, False])
def test_the_advice_for_a_child_says_if_the_registry_has_ended(up, has_ended):
    record = up.machine.supervisor("id /shop", {1: 7001, 2: 7002}, start=Start([], {}), registry_url=REGISTRY_URL)
    up.machine.kill(record.process if has_ended else record.nodes[0].process)
    cluster = LocalCluster.of([record])
    assert ("registry" in advise_restart(cluster, cluster.nodes[0])) == has_ended


def test_nodes_that_were_started_one_by_one_keep_their_own_commands(up):
    machine = up.machine
    (machine.home / PLAN_FILE).touch()
    for node_id in 1, 2:
        own = Start(["--node", str(node_id)], {"KAFKA_BROKER_RACK": f"rack-{node_id}"})
        record = machine.node(f"id {machine.home}", node_id, ports={1: 7001, 2: 7002}, start=own)
        machine.kill(machine.save(record).process)
    text = with_local_clusters("GENERAL", "127.0.0.1:7001")
    assert all(f"`KAFKA_BROKER_RACK=rack-{n} blumfeld up -d --node {n}`" in text for n in (1, 2)), text


@pytest.mark.parametrize("older_nodes", [(), (1,), (2,), (1, 2)])
def test_nodes_that_were_started_one_by_one_share_a_command_only_if_none_has_a_recorded_start(up, older_nodes):
    (up.machine.home / PLAN_FILE).touch()
    records = []
    for node_id in 1, 2:
        own = None if node_id in older_nodes else Start(["--node", str(node_id)], {})
        records.append(up.machine.node(f"id {up.machine.home}", node_id, ports={1: 7001, 2: 7002}, start=own))
        up.machine.kill(records[-1].process)
    subjects = [line.partition(" again")[0] for line in advise_cluster_restart(LocalCluster.of(records))]
    assert subjects == (["Start the cluster"] if len(older_nodes) == 2 else ["Start node 1", "Start node 2"])


def test_the_advice_for_an_older_record_says_what_the_command_may_lack(up):
    dead_cluster(up, None)
    text = with_local_clusters("GENERAL", "127.0.0.1:7001")
    assert all(part in text for part in ("`blumfeld up -d --data ", "KAFKA_*", "--registry", "delete records")), text


def test_a_record_with_further_fields_is_readable(up):
    record = dead_cluster(up, Start([], RETENTION, [], []))
    fields = json.loads(encode(record))
    fields["start"]["later"] = 1
    (path := record_path(record.process)).write_text(json.dumps(fields))
    assert read_record(path) == record


@pytest.mark.parametrize(("address", "is_local"), [("127.0.0.1:7002", True), ("127.0.0.1:7001", False), (":-1", False)])
def test_doctor_gives_the_command_for_a_dead_local_broker(up, monkeypatch, address, is_local):
    async def run(self, addresses):
        self._report(Finding(address, "dead-broker", "is down", "GENERAL"))

    record = up.machine.save(up.machine.supervisor("id /shop", {1: 7001, 2: 7002}, start=Start([], RETENTION)))
    up.machine.kill(record.nodes[1].process)
    monkeypatch.setattr(Diagnosis, "run", run)
    (finding,) = json.loads(CliRunner().invoke(doctor.command, ["--json"]).stdout)
    local = "Start node 2 again with `KAFKA_LOG_RETENTION_MS=-1 blumfeld up -d --data /shop --node 2`.\n"
    assert finding["cure"] == (local if is_local else "") + "GENERAL"
