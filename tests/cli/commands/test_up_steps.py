"""What `blumfeld up` starts, records and refuses for each combination of its options."""

from __future__ import annotations

import errno
import json
import logging
import os
import shutil
from pathlib import Path
from unittest.mock import Mock

import click
import pytest

from blumfeld.cli.servers import up_security
from blumfeld.launch.node_process.main import PRELOAD_VARIABLE, REGISTRATION_TIMEOUT
from blumfeld.launch.processes.broker import StartFailed
from blumfeld.launch.processes.registry_environment import URL_PROPERTY
from blumfeld.launch.running import conflicts, detach, records
from blumfeld.node.cluster_security import security_directory_for_port
from blumfeld.node.errors import StartError
from blumfeld.node.plan import PLAN_FILE, REPAIR_FILE, Plan
from blumfeld.node.ready_file import Ready
from tests.cli.commands.fake_start import CONSOLE_URL, CONTROLLER, EXIT_CODE, REGISTRY_URL, FakeStart, ready_of

pytestmark = pytest.mark.skipif(os.name != "posix", reason="Windows has no records")

ONE, TWO = "--port 7001", "--port 7001 --brokers 2"
STORED = f"{TWO} --data data"


@pytest.fixture
def up(tmp_path, monkeypatch):
    return FakeStart(tmp_path, monkeypatch)


def succeed(up, line):
    result = up(line)
    assert result.exit_code == EXIT_CODE, result.output
    return result


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize(
    ("line", "is_recorded"),
    [
        (ONE, True),
        ("--data data --node 2", True),
        (f"{ONE} --stop-with-stdin", False),
        (f"--plan data/{PLAN_FILE} --node 2", False),
    ],
)
def test_only_a_process_without_an_owner_has_a_record(up, line, is_recorded):
    if "--node" in line:
        succeed(up, STORED)
    succeed(up, f"{line} --console")
    assert (up.record is not None, records.read_all_records()) == (is_recorded, [])
    assert up.resolved.node_id == (2 if "--node" in line else 1)
    assert up.calls.serve.call_args.args[3] == ("--stop-with-stdin" in line)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--node 1", "an existing cluster. For a node of a running in-memory cluster, add -d.\n"),
        ("--node 1 --data empty", "an existing cluster. There is no cluster in empty.\n"),
        ("--node 1 --data data --seed seed.json", "cannot be combined with --node"),
        ("--node 1 --data data --user ann:a --sasl plain", "cannot secure only one node"),
        ("--config controller.properties --user ann:a", "has only controller listeners"),
        ("--config controller.properties --oauth", "has only controller listeners"),
        ("--sasl plain", "requires at least one --user"),
        (f"{ONE} --acl 'ann --cluster'", "ACLs require authentication"),
        (f"{ONE} --user ann --stop-with-stdin", "needs a password"),
        ("--grow --data data", "--grow requires"),
        ("--grow --brokers 3", "--grow requires"),
        ("--grow --brokers 3 --data empty", "--grow requires"),
        ("--grow --brokers 3 --data data --node 1", "--grow requires"),
        ("server.properties", "give --config FILE"),
    ],
)
def test_options_that_contradict_each_other_start_nothing(up, line, message):
    if "--data data" in line:
        succeed(up, STORED)
    up.records = None
    Path("seed.json").write_text("{}")
    Path("controller.properties").write_text(CONTROLLER)
    result = up(line)
    assert (result.exit_code, message in result.stderr, up.records) == (2, True, None), result.output


