"""What `blumfeld status` shows for each state of a cluster's processes. No process is involved."""

from __future__ import annotations

import json
import os

import pytest
from click.testing import CliRunner

from blumfeld.cli.commands import status
from tests.launch.running.fake_records import Machine

pytestmark = pytest.mark.skipif(os.name != "posix", reason="Windows has no records")

PORTS = {1: 7001, 2: 7002}


def run(*options):
    return CliRunner().invoke(status.command, options, catch_exceptions=False).stdout


@pytest.mark.parametrize(("dead", "shown"), [((), (1, 2)), ((1,), (2,)), ((2,), (1,)), ((1, 2), (1, 2))])
def test_a_cluster_is_described_by_its_running_processes_or_else_by_all(tmp_path, monkeypatch, dead, shown):
    machine, records = Machine(tmp_path, monkeypatch), {}
    assert (run("--json"), run().startswith("No local cluster")) == ("[]\n", True)
    for n in PORTS:
        fields = {"version": f"version-{n}", "console_url": f"console-{n}", "registry_url": f"registry-{n}"}
        records[n] = machine.save(machine.node("id /shop", n, ports=PORTS, **fields))
    machine.kill(*(records[n].process for n in dead))
    (cluster,), lines = json.loads(run("--json")), [" ".join(line.split()) for line in run().splitlines()]
    has_died = len(dead) == len(PORTS)
    assert lines[0] == f"Cluster at {cluster['bootstrap_servers']} {'has died' if has_died else 'is running'}"
    for name in "version", "console", "registry":
        assert cluster[name] == ", ".join(f"{name}-{n}" for n in shown)
        assert f"{name} {cluster[name]}" in lines
    for node, (n, record) in zip(cluster["nodes"], records.items(), strict=True):
        pid = None if n in dead else record.process.pid
        assert (node["id"], node["state"], node["pid"]) == (n, "running" if pid else "died", pid)
        assert f"node {n} 127.0.0.1:{PORTS[n]} {f'is running (pid {pid})' if pid else 'has died'}" in lines
        assert f"log {record.log}" in lines
        assert has_died or any(f"--node {n}" in line for line in lines) == (n in dead)


@pytest.mark.parametrize("is_in_foreground", [False, True])
def test_the_log_of_a_foreground_process_is_in_its_terminal(tmp_path, monkeypatch, is_in_foreground):
    machine = Machine(tmp_path, monkeypatch)
    record = machine.save(machine.supervisor("id 7", PORTS, **({"log": None} if is_in_foreground else {})))
    assert (f"in the terminal of process {record.process.pid}" in run(), "in memory" in run()) == (
        is_in_foreground,
        True,
    )


@pytest.mark.quick_sample(one_in=7)
@pytest.mark.parametrize(
    ("options", "listed"),
    [
        ((), {"shop", "other", "dead"}),
        (("-b", "127.0.0.1:7001"), {"shop"}),
        (("-b", "SSL://localhost:7002"), {"shop"}),
        (("--bootstrap", "127.0.0.1:7002,127.0.0.1:7003,127.0.0.1:7001"), {"shop", "other"}),
        (("-b", "127.0.0.1:7004"), {"dead"}),
        (("-b", "127.0.0.1:1"), set()),
        (("--data", "link"), {"shop"}),
        (("--data", "missing"), set()),
        (("-b", ""), None),
        (("-b", "7001"), None),
        (("--data", ""), None),
        (("--data", "link", "-b", "127.0.0.1:7001"), None),
    ],
)
def test_only_a_typed_option_filters_the_list(tmp_path, monkeypatch, options, listed):
    machine = Machine(tmp_path, monkeypatch)
    monkeypatch.chdir(tmp_path)
    os.symlink(tmp_path, "link")
    machine.kill(machine.save(machine.supervisor(f"shop {tmp_path}", PORTS)).nodes[1].process)
    machine.save(machine.node("other 8", ports={1: 7003}))
    machine.kill(machine.save(machine.node("dead 9", ports={1: 7004})).process)
    variables = dict.fromkeys(("KAFKA_BOOTSTRAP_SERVERS", "BLUMFELD_BOOTSTRAP", "BLUMFELD_COMMAND_CONFIG"), "a:1")
    as_text, as_json = (CliRunner().invoke(status.command, [*options, *end], env=variables) for end in ([], ["--json"]))
    assert as_text.exit_code == as_json.exit_code == (2 if listed is None else 0)
    if listed is not None:
        assert sorted(cluster["cluster_id"] for cluster in json.loads(as_json.stdout)) == sorted(listed)
        assert as_text.output.startswith("No cluster is running") == (not listed)


def test_advice_after_a_killed_foreground_broker_mentions_the_variables(tmp_path, monkeypatch):
    machine = Machine(tmp_path, monkeypatch)
    machine.kill(machine.save(machine.node("id /shop", 1, ports=PORTS)._replace(log=None)).process)
    assert (run("--json"), "--data and KAFKA_* variables" in run()) == ("[]\n", True)
