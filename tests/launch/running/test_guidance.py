"""Tests what `status`, `logs`, `down`, `up --node` and connection errors say about recorded clusters."""

from __future__ import annotations

import json
import os
import shlex
import signal

import click
import pytest
from click.testing import CliRunner

from blumfeld.cli.commands import logs, token
from blumfeld.cli.common.session import with_local_clusters
from blumfeld.cli.main import cli
from blumfeld.cli.servers import up_start
from blumfeld.cli.servers.background import keep_recorded, take_over
from blumfeld.env.clock import ManualClock
from blumfeld.launch.running import records, selection
from blumfeld.launch.running.clusters import read_clusters
from blumfeld.launch.running.conflicts import check_not_running
from blumfeld.launch.running.log_reader import LogReader
from blumfeld.launch.running.node_start import find_in_memory
from blumfeld.launch.running.recorder import Recorder
from blumfeld.launch.services import Services
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve
from blumfeld.node.errors import StartError
from blumfeld.node.plan import PLAN_FILE, NodePlan, Plan
from blumfeld.node.ready_file import Ready
from blumfeld.recovery.node_removal import remove_node

PORTS = {1: 9092, 2: 9093}


@pytest.fixture(autouse=True)
def _no_real_ports(monkeypatch):
    monkeypatch.setattr(selection, "is_in_use", lambda host, port: False)
    for variable in "KAFKA_BOOTSTRAP_SERVERS", "BLUMFELD_BOOTSTRAP":
        monkeypatch.delenv(variable, raising=False)


def run(line):
    result = CliRunner().invoke(cli, shlex.split(line), catch_exceptions=False)
    return result.exit_code, result.output


def without_node_1(machine, key="id 7", **options):
    record = machine.save(machine.supervisor(key, PORTS), **options)
    machine.kill(record.nodes[0].process)
    return record


def dead(machine, key="id 7"):
    record = machine.save(machine.node(key).with_end("the disk is full"))
    machine.kill(record.process)
    return record


@pytest.mark.parametrize(
    ("key", "as_0_9_0", "advice"),
    [
        ("id /my shop", True, "`blumfeld up -d --data '/my shop' --node 1`"),
        ("id 7", False, "`blumfeld up -d --node 1 --port 9092`"),
        ("id 7", True, "cannot be started again"),
    ],
)
def test_a_connection_error_names_the_other_nodes_and_the_restart(machine, key, as_0_9_0, advice):
    without_node_1(machine, key, as_0_9_0=as_0_9_0)
    text = with_local_clusters("GENERAL", "SSL://localhost:9092")
    assert (advice in text, "`-b 127.0.0.1:9093`" in text, "GENERAL" in text) == (True, True, False), text


def test_a_running_node_is_not_blamed_while_another_is_down(machine):
    without_node_1(machine)
    machine.save(machine.node("other 8", ports={1: 19092}))
    assert "Start node 1 again" in with_local_clusters("GENERAL", "127.0.0.1:9093")
    assert "starting or suspended" in with_local_clusters("GENERAL", "127.0.0.1:19092")


def test_a_connection_error_names_a_death_and_the_clusters_elsewhere(machine):
    assert with_local_clusters("GENERAL", "127.0.0.1:9092") == "GENERAL"
    log = dead(machine).log
    machine.save(machine.node("other 8", ports={1: 19092}))
    assert with_local_clusters("GENERAL", "127.0.0.1:9092").splitlines() == [
        f"The cluster at 127.0.0.1:9092 has died (node 1: the disk is full). Its log is {log}",
        "Read it with `blumfeld logs -b 127.0.0.1:9092`.",
        "A local cluster is running elsewhere: use `-b 127.0.0.1:19092`.",
        "GENERAL",
    ]


@pytest.mark.parametrize(("command", "advice"), [("restart it", "`restart it`"), (None, "that first started it")])
def test_a_dead_node_with_its_own_directories_is_not_replaced_by_an_empty_one(machine, tmp_path, command, advice):
    machine.kill(machine.save(machine.node("id 7", directories=[str(tmp_path)], start_command=command)).process)
    text = with_local_clusters("GENERAL", "127.0.0.1:9092")
    assert (advice in text, "GENERAL" in text) == (True, False), text