@pytest.mark.quick_sample(one_in=5)
@pytest.mark.parametrize(
    ("line", "restart_command"),
    [
        (TWO, "blumfeld up -d --port 7001"),
        (f"{TWO} --stop-with-stdin", None),
        (f"{TWO} --restart", None),
        (f"{TWO} --data 'my data'", "blumfeld up --data '{home}/my data'"),
        (f"{TWO} --data data --stop-with-stdin", "blumfeld up --data {home}/data"),
    ],
)
def test_a_supervisor_gets_the_plan_and_a_restart_command_that_works(up, line, restart_command):
    def check_files():
        plan, plan_file, temp_dir = up.calls.Supervisor.call_args.args
        assert ([node.id for node in Plan.load(plan_file).nodes], os.path.isdir(temp_dir)) == ([1, 2], True)
        assert plan.cluster_id == Plan.load(plan_file).cluster_id

    up.while_running, has_owner = check_files, "--stop-with-stdin" in line
    result = succeed(up, line)
    (*_, temp_dir), options = up.calls.Supervisor.call_args
    expected = restart_command and restart_command.format(home=os.getcwd())
    assert (options["restart_command"], options["restart"]) == (expected, "--restart" in line)
    assert (options["recorder"] is None, up.supervisor.stop_with_stdin.called) == (has_owner, has_owner)
    assert has_owner or (up.record.is_supervisor and up.record.temp_directories == (temp_dir,))
    assert ("2 brokers ready" in result.stdout, "in memory" in result.stdout) == (True, "--data" not in line)
    assert not os.path.exists(temp_dir)
    assert (up.calls.prepare.called, up.calls.resume.called, up.calls.serve.called) == (True, True, False)


def test_a_cluster_stops_normally_although_its_temporary_files_were_removed(up):
    up.while_running = lambda: shutil.rmtree(up.calls.Supervisor.call_args.args[2])
    assert not succeed(up, TWO).stderr


@pytest.mark.parametrize(("option", "has_issuer"), [("--oauth", True), ("--user alice:secret", False)])
def test_a_token_issuer_counts_as_a_service_of_the_supervisor(up, option, has_issuer):
    succeed(up, f"{TWO} {option}")
    assert up.calls.Supervisor.call_args.kwargs["has_services"] == has_issuer


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("options", ["", "--console", "--registry", "--console --registry"])
def test_the_servers_of_a_cluster_are_started_recorded_and_stopped(up, options):
    has_console, has_registry = "--console" in options, "--registry" in options
    succeed(up, f"{TWO} {options}")
    given = up.calls.Supervisor.call_args.kwargs
    assert (given["has_services"], given["is_inspected"]) == (bool(options), has_console)
    assert up.record.console_url == (CONSOLE_URL if has_console else None)
    assert up.record.registry_url == (REGISTRY_URL if has_registry else None)
    for server, is_used in (up.console, has_console), (up.registry, has_registry):
        is_recorded = server.temp_dir in up.record.temp_directories
        assert (server.start.called, server.__exit__.called, is_recorded) == (is_used,) * 3


@pytest.mark.parametrize("control", [{}, {"1": "http://one.invalid"}])
def test_the_ready_file_describes_a_cluster_for_as_long_as_it_runs(up, control):
    def restart_node_2():
        before = Ready.read("ready")
        assert before.cluster_control == (port.url if control else "")
        up.supervisor.on_restarted(ready_of(2, metrics={"2": "new"}))
        assert (Ready.read("ready").metrics, Ready.read("ready").brokers) == ({"2": "new"}, before.brokers)

    port = up.calls.ClusterPort.return_value
    up.supervisor.start.return_value, up.while_running = ready_of(1, 2, control=control), restart_node_2
    succeed(up, f"{TWO} --ready-file ready")
    assert (os.path.exists("ready"), port.shut_down.called) == (False, bool(control))
    assert (up.supervisor.attach_restarted is port.attach_restarted) == bool(control)
    assert not control or up.calls.ClusterPort.call_args.kwargs == {"rejoins": up.supervisor.rejoins}


@pytest.mark.parametrize(("outcome", "exit_code"), [(None, 0), (StartFailed("node 2 failed"), 1)])
def test_a_cluster_that_is_stopped_or_fails_during_its_start_is_never_ready(up, outcome, exit_code):
    up.supervisor.start.side_effect = [outcome]
    result = up(f"{TWO} --ready-file ready")
    assert (result.exit_code, result.stdout, os.path.exists("ready")) == (exit_code, "", False)
    assert ("node 2 failed" in result.stderr) == bool(outcome)


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize(
    ("options", "warning"),
    [
        ("", ""),
        ("--restart", "--restart has no effect"),
        ("--set listeners=PLAINTEXT://127.0.0.1:7001", ""),
        ("--set listeners=PLAINTEXT://127.0.0.1:7005", "--port 7001 has no effect"),
    ],
)
def test_an_option_without_effect_gives_a_warning(up, options, warning):
    printed = succeed(up, f"{ONE} {options}").stderr
    assert (warning in printed, bool(printed)) == (True, bool(warning)), printed


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("options", ["", "--node 2"])
def test_the_warnings_about_saved_settings_are_printed(up, options):
    succeed(up, f"{STORED} --set num.partitions=4")
    printed = succeed(up, f"--data data {options} --unset num.partitions --unset a.b --unset c.d").stderr
    assert [line.partition(" has no effect")[0] for line in printed.splitlines()] == [
        "Warning: --unset a.b",
        "Warning: --unset c.d",
    ]


