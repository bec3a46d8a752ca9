"""Tests what a supervisor concludes from the membership files of its children, and how `brokers/start` uses that."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from blumfeld.launch.cluster_control.endpoints import ClusterEndpoints
from blumfeld.launch.processes import rejoins
from blumfeld.launch.processes.rejoins import Rejoins
from blumfeld.node.membership import SUFFIX, Membership
from blumfeld.node.ready_file import Ready, ReadyBroker

ALL = [1, 2, 3]
VOTER, COPYING = Membership(ALL), Membership(ALL, partitions_to_copy=2)
DOWN, STARTING, EARLIER_RELEASE = "down", "starting", "earlier release"


def observer(voters):
    return Membership(voters, is_voter=False)


class Cluster:
    """Children in the given states, each with the handle that the control port uses, and a manual clock."""

    def __init__(self, home, monkeypatch):
        self._home, self.now_s, self.on_sleep = home, 0, lambda: None
        monkeypatch.setattr(rejoins, "time", SimpleNamespace(monotonic=lambda: self.now_s, sleep=self._sleep))

    def of(self, *states):
        self.children = {n: SimpleNamespace(ready_file=str(self._home / str(n))) for n in range(1, len(states) + 1)}
        self.rejoins = Rejoins(self.children)
        for node_id, state in enumerate(states, 1):
            self.set(node_id, state)
        return self

    def set(self, node_id, state):
        child = self.children[node_id]
        child.is_running, child.poll_ready = state != DOWN, lambda: Ready.read(child.ready_file)
        if state == STARTING:
            Ready.remove_stale(child.ready_file)
        else:  # a killed child leaves its files
            Ready("id", (ReadyBroker(node_id, 1, "localhost", 1),)).write(child.ready_file)
        if isinstance(state, Membership):
            state.write(child.ready_file)

    def start_through_port(self, node_id, state):
        """Return the IDs that `brokers/start` lists as catching up, and those for whose readiness it has waited."""
        awaited = []

        def handle(own_id):
            def wait_ready():
                awaited.append(own_id)
                if own_id == node_id:
                    self.rejoins.note_serving(own_id)

            child, start = self.children[own_id], lambda: self.set(own_id, state)
            return SimpleNamespace(id=own_id, process=child, is_paused=False, start=start, wait_ready=wait_ready)

        listed = ClusterEndpoints([handle(n) for n in self.children], None, self.rejoins).start(broker=node_id)
        assert all(entry.get("catching_up", True) is True for entry in listed)
        return [entry["id"] for entry in listed if "catching_up" in entry], awaited

    def _sleep(self, _):
        self.now_s += 1
        self.on_sleep()


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return Cluster(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("states", "voters", "has_majority"),
    [
        ((DOWN, VOTER, VOTER), ALL, True),
        ((DOWN, VOTER, COPYING), ALL, True),
        ((DOWN, VOTER, DOWN), ALL, False),
        ((DOWN, VOTER, STARTING), ALL, False),
        ((DOWN, DOWN, DOWN), ALL, False),
        ((DOWN, Membership([1, 2])), [1, 2], False),
        ((DOWN, EARLIER_RELEASE, EARLIER_RELEASE), ALL, True),
        pytest.param((DOWN, VOTER, observer(ALL)), ALL, False, id="a lost voter is not replaced yet"),
        pytest.param((DOWN, Membership([1, 2]), observer([1, 2])), [1, 2], False, id="another node was removed"),
        pytest.param((DOWN, observer([1]), observer([1])), [], False, id="the only voter has lost its log"),
        pytest.param((DOWN, STARTING, observer([1, 2])), [], False, id="both voters have lost their logs"),
        pytest.param((DOWN, Membership([2, 3]), Membership([2, 3])), [2, 3], True, id="this node was removed"),
        pytest.param((DOWN, Membership([1, 2]), VOTER), ALL, False, id="a node has not seen its removal"),
        pytest.param((DOWN, VOTER, VOTER, DOWN, DOWN), ALL, True, id="the stopped nodes were removed"),
    ],
)
def test_only_serving_voters_count_toward_a_majority(cluster, states, voters, has_majority):
    view = cluster.of(*states).rejoins
    assert (sorted(view.voters()), view.has_majority()) == (voters, has_majority)


@pytest.mark.parametrize(
    ("state", "event", "waited_s", "catching_up"),
    [
        (VOTER, None, 0, []),
        (observer([2, 3]), None, 0, []),
        (EARLIER_RELEASE, None, 0, []),
        (COPYING, None, 15, [1]),
        (Membership([2, 3], is_voter=False, awaits_vote=True), None, 15, [1]),
        (COPYING, {1: VOTER}, 3, []),
        (COPYING, {1: DOWN}, 3, []),
        (COPYING, {2: DOWN}, 15, [1]),
        (COPYING, {2: DOWN, 3: DOWN}, 3, [1]),
    ],
)
def test_a_start_waits_for_a_full_member_while_it_can_become_one(cluster, state, event, waited_s, catching_up):
    def on_sleep():
        for node_id, new_state in event.items() if event and cluster.now_s == 3 else ():
            cluster.set(node_id, new_state)

    cluster.of(DOWN, VOTER, VOTER).on_sleep = on_sleep
    assert (cluster.start_through_port(1, state), cluster.now_s) == ((catching_up, ALL), waited_s)


@pytest.mark.parametrize("third", [DOWN, observer([1, 2]), observer([1])])
def test_a_start_without_a_majority_of_the_voters_returns_at_once(cluster, third):
    assert (cluster.of(DOWN, DOWN, third).start_through_port(1, STARTING), cluster.now_s) == (([], []), 0)


@pytest.mark.parametrize("other", [COPYING, Membership(ALL, is_voter=False, awaits_vote=True)])
def test_a_child_that_was_never_restarted_is_neither_awaited_nor_listed_as_catching_up(cluster, other):
    assert (cluster.of(DOWN, VOTER, other).start_through_port(1, VOTER), cluster.now_s) == (([], ALL), 0)


def test_a_new_process_inherits_neither_the_report_nor_the_time_limit_of_the_last(cluster):
    view = cluster.of(DOWN, VOTER, VOTER).rejoins
    cluster.start_through_port(1, COPYING)
    view.note_start(1)
    view.note_serving(1)
    assert view.lacking(1) == ""
    cluster.set(1, COPYING)
    assert view.is_awaited(1)


def test_a_report_of_a_later_release_may_have_more_fields(tmp_path):
    (tmp_path / f"1{SUFFIX}").write_text('{"new": 1, "voters": [1], "awaits_vote": true, "partitions_to_copy": 1200}')
    lacking = Membership.read(str(tmp_path / "1")).lacking
    assert lacking == "is not a voter yet and is still copying 1,200 of its partitions"