def test_a_token_is_for_the_cluster_that_has_taken_the_port_of_a_stopped_node(machine, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    machine.kill(machine.save(machine.supervisor("id 7", PORTS, security_directory="/first")).nodes[0].process)
    assert token._find_security_directory(9092) == "/first"
    machine.save(machine.node("other 8", security_directory="/second"))
    assert token._find_security_directory(9092) == "/second"


@pytest.mark.parametrize("line", ["down", "down --all"])
def test_down_reports_a_death_once(machine, line):
    log = dead(machine).log
    assert run("logs --tail 1")[1].startswith("last of ")
    code, output = run(line)
    assert (code, "the disk is full" in output, log in output) == (0, True, True)
    assert run("status --json") == (0, "[]\n")


def test_status_shows_what_an_earlier_release_has_not_recorded_as_unknown(machine):
    record = without_node_1(machine, "id /shop", as_0_9_0=True)
    assert json.loads(run("ps --json")[1]) == [
        {
            "state": "running",
            "bootstrap_servers": "127.0.0.1:9093",
            "cluster_id": "id",
            "version": "unknown",
            "data": ["/shop"],
            "console": "unknown",
            "registry": None,
            "logs": [record.log],
            "supervisor_pid": record.process.pid,
            "nodes": [
                {"id": 1, "address": "127.0.0.1:9092", "state": "unknown", "pid": None, "cause": None},
                {
                    "id": 2,
                    "address": "127.0.0.1:9093",
                    "state": "running",
                    "pid": record.nodes[1].process.pid,
                    "cause": None,
                },
            ],
        }
    ]
    assert "`blumfeld up -d --data /shop --node 1`" in run("status")[1]


def test_logs_follows_later_nodes_until_the_cluster_has_ended(machine, monkeypatch):
    first = machine.save(machine.node("id /shop", 1, ports=PORTS))
    second = machine.node("id /shop", 2, ports=PORTS)
    events = [lambda: machine.save(second), lambda: machine.kill(first.process, second.process)]
    monkeypatch.setattr(logs.time, "sleep", lambda _: events.pop(0)())
    assert run("logs --follow --tail 1") == (
        0,
        (
            f"node 1 | last of {first.process.pid}\nnode 2 | first\nnode 2 | last of {second.process.pid}\n"
            "The cluster at 127.0.0.1:9092,127.0.0.1:9093 has died (the cause is unknown; it may have been killed, or "
            f"the machine restarted). Its logs are {first.log}, {second.log}\n"
        ),
    )


def test_a_log_reader_returns_each_line_once_although_the_log_is_trimmed(tmp_path):
    log, lines = tmp_path / "log", [f"line {number}\n" for number in range(1000)]
    reader, read = LogReader(str(log)), []
    for content in [*lines[:500], "li"], lines[:600], [], ["(removed)\n", *lines[300:700]], [*lines[400:], "end"]:
        log.write_text("".join(content))
        read += reader.read(is_final=False)
    assert [*read, *reader.read(is_final=True)] == [*map(str.strip, lines), "end"]


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("logs -b 127.0.0.1:39092", 1, "its log is in the terminal"),
        ("logs -b 127.0.0.1:1", 1, "`-b 127.0.0.1:9093`"),
        ("down -b 127.0.0.1:1", 0, "`-b 127.0.0.1:9093`"),
        ("down --all --node 1", 2, "cannot be combined"),
        ("up -d --node 1", 2, "Choose one with --port"),
        ("up -d --node 1 --port 39092", 2, "no in-memory cluster with several brokers"),
        ("up -d --node 1 --port 9093 --set a=b", 2, "Remove --set"),
        ("up -d --node 1 --port 9093", 1, "Blumfeld 0.9.0 started"),
        ("up -d --node 1 --port 19092", 1, "already running"),
        ("up -d --node 7 --port 19092", 1, "has the nodes 1, 2"),
    ],
)
def test_a_request_that_cannot_be_met_says_why(machine, line, code, message):
    without_node_1(machine, as_0_9_0=True)
    machine.save(machine.supervisor("second 8", {1: 19092, 2: 19093}))
    machine.save(machine.node("third 9", ports={1: 39092}, log=None))
    found_code, output = run(line)
    assert (found_code, message in output) == (code, True), output


@pytest.mark.parametrize("is_running", [True, False])
def test_a_refused_start_removes_only_a_stale_ready_file(machine, tmp_path, is_running):
    record, path = machine.save(machine.node("id 7")), str(tmp_path / "ready.json")
    Ready("id", (), pid=record.process.pid).write(path)
    if not is_running:
        machine.kill(record.process)
    assert run(f"up --ready-file {shlex.quote(path)} --brokers 0")[0] == 2
    assert os.path.exists(path) == is_running