@pytest.mark.quick_sample(one_in=7)
@pytest.mark.parametrize(
    ("option", "listeners", "host", "port"),
    [
        ("--registry", "", "127.0.0.1", None),
        ("--registry 0", "", "127.0.0.1", 0),
        ("--registry localhost:7100", "", "localhost", 7100),
        ("--registry", "http://127.0.0.2:7200", "127.0.0.2", 7200),
        ("--registry 0", "http://127.0.0.2:7200", "127.0.0.2", 0),
        ("--registry 7100", "https://127.0.0.2:7200", "127.0.0.2", 7100),
        ("--registry localhost:7100", "https://127.0.0.2:7200", "localhost", 7100),
    ],
)
def test_the_registry_takes_from_its_variable_only_what_the_option_leaves_open(up, option, listeners, host, port):
    os.environ["SCHEMA_REGISTRY_LISTENERS"] = listeners
    printed = succeed(up, f"{ONE} {option}").stderr
    arguments, options = up.calls.RegistryProcess.call_args
    assert (*arguments[:2], options["has_tls"]) == (host, port, listeners.startswith("https"))
    assert ("port 8081 is in use" in printed) == (port is None)  # the fake registry has another port


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("has_schemas", [False, True])
@pytest.mark.parametrize("option", ["", "--registry 7100"])
def test_a_seed_adds_a_registry_only_for_its_schemas_and_keeps_a_given_address(up, has_schemas, option):
    schemas = {"a-value": {"schema": {"type": "string"}}} if has_schemas else {}
    Path("seed.json").write_text(json.dumps({"topics": ["a"], "schemas": schemas}))
    succeed(up, f"{ONE} --seed seed.json {option}")
    ports = [call.args[1] for call in up.calls.RegistryProcess.call_args_list]
    assert ports == ([7100] if option else [None] * has_schemas)


@pytest.mark.parametrize(("options", "ready_file"), [("", None), ("--ready-file ready --own-foreground", "ready")])
def test_a_foreground_node_keeps_its_terminal_and_has_a_ready_file_only_on_request(up, options, ready_file):
    succeed(up, f"{ONE} {options}")
    assert (up.calls.serve.call_args.args[2], up.calls.own_foreground.called) == (ready_file, bool(options))
    assert (up.record.log, up.calls.leave_terminal.called) == (None, False)


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("exit_code", [0, 1])
@pytest.mark.parametrize("has_other_ended", [False, True])
def test_the_ready_file_of_another_cluster_returns_only_after_a_failed_start(up, exit_code, has_other_ended):
    def serve(*_):
        assert not os.path.exists("ready")
        if has_other_ended:
            up.machine.kill(other.process)
        return exit_code

    other = up.machine.save(up.machine.node("other 7", ports={1: 7011}))
    (earlier := Ready("other", (), pid=other.process.pid)).write("ready")
    up.calls.serve.side_effect = serve
    assert up(f"{ONE} --ready-file ready").exit_code == exit_code
    assert Ready.read("ready") == (earlier if exit_code and not has_other_ended else None)


