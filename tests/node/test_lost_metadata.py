"""Which nodes refuse to start without metadata, and the repair that the error advises."""

import asyncio
import re
import shlex
import shutil
from contextlib import closing
from dataclasses import replace

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.config.kafka_config import load
from blumfeld.env.environment import Env
from blumfeld.node import server
from blumfeld.node.errors import StartError
from blumfeld.node.formatting import METADATA_DIRECTORY, format_quorum, parse_initial_controllers
from blumfeld.node.plan import Plan
from blumfeld.node.ports import free_port
from blumfeld.testing.simulation.cluster import DIRECTORY, SimulatedCluster
from blumfeld.testing.simulation.universe import Universe
from tests.helpers.simulated_kafka import SimulatedKafka
from tests.launch.brokers import contents, failed_start_output, running

SEGMENT = f"{METADATA_DIRECTORY}/{0:020}.log"
IDENTITY = b"version=1\nnode.id=1\ncluster.id=shop\n"
LOGS = {"/b/meta.properties": IDENTITY, "/b/orders-1/log": b""}
FORMATTED = LOGS | {"/a/meta.properties": IDENTITY}
NODE = [
    "node.id=1",
    "process.roles=broker,controller",
    "listeners=PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:2",
    "controller.listener.names=CONTROLLER",
    "log.dirs=/a,/b,/c",
]
OWN, OTHER = "1@127.0.0.1:2", "2@127.0.0.1:3"
OWN_VOTER, OTHER_VOTER = f"{OWN}:{'B' * 21}A", f"{OTHER}:{'C' * 21}A"
JOINS = "controller.quorum.bootstrap.servers=127.0.0.1:2,127.0.0.1:3"
STARTS = "starts"
RECOVER = "run `blumfeld recover quorum --execute`"


@pytest.fixture
def outcome(monkeypatch):
    """Start a node up to its first write, and return STARTS or its error."""

    def stop(*_):
        raise StartError(STARTS)

    async def start(files, settings=(), *, voters="", has_grown=False):
        env, config = Env.in_memory(), load(settings=[*NODE, *settings])
        for path, data in files.items():
            env.disk.make_directories(path.rpartition("/")[0])
            env.disk.write_file_atomically(path, data)
        if voters:
            format_quorum(env, f"/a/{METADATA_DIRECTORY}", parse_initial_controllers(voters))
        plan = Plan.configured(config, None, "durable")
        if has_grown:
            plan = replace(plan, nodes=(*plan.nodes, replace(plan.nodes[0], id=2, directory="/2", joins=True)))
        with pytest.raises(StartError) as raised:
            await server.Node(plan, 1, config, print, env).start()
        return str(raised.value)

    monkeypatch.setattr(server, "format_directory", stop)
    return start


CASES = {
    "a new node": ({}, [], STARTS),
    "an interrupted format": ({"/b/meta.properties": IDENTITY}, [], STARTS),
    "an interrupted first start": ({"/a/meta.properties": IDENTITY, f"/a/{SEGMENT}": b""}, [], STARTS),
    "no live log": ({"/b/meta.properties": IDENTITY, "/b/t-0.a-stray/log": b"x", "/b/notes-1": b""}, [], STARTS),
    "a log copied into a new directory": ({"/a/orders-0/log": b"x"}, [], STARTS),
    "a restart": (FORMATTED | {f"/a/{SEGMENT}": b"x"}, [], STARTS),
    "only a snapshot": (FORMATTED | {f"/a/{METADATA_DIRECTORY}/{7:020}-{1:010}.checkpoint": b"x"}, [], STARTS),
    "a lost disk beside separate metadata": (LOGS | {f"/m/{SEGMENT}": b"x"}, ["metadata.log.dir=/m"], STARTS),
    "a static quorum": (LOGS, [f"controller.quorum.voters={OWN},{OTHER}"], STARTS),
    "a dynamic quorum": (LOGS, [JOINS], STARTS),
    "initial controllers": (LOGS, [f"blumfeld.initial.controllers={OWN_VOTER},{OTHER_VOTER}"], STARTS),
    "after recover rejoin": (FORMATTED | {f"/a/{SEGMENT}": b""}, [], STARTS),
    "a broker": (LOGS, ["process.roles=broker", "listeners=PLAINTEXT://127.0.0.1:1", JOINS], STARTS),
    "a lost first disk": (LOGS, [], RECOVER),
    "logs on the third disk": (
        {"/b/meta.properties": IDENTITY, "/c/meta.properties": IDENTITY, "/c/t-0/log": b""},
        [],
        f"logs in /c, but no metadata in /a/{METADATA_DIRECTORY}",
    ),
    "one static voter": (LOGS, [f"controller.quorum.voters={OWN}"], RECOVER),
    "its own bootstrap server": (LOGS, ["controller.quorum.bootstrap.servers=127.0.0.1:2"], RECOVER),
    "one initial controller": (LOGS, [f"blumfeld.initial.controllers={OWN_VOTER}"], RECOVER),
    "a deleted metadata log": (LOGS, ["log.dirs=/b"], RECOVER),
    "an emptied metadata log": (FORMATTED | {f"/a/{SEGMENT}": b""}, [f"controller.quorum.voters={OWN}"], RECOVER),
    "a lost metadata.log.dir": (FORMATTED, ["metadata.log.dir=/m"], RECOVER),
    "reordered directories": (FORMATTED | {f"/b/{SEGMENT}": b"x"}, [], "/b has a metadata log. List"),
    "a new metadata.log.dir": (
        FORMATTED | {f"/a/{SEGMENT}": b"x"},
        ["metadata.log.dir=/m"],
        "/a has a metadata log. Move",
    ),
}