def test_logs_ends_when_its_reader_has_exited(machine, monkeypatch):
    machine.save(machine.node("id 7"))
    monkeypatch.setattr(logs.time, "sleep", lambda _: pytest.fail("still following"))
    read_end, write_end = os.pipe()
    os.close(read_end)
    with open(write_end, "w") as pipe, monkeypatch.context() as patch:
        patch.setattr("sys.stdout", pipe)
        logs._print_logs(read_clusters()[0], 0, follow=True)


def test_logs_exits_with_0_after_a_repeated_ctrl_c(machine, monkeypatch):
    machine.save(machine.node("id 7"))
    monkeypatch.setattr(logs.time, "sleep", lambda _: signal.raise_signal(signal.SIGINT))
    monkeypatch.setattr("blumfeld.cli.common.repeated_signals.time", ManualClock())
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        assert run("logs --follow --tail 0") == (0, "")
    finally:
        signal.signal(signal.SIGINT, previous)


@pytest.mark.parametrize("has_data", [True, False])
def test_a_dead_cluster_is_named_elsewhere_only_if_it_has_left_data(machine, tmp_path, capsys, has_data):
    (tmp_path / PLAN_FILE).touch()
    dead(machine, f"id {tmp_path if has_data else 7}")
    command = f"`blumfeld up -d --data {tmp_path}`"
    assert (command in with_local_clusters("GENERAL", "127.0.0.1:1")) == has_data
    take_over(machine.node("new 8"))
    assert (command in capsys.readouterr().err) == has_data
    take_over(machine.node(f"id {tmp_path}"))
    assert capsys.readouterr().err == ""


def test_the_record_of_a_dead_node_stays_until_its_replacement_serves(machine):
    key = "id ['1@localhost:9092']"
    old, own = dead(machine, key), machine.node(key)
    replaced = take_over(own)
    assert records.read_all_records() == [old]
    with Recorder(own) as recorder:
        _, services = keep_recorded(recorder, replaced, resolve(StartOptions(), {}, dry=True), Services())
        services.on_serving(Ready("id", ()))
        assert records.read_all_records() == [own]


def test_a_port_that_two_clusters_share_leads_to_the_one_with_the_stopped_node(machine):
    first = without_node_1(machine)
    second = machine.save(machine.supervisor("second 8", {1: 9092, 2: 9500}))
    assert find_in_memory(read_clusters(), 1, 9092).records == [first]
    machine.kill(second.nodes[0].process)
    output = run("up -d --node 1 --port 9092")[1]
    assert all(f"`blumfeld up -d --node 1 --port {port}`" in output for port in (9093, 9500)), output


def test_a_cluster_without_a_running_node_is_not_shown_as_running(machine):
    machine.kill(without_node_1(machine).nodes[1].process)
    assert '"state": "running"' not in run("status --json")[1]
    assert "has no running node" in run("status")[1]
    assert with_local_clusters("GENERAL", "127.0.0.1:1") == "GENERAL"


def test_a_refused_start_names_the_command_for_the_stopped_node(machine):
    record, command = without_node_1(machine, "id /shop"), "`blumfeld up -d --data /shop --node 1`"
    assert command in run("up -d --node 1 --port 9092")[1]
    with pytest.raises(StartError, match=command):
        check_not_running(machine.node("id /shop"), [record], None, up_start._advise_restarts)


@pytest.mark.parametrize("own_file", ["alice.properties", None])
def test_the_advised_address_comes_with_a_client_file(machine, tmp_path, own_file):
    (generated := tmp_path / "java.properties").touch()
    machine.kill(machine.save(machine.supervisor("id 7", PORTS, security_directory=str(tmp_path))).nodes[0].process)
    with click.Context(cli) as context:
        context.params["command_config"] = own_file
        text = with_local_clusters("GENERAL", "127.0.0.1:9092")
    assert f"`-b 127.0.0.1:9093 --command-config {own_file or generated}`" in text


def test_status_fails_instead_of_listing_nothing_if_it_cannot_read_the_records(machine):
    (records.records_directory() / "7.json").mkdir()
    code, output = run("status --json")
    assert (code, output.startswith("Error: Cannot read the records")) == (1, True)


def test_status_does_not_advise_starting_a_decommissioned_node(machine, tmp_path):
    record = without_node_1(machine, f"id {tmp_path}")
    nodes = tuple(NodePlan(n, "127.0.0.1", port, 0, bytes(16), str(tmp_path / str(n))) for n, port in PORTS.items())
    Plan(record.cluster_id, "dev", {}, nodes).save(str(tmp_path / PLAN_FILE))
    assert "blumfeld up" in run("status")[1]
    remove_node(str(tmp_path), 1)
    _, output = run("status")
    assert "Node 1 was decommissioned" in output
    assert "blumfeld up" not in output
