"""Tests the supervisor of `blumfeld up --brokers N`: combined logs, restarts and clean shutdown."""

from __future__ import annotations

import io
import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource

from blumfeld.env.clock import ManualClock
from blumfeld.launch.processes import supervisor as launch
from blumfeld.launch.processes.broker import BrokerProcess, StartFailed, describe_exit
from blumfeld.launch.processes.supervisor import Supervisor
from blumfeld.node.plan import PLAN_FILE, Plan
from blumfeld.node.ready_file import BANNER_MARKER, PROGRESS_MARKER, Ready, ReadyBroker
from blumfeld.testing import Kafka
from tests.helpers.waiting import wait_until
from tests.node.quorum_requests import voters

READY_S = 60.0


@contextmanager
def supervised(home: Path, *arguments: str, in_memory: bool = False) -> Iterator[tuple[BrokerProcess, Ready]]:
    place = [] if in_memory else ["--data", str(home / "data")]
    process = BrokerProcess(
        ["up", "--brokers", "3", *place, "--port", "0", *arguments],
        ready_file=str(home / "ready"),
        log_file=str(home / "log"),
    )
    process.start()
    try:
        yield process, process.wait_ready(READY_S)
    finally:
        process.stop()


def starts(home: Path, node: int) -> int:
    """Return how many times the node has logged that it is ready."""
    output = (home / "log").read_text()
    return len(re.findall(rf"^node {node} \| blumfeld \S+  node {node}  ready", output, re.MULTILINE))


def in_sync(kafka: Kafka, topic: str) -> list[int]:
    return sorted(kafka.isr(topic))


