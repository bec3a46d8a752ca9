"""Tests how the supervisor reacts to exits and requests, with children that are not real processes."""

from __future__ import annotations

import math
import os
import signal
import threading
from itertools import product
from types import SimpleNamespace

import pytest

from blumfeld.launch.processes import rejoins, supervisor
from blumfeld.launch.processes.broker import BrokerProcess, StartFailed, describe_exit
from blumfeld.launch.processes.supervisor import WATCH_INTERVAL_S, Supervisor
from blumfeld.launch.running.clusters import read_clusters
from blumfeld.launch.running.recorder import Recorder
from blumfeld.launch.running.records import (
    CLUSTER_STOP,
    START_REQUEST,
    STOP_REQUEST,
    ended_path,
    read_record,
    record_path,
)
from blumfeld.node.membership import Membership
from blumfeld.node.plan import PLAN_FILE, Plan
from blumfeld.node.ready_file import Ready, ReadyBroker
from tests.launch.running.fake_records import Machine

pytestmark = pytest.mark.skipif(os.name != "posix", reason="Windows has no records")

PORTS = {1: 9092, 2: 9093, 3: 9094}
ROUTINE = "2026-01-01 00:00:00 WARNING Broker 2 is fenced"
BELOW_MIN_ISR = "2026-01-01 00:00:00 WARNING Partition a-0 has 1 of 2 replicas in sync"
EARLIER_CLUSTER = "2026-01-01 00:00:00 WARNING Client a comes from an earlier cluster: restart it"


class Child:
    """A substitute for `BrokerProcess` in the process table of a `Machine`."""

    def __init__(self, machine, node_id, flags, on_line):
        self._machine, self.id, self.flags, self.print = machine, node_id, flags, on_line
        self.ready_file = str(machine.home / f"{node_id}.ready")
        self.starts, self.shutdown_code, self.start_error = 0, 0, None
        self.shutdown_s, self._exit_at_s = 0, math.inf

    def start(self):
        if self.start_error:
            raise self.start_error
        Ready.remove_stale(self.ready_file)
        self._process, self.exit_code = self._machine.spawn(), None
        self.pid = self._process.pid
        self.starts += 1

    @property
    def is_running(self):
        if self._machine.now_s >= self._exit_at_s:
            self._exit_at_s = math.inf
            self.exit(self.shutdown_code)
        return self._process.is_running

    def poll_ready(self):
        ready = Ready("id", (ReadyBroker(self.id, self.pid, "localhost", PORTS[self.id]),))
        ready.write(self.ready_file)
        return ready

    def wait_ready(self, timeout_s, extended_by):
        return self.poll_ready()

    def exit(self, code):
        if self.is_running:
            self._machine.kill(self._process)
            self.exit_code = code

    def request_stop(self):
        self._exit_at_s = self._machine.now_s + self.shutdown_s

    def kill(self):
        self.exit(-signal.SIGKILL)

    def wait(self, timeout_s):
        assert not self.is_running
        return self.exit_code

    def describe_failure(self):
        return describe_exit(self.exit_code, "")

    def tail(self, lines):
        return ""


class StopEvent(threading.Event):
    """An event that never blocks, and lets `watch` run for a given number of rounds."""

    rounds = 0

    def wait(self, timeout):
        if timeout == WATCH_INTERVAL_S:
            self.rounds -= 1
            return self.is_set() or self.rounds < 0
        return self.is_set()


class Cluster:
    """A supervisor of `count` children, with its record. They keep their data in memory unless `data` is given."""

    def __init__(self, machine, count=2, *, data=None, is_recorded=True, is_detached=True, is_started=True, **options):
        self.machine, self.restarted, self.plan_file = machine, [], str(machine.home / PLAN_FILE)
        record = machine.supervisor("id /shop", {node_id: PORTS[node_id] for node_id in range(1, count + 1)})
        self.recorder = Recorder(record if is_detached else record._replace(log=None)).__enter__()
        plan, recorder = Plan.create(brokers=count, data=data), self.recorder if is_recorded else None
        plan.save(self.plan_file)
        self.supervisor = Supervisor(plan, self.plan_file, "", recorder=recorder, **options)
        self.supervisor._stopping = self._event = StopEvent()
        self.supervisor.on_restarted = lambda ready: self.restarted.append(ready.brokers[0].pid)
        self.first, self.second, *self.others = self.supervisor.processes
        if is_started:
            assert self.supervisor.start()

    def watch(self):
        """Run two rounds of `watch`, and return whether it would go on."""
        self._event.rounds = 2
        self.supervisor.watch()
        return self._event.rounds < 0

    def request(self, kind, node_id):
        (request := record_path(self.recorder.record.process, f"{kind}{node_id}")).touch()
        assert self.watch()
        assert not request.exists()

    def states(self):
        return [node.cause or node.state for node in read_clusters()[0].nodes]