def test_detach_passes_on_all_arguments(up):
    succeed(up, f"-d {ONE} --ready-file ready")
    assert up.calls.start_detached.call_args.args[:2] == (["-d", "--port", "7001", "--ready-file", "ready"], "ready")
    assert not up.calls.serve.called


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    ("options", "timeout_ms"),
    [
        (ONE, None),
        ("--data data --node 1", 2**31 - 1),
        (f"--data data --node 1 --set {REGISTRATION_TIMEOUT}=5000", 5000),
    ],
)
def test_a_background_node_leaves_the_terminal_and_waits_for_the_other_nodes(up, options, timeout_ms):
    if "--node" in options:
        succeed(up, STORED)
    assert not up.calls.leave_terminal.called
    assert not succeed(up, f"-d --detached-log log --own-foreground {options}").stderr
    up.calls.leave_terminal.assert_called_once_with("log")
    assert (up.record.log, up.calls.serve.call_args.args[2]) == ("log", f"log{records.READY_SUFFIX}")
    assert (up.services.watch_start, os.environ[PRELOAD_VARIABLE]) == (detach.report_missing_quorum, "1")
    config = up.resolved.config
    assert (config.int(REGISTRATION_TIMEOUT) if config.is_given(REGISTRATION_TIMEOUT) else None) == timeout_ms
    assert not up.calls.own_foreground.called


def test_a_background_node_without_a_record_says_how_to_stop_it(up, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left")

    monkeypatch.setattr(records, "record_path", fail)
    assert f"`kill {os.getpid()}`" in succeed(up, f"-d --detached-log log {ONE}").stderr


@pytest.mark.parametrize(
    ("error", "cause"), [(StartError("no disk\nDetails"), "no disk"), (StartError(""), "StartError")]
)
def test_the_record_of_a_background_node_keeps_the_cause_of_its_failure(up, error, cause):
    up.calls.serve.side_effect = error
    assert up(f"-d --detached-log log {ONE}").exit_code == 1
    assert [node.cause for record in records.read_all_records() for node in record.nodes] == [cause]


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("has_console", [False, True])
@pytest.mark.parametrize("own_url", [None, "http://own.invalid"])
def test_a_node_that_rejoins_its_supervisor_uses_its_registry_and_console(up, has_console, own_url):
    def serve():
        published.append(up.services.on_serving(ready_of(2, inspection={"2": "secret"})))

    succeed(up, STORED)
    files = {1: "console-1", 2: "console-2"} if has_console else {}
    nodes = [node._replace(console_file=files.get(node.id)) for node in up.record.nodes]
    up.machine.save(up.record._replace(process=up.machine.spawn(), nodes=nodes, registry_url=REGISTRY_URL))
    up.while_running, published = serve, []
    succeed(up, "--data data --node 2" + (f" --set {URL_PROPERTY}={own_url}" if own_url else ""))
    assert up.resolved.config.optional_str(URL_PROPERTY) == (own_url or REGISTRY_URL)
    assert up.record.registry_url is None  # the registry belongs to another process
    assert (up.services.is_inspected, published[0].inspection) == (has_console, {})
    written = {path.name: Ready.read(str(path)).inspection for path in Path().glob("console-*")}
    assert written == ({"console-2": {"2": "secret"}} if has_console else {})


def test_a_serving_node_records_its_port_and_is_quiet_while_its_cluster_stops(up):
    def serve():
        logging.getLogger().handlers.append(handler)
        assert up.services.on_serving(ready_of(1, inspection={"1": "secret"})).inspection == {"1": "secret"}
        for _ in range(2):
            shown.append([bool(handler.filter(logging.makeLogRecord({"msg": text}))) for text in ("routine", "other")])
            records.record_path(up.process, records.CLUSTER_STOP).touch()

    handler, shown, up.while_running = logging.NullHandler(), [], serve
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            "blumfeld.cli.servers.background.is_routine", lambda line, is_stopping: is_stopping and line == "routine"
        )
        succeed(up, "--port 0 --inspection-port")
    assert shown == [[True, True], [False, True]]
    assert up.record.nodes[0].addresses[0][1] == 7001


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    ("properties", "options", "arguments"),
    [
        ("log.dirs=logs", "", "--config {home}/node.properties"),
        ("", "", None),
        ("log.dirs=logs", ONE, "--config {home}/node.properties --port 7001"),
    ],
)
def test_a_start_command_is_recorded_only_if_the_node_returns_with_its_data(up, properties, options, arguments):
    Path("node.properties").write_text(f"node.id=1\nlisteners=PLAINTEXT://127.0.0.1:7001\n{properties}\n")
    succeed(up, f"--config node.properties {options}")
    expected = arguments and f"(cd {{home}} && blumfeld up -d {arguments})".format(home=os.getcwd())
    assert up.record.start_command == expected


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("obstacle", ["running", "repair", "port"])
def test_a_start_on_data_or_ports_that_are_in_use_is_refused(up, obstacle, monkeypatch):
    succeed(up, STORED)
    if obstacle == "running":
        up.machine.save(up.record._replace(process=up.machine.spawn()))
    elif obstacle == "repair":
        Path("data", "2").mkdir(exist_ok=True)
        Path("data", "2", REPAIR_FILE).touch()
    else:
        up.calls.bind_error.return_value = OSError(errno.EADDRINUSE, "in use")
        monkeypatch.setattr(conflicts, "port_owner", lambda _: "nginx")
        monkeypatch.setattr(conflicts, "explain_bind_error", lambda *_: "the port is in use")
    result = up("--data data")
    assert (result.exit_code, obstacle in result.stderr, up.calls.Supervisor.call_count) == (1, True, 1), result.output