@pytest.mark.parametrize(("files", "settings", "expected"), CASES.values(), ids=CASES)
async def test_only_a_sole_controller_with_logs_needs_its_metadata(outcome, files, settings, expected):
    assert expected in await outcome(files, settings)


@pytest.mark.parametrize("case", ["a lost metadata.log.dir", "reordered directories", "a new metadata.log.dir"])
async def test_a_refusal_says_how_to_start_an_empty_cluster(outcome, case):
    files, settings, _ = CASES[case]
    assert "empty all log directories (on this node: /a, /b, /c)" in await outcome(files, settings)


@pytest.mark.parametrize(("voters", "expected"), [(OWN_VOTER, RECOVER), (f"{OWN_VOTER},{OTHER_VOTER}", STARTS)])
async def test_the_formatted_voters_decide_after_a_start_script_has_formatted_the_disk(outcome, voters, expected):
    assert expected in await outcome(FORMATTED, [JOINS], voters=voters)


@pytest.mark.parametrize(("copy", "expected"), [(b"", RECOVER), (b"x", STARTS)])
async def test_the_first_node_of_a_grown_cluster_needs_the_metadata_of_another(outcome, copy, expected):
    assert expected in await outcome(FORMATTED | {f"/2/{SEGMENT}": copy}, has_grown=True)


@pytest.mark.slow
@pytest.mark.parametrize(("lost", "is_static"), [("a", False), ("a", True), ("metadata", False)])
def test_a_refusal_writes_nothing_and_its_advice_restores_the_remaining_logs(tmp_path, lost, is_static):
    disks, controller = tmp_path / "disks", f"127.0.0.1:{free_port('127.0.0.1')}"
    settings = [*NODE, f"listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}", f"log.dirs={disks}/a,{disks}/b"]
    if is_static:
        settings.append(f"controller.quorum.voters=1@{controller}")
    if lost == "metadata":
        settings.append(f"metadata.log.dir={disks}/metadata")
    (tmp_path / "node.properties").write_text("\n".join(settings))
    options = ["--config", str(tmp_path / "node.properties")]
    with running(tmp_path, *options) as broker:
        broker.kafka.topic("orders", partitions=4)
        for partition in range(4):
            broker.kafka.produce("orders", f"orders-{partition}", partition=partition)
    shutil.rmtree(disks / lost)
    remaining, before = {path.name.encode() for path in disks.glob("*/orders-*")}, contents(disks)

    error = failed_start_output(*options)
    assert contents(disks) == before
    assert not (disks / lost).exists()

    for command in re.findall("`blumfeld ([^`]+)`", error):
        result = CliRunner().invoke(cli, [*shlex.split(command), *options])
        assert result.exit_code == 0, result.output
    with running(tmp_path, *options) as broker:
        assert {record.value for record in broker.kafka.consume("orders")} == remaining


@pytest.mark.slow
def test_one_repair_restores_a_node_whose_first_saved_directory_is_lost(tmp_path):
    data = ["--data", str(tmp_path / "data")]
    with running(tmp_path, *data, "--port", "0", "--set", f"log.dirs={tmp_path}/a,{tmp_path}/b") as broker:
        broker.kafka.topic("orders", partitions=2)
        for partition in range(2):
            broker.kafka.produce("orders", f"orders-{partition}", partition=partition)
    shutil.rmtree(tmp_path / "a")
    [remaining] = tmp_path.glob("b/orders-*")

    assert "`blumfeld recover quorum`" in failed_start_output(*data, "--port", "0")
    result = CliRunner().invoke(cli, ["recover", "quorum", "--execute", *data])
    assert result.exit_code == 0, result.output
    with running(tmp_path, *data, "--port", "0") as broker:
        assert [record.value for record in broker.kafka.consume("orders")] == [remaining.name.encode()]


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_single_node_restarts_after_retention_has_removed_its_first_metadata_segment(is_killed):
    short_retention = {
        "metadata.log.max.record.bytes.between.snapshots": "100",
        "metadata.log.segment.ms": "1000",
        "metadata.max.retention.ms": "1000",
    }
    with closing(Universe(0)) as universe:
        cluster = SimulatedCluster(universe, properties=short_retention)
        node = cluster.nodes[1]
        universe.run(cluster.start())
        assert node.host.disk.exists(f"{DIRECTORY}/{SEGMENT}")
        kafka = SimulatedKafka(universe, cluster.bootstrap_servers)
        for topic in "orders", "invoices", "payments":
            kafka.produce(kafka.topic(topic, partitions=1), "tea")
            universe.run(asyncio.sleep(2))
        assert not node.host.disk.exists(f"{DIRECTORY}/{SEGMENT}")

        if is_killed:
            node.kill()
        else:
            universe.run(node.stop())
        universe.run(cluster.start())
        assert [record.value for record in kafka.consume("orders")] == [b"tea"]