@pytest.fixture
def machine(tmp_path, monkeypatch):
    machine = Machine(tmp_path, monkeypatch)

    def for_node(plan_file, node_id, temp_dir, *flags, on_line):
        return Child(machine, node_id, flags, on_line)

    def sleep(_):
        machine.now_s += 1
        machine.on_sleep()

    machine.now_s, machine.on_sleep = 0, lambda: None
    for module in supervisor, rejoins:
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: machine.now_s, sleep=sleep))
    monkeypatch.setattr(BrokerProcess, "for_node", for_node)
    monkeypatch.setattr(supervisor, "signal", SimpleNamespace(SIGINT=signal.SIGINT, signal=lambda *_: None))
    monkeypatch.delenv("BLUMFELD_LOG", raising=False)
    return machine


@pytest.fixture
def printed(capsys):
    return lambda: capsys.readouterr().err.splitlines()


@pytest.mark.parametrize("options", [{}, {"is_inspected": True}])
def test_only_the_children_of_a_console_are_inspected(machine, options):
    cluster = Cluster(machine, **options)
    for child, entry in zip(cluster.supervisor.processes, cluster.recorder.record.nodes, strict=True):
        assert entry.process.pid == child.pid
        expected = (("--inspection-port",), child.ready_file) if options else ((), None)
        assert (child.flags, entry.console_file) == expected


@pytest.mark.parametrize(("command", "hint"), [(None, ""), ("up", "; restart it with `up --node 1`")])
def test_a_death_is_reported_once_and_the_other_child_keeps_running(machine, printed, command, hint):
    cluster = Cluster(machine, restart_command=command)
    cluster.first.exit(3)
    assert cluster.watch()
    assert printed() == [f"node 1 | Exited with code 3{hint}"]
    assert cluster.states() == ["exit code 3", "running"]


@pytest.mark.parametrize("is_recorded", [True, False])
def test_a_restarted_child_is_published_once_when_it_is_running_and_ready(machine, is_recorded):
    cluster = Cluster(machine, restart=True, is_recorded=is_recorded)
    for _ in range(2):  # the second exit leaves a ready file that has not been published
        cluster.first.poll_ready()
        cluster.first.exit(3)
        assert cluster.watch()
        assert (cluster.first.is_running, cluster.restarted) == (True, [])
    cluster.first.poll_ready()
    assert cluster.watch()
    assert (cluster.first.starts, cluster.second.starts, cluster.restarted) == (3, 1, [cluster.first.pid])
    assert cluster.recorder.record.nodes[0].is_ready == is_recorded


def test_a_ready_file_that_cannot_be_updated_does_not_hide_the_restart(machine, printed):
    cluster = Cluster(machine, restart=True)
    cluster.supervisor.on_restarted = lambda ready: (machine.home / "missing").read_text()
    cluster.first.exit(3)
    cluster.watch()
    cluster.first.poll_ready()
    assert cluster.watch()
    assert sum("Cannot update the ready file" in line for line in printed()) == 1
    assert cluster.recorder.record.nodes[0].is_ready


@pytest.mark.parametrize("before", ["running", "dead", "dead and reported"])
def test_a_child_stays_stopped_from_a_stop_request_until_a_start_request(machine, printed, before):
    cluster = Cluster(machine)
    if before != "running":
        cluster.first.exit(3)
    if before == "dead and reported":
        cluster.watch()
        printed()
    cluster.request(STOP_REQUEST, 1)
    cluster.first.exit(0)
    cluster.second.exit(4)
    assert cluster.watch()
    stopping = ["node 1 | Stopping at the request of `blumfeld down`"] * (before == "running")
    assert printed() == [*stopping, "node 2 | Exited with code 4"]
    assert cluster.states() == ["stopped" if before == "running" else "exit code 3", "exit code 4"]

    cluster.request(START_REQUEST, 1)
    assert printed() == ["node 1 | Starting at the request of `blumfeld up`"]
    assert cluster.states() == ["running", "exit code 4"]
    cluster.first.exit(5)
    assert not cluster.watch()


def test_a_start_that_fails_is_recorded(machine):
    cluster = Cluster(machine, restart=True)
    cluster.first.start_error = OSError("no memory")
    cluster.first.exit(3)
    assert cluster.watch()
    assert cluster.states() == ["cannot be started again: no memory", "running"]


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_handle_controls_a_child_despite_the_restart_option(machine, end):
    cluster = Cluster(machine, restart=True)
    handle = cluster.supervisor.brokers[0]
    getattr(handle, end)()
    assert cluster.watch()
    assert cluster.states() == ["stopped", "running"]
    handle.start()
    handle.start()
    handle.wait_ready()
    assert cluster.watch()
    assert (cluster.first.starts, cluster.restarted) == (2, [cluster.first.pid])
    cluster.supervisor.stop()
    handle.start()
    assert not cluster.first.is_running