@pytest.mark.slow
def test_killed_broker_can_be_restarted_manually_while_others_serve(tmp_path: Path) -> None:
    with supervised(tmp_path) as (process, ready), Kafka(ready.bootstrap_servers, timeout_s=READY_S) as kafka:
        topic = kafka.topic(partitions=1)
        kafka.produce(topic, b"before")
        assert [starts(tmp_path, node) for node in (1, 2, 3)] == [1, 1, 1]
        admin = AdminClient({"bootstrap.servers": ready.bootstrap_servers})
        resource = ConfigResource("broker", "1")
        timeout = admin.describe_configs([resource])[resource].result()["initial.broker.registration.timeout.ms"]
        del admin
        assert timeout.value == str(2**31 - 1), "only the supervisor may end a start"
        os.kill(ready.brokers[1].pid, signal.SIGKILL)
        wait_until(lambda: in_sync(kafka, topic) == [1, 3], "the killed broker is out of sync")
        kafka.produce(topic, b"without it")
        again = subprocess.Popen(
            [sys.executable, "-m", "blumfeld", "up", "--data", str(tmp_path / "data"), "--node", "2"],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        try:
            wait_until(lambda: in_sync(kafka, topic) == [1, 2, 3], "the restarted broker is in sync")
        finally:
            again.terminate()
        assert again.wait(READY_S) == 0
        assert [record.value for record in kafka.consume(topic)] == [b"before", b"without it"]
        output = f"node 2 | Exited with code -9; restart it with `blumfeld up --data {tmp_path / 'data'} --node 2`"
        wait_until(lambda: output in (tmp_path / "log").read_text(), "the supervisor logs the exit")
        assert process.stop() == 0


@pytest.mark.slow
def test_restart_option_restarts_a_killed_broker(tmp_path: Path) -> None:
    with (
        supervised(tmp_path, "--restart") as (process, ready),
        Kafka(ready.bootstrap_servers, timeout_s=READY_S) as kafka,
    ):
        topic = kafka.topic(partitions=1)
        os.kill(ready.brokers[2].pid, signal.SIGKILL)
        wait_until(lambda: starts(tmp_path, 3) == 2, "node 3 is ready again")
        wait_until(lambda: in_sync(kafka, topic) == [1, 2, 3], "all replicas are in sync")
        assert process.stop() == 0
    assert [starts(tmp_path, node) for node in (1, 2, 3)] == [1, 1, 2]


@pytest.mark.full
def test_restarted_in_memory_broker_rejoins_with_a_new_directory_id(tmp_path: Path) -> None:
    with (
        supervised(tmp_path, "--restart", in_memory=True) as (process, ready),
        Kafka(ready.bootstrap_servers, timeout_s=READY_S) as kafka,
    ):
        topic = kafka.topic(partitions=1)
        kafka.produce(topic, b"kept by the others")
        before = voters(ready.brokers[0].port)
        os.kill(ready.brokers[2].pid, signal.SIGKILL)
        wait_until(
            lambda: voters(ready.brokers[0].port).get(3) not in (before[3], None),
            "node 3 has a new directory ID",
        )
        wait_until(lambda: in_sync(kafka, topic) == [1, 2, 3], "all replicas are in sync")
        assert [record.value for record in kafka.consume(topic)] == [b"kept by the others"]
        assert process.stop() == 0


@pytest.mark.full
def test_one_surviving_in_memory_broker_restores_the_other_two(tmp_path: Path) -> None:
    with (
        supervised(tmp_path, "--restart", in_memory=True) as (process, ready),
        Kafka(ready.bootstrap_servers, timeout_s=READY_S) as kafka,
    ):
        topic = kafka.topic(partitions=1)
        kafka.produce(topic, b"kept by one")
        wait_until(lambda: in_sync(kafka, topic) == [1, 2, 3], "all replicas are in sync")
        for broker in ready.brokers[:2]:
            os.kill(broker.pid, signal.SIGKILL)
        wait_until(lambda: [starts(tmp_path, node) for node in (1, 2)] == [2, 2], "both nodes are ready again")
        wait_until(lambda: in_sync(kafka, topic) == [1, 2, 3], "all replicas are in sync again")
        assert [record.value for record in kafka.consume(topic)] == [b"kept by one"]
        assert process.stop() == 0


@pytest.mark.parametrize(
    ("code", "last_line", "cause"),
    [
        (0, "", None),
        (-signal.SIGTERM, "", None),
        (-signal.SIGABRT, "Error: of an earlier start", "killed by SIGABRT"),
        (70, "2026-01-31 18:00:00.000 CRITICAL Stopped after a fatal error: offline", "offline"),
        (1, "Error: Port 9092 is in use", "Port 9092 is in use"),
        (3, "anything", "exit code 3"),
    ],
)
def test_the_cause_of_an_exit(code: int, last_line: str, cause: str | None) -> None:
    assert describe_exit(code, last_line) == cause


def test_output_is_forwarded_although_the_log_file_cannot_be_written(tmp_path: Path) -> None:
    process, lines = BrokerProcess([], ready_file="", log_file=str(tmp_path / "missing" / "log")), []
    process._copy_output(SimpleNamespace(stdout=io.BufferedReader(io.BytesIO(b"a\nb\n"))), lines.append)
    assert lines == ["a", "b"]


def test_a_restart_that_fails_does_not_stop_the_supervisor(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    Supervisor(Plan.create(brokers=2), str(tmp_path / PLAN_FILE), str(tmp_path / "missing"))._try_start(1)
    assert "Cannot start the node again" in capsys.readouterr().err


def test_a_stop_request_does_not_hide_a_death_that_was_not_yet_noticed(tmp_path: Path) -> None:
    ends = []
    recorder = SimpleNamespace(note_end=lambda *end: ends.append(end))
    supervisor = Supervisor(Plan.create(brokers=2), str(tmp_path / PLAN_FILE), str(tmp_path), recorder=recorder)
    supervisor._children[1] = SimpleNamespace(is_running=False, describe_failure=lambda: "exit code 3")
    supervisor.expect_exit(1)
    supervisor.expect_exit(1)
    assert ends == [(1, "exit code 3")]


def test_a_restarted_child_is_reported_once_it_is_attached(tmp_path: Path) -> None:
    supervisor, reported = Supervisor(Plan.create(brokers=2), str(tmp_path / PLAN_FILE), str(tmp_path)), []
    Ready("id", ()).write(supervisor.ready_files[0])
    supervisor._children[1] = SimpleNamespace(is_running=True, ready_file=supervisor.ready_files[0])
    supervisor._restarting.add(1)
    supervisor.on_restarted = reported.append
    for is_attached, count in (False, 0), (True, 1), (True, 1):
        supervisor.attach_restarted = lambda node_id, result=is_attached: result
        supervisor._check_restart(1)
        assert len(reported) == count


# Fake child processes

NEVER_READY = "import sys; sys.stdin.read()"
EXITS = "import sys; print('no reason'); sys.exit(3)"
READY = {"cluster_id": "c", "brokers": [{"id": 1, "pid": 2, "host": "here", "port": 3}]}
READY_THEN_EXITS = f"""
import sys, time
open(sys.argv[-2] + ".part", "w").write({json.dumps(READY)!r})
__import__("os").replace(sys.argv[-2] + ".part", sys.argv[-2])
time.sleep(0.3)
sys.exit(70)
"""


PRINTS_LINES = f"""
import signal, sys
signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
open(sys.argv[-2] + ".part", "w").write({json.dumps(READY)!r})
__import__("os").replace(sys.argv[-2] + ".part", sys.argv[-2])
for number in range(1000):
    print("line", number, flush=True)
sys.stdin.read()
"""


@pytest.fixture
def signals() -> Iterator[None]:
    before = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


def supervisor(home: Path, monkeypatch: pytest.MonkeyPatch, *programs: str, python: str = sys.executable) -> Supervisor:
    """Return a supervisor whose children run `programs`. The last child uses the interpreter `python`."""

    def command(self: BrokerProcess) -> list[str]:
        node_id = int(self._arguments[-1])
        interpreter = python if node_id == len(programs) else sys.executable
        return [interpreter, "-c", programs[node_id - 1], self.ready_file, "--stop-with-stdin"]

    monkeypatch.setattr(BrokerProcess, "command", command)
    return Supervisor(Plan.create(brokers=len(programs)), str(home / PLAN_FILE), str(home))


def assert_none_runs(supervisor: Supervisor) -> None:
    assert not any(child.is_running for child in supervisor._children.values())


@pytest.mark.slow
@pytest.mark.usefixtures("signals")
def test_child_that_exits_before_ready_fails_the_start_immediately(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    parent = supervisor(tmp_path, monkeypatch, NEVER_READY, EXITS)
    with pytest.raises(StartFailed, match=r"^node 2 exited with code 3:\nno reason"):
        parent.start()
    assert_none_runs(parent)


def test_ready_file_lists_nodes_in_id_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    slow = ["1", "1", "2"]

    def poll(child: BrokerProcess) -> Ready | None:
        node = child._arguments[-1]
        if node in slow:
            slow.remove(node)
            return None
        broker = ReadyBroker(int(node), 1, "127.0.0.1", 1000 + int(node))
        return Ready("cluster", (broker,), control={node: f"control {node}"}, metrics={node: f"metrics {node}"})

    monkeypatch.setattr(BrokerProcess, "poll_ready", poll)
    ready = Supervisor(Plan.create(brokers=3), str(tmp_path / PLAN_FILE), str(tmp_path))._wait_ready(lambda: None)
    assert ready is not None
    assert [broker.id for broker in ready.brokers] == [1, 2, 3]
    assert (list(ready.control), list(ready.metrics)) == (["1", "2", "3"], ["1", "2", "3"])


class BrokenStream(io.StringIO):
    """An output stream whose reader has closed the pipe."""

    def write(self, text: str) -> int:
        raise BrokenPipeError


@pytest.mark.slow
@pytest.mark.usefixtures("signals")
def test_broken_stderr_does_not_stop_the_children(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    parent = supervisor(tmp_path, monkeypatch, READY_THEN_EXITS, PRINTS_LINES)
    monkeypatch.setattr(sys, "stderr", BrokenStream())
    assert parent.start() is not None
    wait_until(lambda: "line 999" in (tmp_path / "2.log").read_text(), "all lines are in the log")
    threading.Timer(1.0, os.kill, (os.getpid(), signal.SIGTERM)).start()
    parent.watch()  # the first child exits during this call
    assert parent.stop() == 0


@pytest.mark.slow
@pytest.mark.usefixtures("signals")
def test_startup_banners_are_forwarded_before_start_returns(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    output = []

    def say_slowly(node_id: int, line: str) -> None:
        time.sleep(0.1)
        output.append((node_id, line))

    monkeypatch.setattr(launch, "_print_line", say_slowly)
    greeting = f"blumfeld{BANNER_MARKER}0.20 s\n  bootstrap"
    parent = supervisor(tmp_path, monkeypatch, *[f"print({greeting!r}, flush=True)\n{READY_THEN_EXITS}"] * 3)
    assert parent.start() is not None
    for node in 1, 2, 3:
        assert [line for node_id, line in output if node_id == node] == greeting.split("\n")
    parent.stop()


@pytest.mark.slow
@pytest.mark.usefixtures("signals")
def test_sigterm_during_startup_stops_all_children(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    parent = supervisor(tmp_path, monkeypatch, NEVER_READY, NEVER_READY)
    timer = threading.Timer(0.3, os.kill, (os.getpid(), signal.SIGTERM))
    timer.start()
    assert parent.start() is None
    timer.join()
    assert_none_runs(parent)


@pytest.mark.slow
@pytest.mark.usefixtures("signals")
def test_startup_timeout_names_the_node_that_is_not_ready(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(launch, "START_TIMEOUT_S", 0.3)
    parent = supervisor(tmp_path, monkeypatch, READY_THEN_EXITS, NEVER_READY)
    first = parent._children[1]

    def start_and_wait() -> None:  # on a busy machine, node 1 would miss the short timeout too
        BrokerProcess.start(first)
        first.wait_ready(READY_S)

    monkeypatch.setattr(first, "start", start_and_wait)
    with pytest.raises(StartFailed, match="node 2 is not ready after"):
        parent.start()
    assert_none_runs(parent)


def test_startup_timeout_counts_from_the_last_progress_of_any_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    parent = Supervisor(Plan.create(brokers=2), str(tmp_path / PLAN_FILE), str(tmp_path))
    clock = ManualClock()
    began = clock.monotonic()

    def poll(child: BrokerProcess) -> None:
        clock.advance(10)
        with open(child.log_file, "a") as log:
            is_loading = child is parent.processes[1] and clock.monotonic() - began < 600
            log.write(f"{PROGRESS_MARKER}2 s: loading\n" if is_loading else "Waiting for a leader\n")

    monkeypatch.setattr(BrokerProcess, "poll_ready", poll)
    monkeypatch.setattr("blumfeld.launch.processes.broker.real_time", clock)
    with pytest.raises(StartFailed, match="not ready after 60 s without progress"):
        parent._wait_ready(lambda: None)
    assert 640 <= (failed := clock.monotonic()) - began <= 740
    with pytest.raises(StartFailed):
        parent._wait_ready(lambda: None)
    assert clock.monotonic() - failed <= 70, "the reports of an earlier start are no progress"


@pytest.mark.slow
@pytest.mark.usefixtures("signals")
def test_spawn_failure_stops_the_other_children(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    parent = supervisor(tmp_path, monkeypatch, NEVER_READY, NEVER_READY, python="/there/is/none")
    with pytest.raises(FileNotFoundError):
        parent.start()
    assert_none_runs(parent)


@pytest.mark.slow
@pytest.mark.usefixtures("signals")
def test_exit_code_is_nonzero_when_all_children_failed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    parent = supervisor(tmp_path, monkeypatch, READY_THEN_EXITS, READY_THEN_EXITS)
    assert parent.start() is not None
    parent.watch()
    assert parent.stop() == 70


@pytest.mark.slow
def test_busy_port_of_one_node_is_reported_immediately(tmp_path: Path) -> None:
    data = tmp_path / "data"
    plan = Plan.create(brokers=2, data=str(data))
    plan.save(str(data / PLAN_FILE))
    began = time.monotonic()
    with socket.create_server(("127.0.0.1", plan.nodes[1].port)):
        done = subprocess.run(
            [sys.executable, "-m", "blumfeld", "up", "--data", str(data)],
            capture_output=True,
            text=True,
            timeout=2 * READY_S,
            check=False,
        )
    assert done.returncode == 1
    assert (
        f"Port {plan.nodes[1].port} on 127.0.0.1 is in use"
        in done.stderr.rpartition("Error: node 2 exited with code 1:")[2]
    )
    assert time.monotonic() - began < READY_S / 2