@pytest.mark.parametrize("is_node_down", [False, True])
def test_a_refused_start_advises_only_the_restarts_of_its_own_cluster(up, is_node_down):
    succeed(up, STORED)
    nodes = [node._replace(process=up.machine.spawn()) for node in up.record.nodes]
    up.machine.save(up.record._replace(process=up.machine.spawn(), nodes=nodes))
    up.machine.kill(up.machine.save(up.machine.supervisor("other 2", {1: 7011, 2: 7012})).nodes[0].process)
    if is_node_down:
        up.machine.kill(nodes[1].process)
    data = os.path.abspath("data")
    down, *restarts = up("--data data").stderr.split("`")[1::2]
    assert down == f"blumfeld down --data {data}"
    assert [f"up -d --data {data} --node 2" in command for command in restarts] == [True] * is_node_down


def test_a_start_replaces_a_dead_cluster_and_warns_if_it_takes_the_port_of_a_stopped_node(up):
    dead = up.machine.save(up.machine.node("dead 1", ports={1: 7001}))
    up.machine.kill(dead.process)
    up.while_running = lambda: up.services.on_serving(ready_of(1))
    assert not succeed(up, ONE).stderr
    assert up.records == [up.record]
    up.machine.kill(up.machine.save(up.machine.supervisor("other 2", {1: 7001, 2: 7002})).nodes[0].process)
    assert "on a port of node 1 of the running cluster" in succeed(up, ONE).stderr


@pytest.mark.parametrize("data", ["", "--data data"])
def test_security_files_are_private_and_recorded(up, data):
    succeed(up, f"{ONE} {data}")
    assert (up.calls.umask.called, up.record.security_directory) == (False, None)
    os.environ["BLUMFELD_PASSWORD"] = "secret"
    succeed(up, f"{ONE} {data} --user ann --sasl plain --console")
    up.calls.umask.assert_called_with(0o077)
    security = up.services.security
    assert (up.record.security_directory, "BLUMFELD_PASSWORD" in os.environ) == (security.directory, False)
    assert (security.directory in up.record.temp_directories, os.path.exists(security.directory)) == (
        not data,
        bool(data),
    )
    assert up.calls.ConsoleProcess.call_args.kwargs["secured"] == "cluster"


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    ("line", "ports"),
    [(ONE, [7001]), (TWO, [7001, 7002]), ("--ports 7001,7003,7005", [7001, 7003, 7005])],
)
def test_every_broker_port_leads_to_the_security_files_while_the_cluster_runs(up, line, ports):
    def registered():
        return {port: path for port in range(7001, 7007) if (path := security_directory_for_port(port))}

    found = {}
    up.while_running = lambda: found.update(registered())
    succeed(up, f"{line} --user ann:secret")
    assert (found, registered()) == (dict.fromkeys(ports, up.record.security_directory), {})


@pytest.mark.parametrize(
    ("has_terminal", "exit_code", "message"), [(True, 1, "Aborted"), (False, 2, "needs a password")]
)
def test_an_unanswered_password_prompt_is_an_error_only_without_a_terminal(
    up, monkeypatch, has_terminal, exit_code, message
):
    monkeypatch.setattr(click, "prompt", Mock(side_effect=click.Abort))
    monkeypatch.setattr(up_security, "sys", Mock(stdin=Mock(isatty=lambda: has_terminal)))
    result = up(f"{ONE} --user ann")
    assert (result.exit_code, message in result.stderr, up.records) == (exit_code, True, None), result.output