@pytest.mark.parametrize(
    ("is_recorded", "is_detached", "has_services", "is_replaced"), list(product([True, False], repeat=4))
)
def test_a_supervisor_outlives_its_children_only_to_serve_their_replacements(
    machine, is_recorded, is_detached, has_services, is_replaced
):
    options = {"has_services": True} if has_services else {}
    cluster = Cluster(machine, is_recorded=is_recorded, is_detached=is_detached, **options)
    cluster.first.exit(3)
    cluster.second.exit(4)
    if is_replaced:
        replacement = machine.save(machine.node("id /shop", 1, ports=PORTS))
    is_needed = is_recorded and (is_detached or has_services) and is_replaced
    assert cluster.watch() == is_needed
    assert cluster.recorder.record.is_spare == (is_needed and not has_services)
    if is_needed:
        machine.kill(replacement.process)
        assert not cluster.watch()
    assert cluster.supervisor.stop() == (0 if is_needed else 3)


def test_a_cluster_whose_children_have_all_failed_is_shown_as_dead(machine):
    cluster = Cluster(machine)
    cluster.first.exit(3)
    cluster.second.kill()
    assert not cluster.watch()
    cluster.recorder.__exit__()
    machine.kill(cluster.recorder.record.process)
    assert cluster.states() == ["exit code 3", "killed by SIGKILL"]


@pytest.mark.parametrize(
    ("first", "second", "code"),
    [
        (("running", 0), ("running", 0), 0),
        (("running", 0), ("running", 4), 4),
        (("running", 3), ("running", 4), 3),
        (("died", 3), ("running", 0), 0),
        (("died", 3), ("running", 4), 4),
        (("died", 0), ("died", 4), 4),
        (("stopped", 0), ("running", 4), 4),
        (("stopped", 3), ("running", 0), 0),
        (("stopped", 3), ("died", 4), 4),
        (("stopped", 3), ("stopped", 4), 0),
    ],
)
def test_the_exit_code_is_that_of_the_children_that_ran_last(machine, first, second, code):
    cluster = Cluster(machine)
    for handle, (state, own_code) in zip(cluster.supervisor.brokers, (first, second), strict=True):
        handle.process.shutdown_code = own_code
        if state == "died":
            handle.process.exit(own_code)
        elif state == "stopped":
            assert handle.stop() == own_code
    cluster.watch()
    assert cluster.supervisor.stop() == code


@pytest.mark.parametrize(
    ("voters", "has_data", "is_new"), [([1, 2, 3], False, True), ([1, 2], False, False), ([1, 2, 3], True, False)]
)
def test_only_an_empty_node_that_the_voters_can_admit_gets_a_new_directory_id(machine, voters, has_data, is_new):
    cluster = Cluster(machine, 3, data=str(machine.home / "data") if has_data else None)
    before = Plan.load(cluster.plan_file)
    for child in cluster.supervisor.processes:
        Membership(voters, is_voter=child.id in voters).write(child.ready_file)
    cluster.first.exit(3)
    cluster.request(START_REQUEST, 1)
    after = Plan.load(cluster.plan_file)
    assert (after.node(1).directory_id != before.node(1).directory_id) == is_new
    assert after.nodes[1:] == before.nodes[1:]
    assert cluster.recorder.record.voters == (None if has_data else voters)


@pytest.mark.parametrize("waited_s", [14, 15])
def test_a_restart_is_published_at_once_but_is_over_only_for_a_full_member_or_after_the_limit(machine, waited_s):
    def progress():
        assert cluster.watch()
        entry = cluster.recorder.record.nodes[0]
        return entry.is_ready, entry.lacking

    cluster = Cluster(machine, 3)
    cluster.first.exit(3)
    cluster.request(START_REQUEST, 1)
    machine.now_s += 60  # the limit applies only once the node serves
    assert progress() == (False, "is still starting")
    Membership([2, 3], is_voter=False, awaits_vote=True).write(cluster.first.ready_file)
    cluster.first.poll_ready()
    assert (progress(), cluster.restarted) == ((False, "is not a voter yet"), [cluster.first.pid])
    Membership([1, 2, 3], partitions_to_copy=4).write(cluster.first.ready_file)
    machine.now_s += waited_s
    assert progress() == (waited_s == 15, "is still copying 4 of its partitions")
    Membership([1, 2, 3]).write(cluster.first.ready_file)
    assert progress() == (True, "")


def test_each_restart_of_an_empty_node_has_its_own_report_and_time_limit(machine):
    cluster = Cluster(machine, 3)
    for _ in range(2):
        cluster.first.exit(3)
        cluster.request(START_REQUEST, 1)
        assert Membership.read(cluster.first.ready_file) is None
        Membership([1, 2, 3], partitions_to_copy=4).write(cluster.first.ready_file)
        cluster.first.poll_ready()
        assert (cluster.watch(), cluster.recorder.record.nodes[0].is_ready) == (True, False)
        machine.now_s += rejoins.REJOIN_TIMEOUT_S
        assert (cluster.watch(), cluster.recorder.record.nodes[0].is_ready) == (True, True)


def test_a_node_with_data_lacks_nothing_while_it_restarts(machine):
    cluster = Cluster(machine, data=str(machine.home / "data"))
    cluster.first.exit(3)
    cluster.request(START_REQUEST, 1)
    assert cluster.recorder.record.nodes[0].lacking == ""


@pytest.mark.parametrize(("shutdown_s", "reports"), [(14, 0), (40, 2), (599, 39)])
def test_the_supervisor_names_a_slow_child_and_waits_for_it(machine, printed, shutdown_s, reports):
    cluster = Cluster(machine)
    cluster.second.shutdown_s = shutdown_s
    assert (cluster.supervisor.stop(), cluster.second.exit_code, machine.now_s) == (0, 0, shutdown_s)
    waiting = f"node 2 | Waiting for process {cluster.second.pid} to shut down"
    assert printed() == [f"{waiting} ({15 * (n + 1)} s so far; it is killed after 600 s)" for n in range(reports)]


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(("is_detached", "by_down"), [(True, True), (True, False), (False, True)])
def test_stuck_children_are_killed_together_and_recorded(machine, printed, is_detached, by_down):
    cluster = Cluster(machine, 3, is_detached=is_detached)
    own = cluster.recorder.record.process
    cluster.first.shutdown_s = cluster.second.shutdown_s = math.inf
    if by_down:
        record_path(own, CLUSTER_STOP).touch()
    assert (cluster.supervisor.stop(), machine.now_s) == (1, 600)
    assert printed()[-2:] == [f"node {n} | Killing the node, because it has not shut down within 600 s" for n in (1, 2)]
    cluster.recorder.__exit__()
    machine.kill(own)
    last, cause = read_record(ended_path(own)), "killed by its supervisor, because it did not shut down in time"
    assert ([node.cause for node in last.nodes], last.stop_timeout_s) == ([cause, cause, None], 600)


def test_a_handle_kills_a_stuck_child_before_its_caller_times_out_and_says_so(machine, printed):
    cluster = Cluster(machine)
    cluster.first.shutdown_s = math.inf
    assert (cluster.supervisor.brokers[0].stop(), machine.now_s) == (-signal.SIGKILL, 30)
    assert "Killing the node" in printed()[-1]
    assert [state.partition(",")[0] for state in cluster.states()] == ["killed by its supervisor", "running"]


def test_a_stop_request_is_confirmed_while_the_cluster_shuts_down(machine):
    cluster = Cluster(machine)
    cluster.first.shutdown_s = math.inf
    (request := record_path(cluster.recorder.record.process, f"{STOP_REQUEST}1")).touch()
    machine.on_sleep = lambda: request.exists() or cluster.first.kill()
    assert (cluster.supervisor.stop(), machine.now_s) == (0, 1)


@pytest.mark.parametrize(("is_interrupted", "waited_s"), [(True, 600), (False, 30)])
def test_a_stuck_child_of_an_unfinished_start_is_killed_with_an_error(machine, printed, is_interrupted, waited_s):
    def fail():
        raise StartFailed("no port")

    cluster = Cluster(machine, is_started=False)
    cluster.first.shutdown_s, cluster.second.poll_ready = math.inf, fail
    if is_interrupted:
        cluster.supervisor._stopping.set()
    with pytest.raises(StartFailed, match="was killed" if is_interrupted else "no port"):
        cluster.supervisor.start()
    assert printed()[-1] == f"node 1 | Killing the node, because it has not shut down within {waited_s} s"


def test_routine_lines_are_printed_only_between_the_start_and_the_stop(machine, printed):
    def shown():
        for line in ROUTINE, BELOW_MIN_ISR, "other":
            cluster.second.print(line)
        return [line.removeprefix("node 2 | ") for line in printed()]

    cluster = Cluster(machine, is_started=False)
    assert shown() == [BELOW_MIN_ISR, "other"]
    cluster.supervisor.start()
    assert shown() == [ROUTINE, BELOW_MIN_ISR, "other"]
    cluster.supervisor.stop()
    assert shown() == ["other"]


def test_the_cluster_warns_only_once_of_a_client_of_an_earlier_cluster(machine, printed):
    for child in Cluster(machine).supervisor.processes:
        child.print(EARLIER_CLUSTER)
    assert printed() == [f"node 1 | {EARLIER_CLUSTER}"]
