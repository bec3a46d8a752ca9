"""Tests that `blumfeld doctor` fails while a voter does not follow the active controller."""

from contextlib import closing
from itertools import chain, repeat
from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.cli.doctor import diagnosis, voter_checks
from blumfeld.cli.doctor.diagnosis import Diagnosis
from blumfeld.cli.doctor.replication_checks import Problem
from blumfeld.cli.doctor.voter_checks import NEVER, RECHECK_INTERVAL_S, QuorumState, check_voters
from blumfeld.client.errors import NoController, RequestFailed
from blumfeld.cluster.raft.core import voter_changes
from blumfeld.env.environment import Env
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumResponse
from blumfeld.protocol.messages.unregister_broker import UnregisterBrokerRequest
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.security.client_security import PLAINTEXT_SECURITY
from blumfeld.testing.simulation import Universe
from blumfeld.testing.simulation.cluster import PORT
from tests.cli.simulated_quorum import simulated_quorum

NOW_MS, ELAPSED_MS = 1_000_000, 3_000
RECENT, OLD, OLDER = NOW_MS - ELAPSED_MS, NOW_MS - ELAPSED_MS - 1, NOW_MS - 60_000
Partition = DescribeQuorumResponse.Topic.Partition


def replica(node, fetched_ms, caught_up_ms=None, directory=b"D" * 16):
    return Partition.ReplicaState(
        replica_id=node,
        replica_directory_id=directory,
        log_end_offset=1,
        last_fetch_timestamp=fetched_ms,
        last_caught_up_timestamp=fetched_ms if caught_up_ms is None else caught_up_ms,
    )


def response(voters, observers=()):
    """Return a response in which node 1 is the leader."""
    partition = Partition(
        partition_index=0,
        error_code=0,
        leader_id=1,
        leader_epoch=1,
        high_watermark=1,
        current_voters=list(voters),
        observers=list(observers),
    )
    topic = DescribeQuorumResponse.Topic(topic_name="__cluster_metadata", partitions=[partition])
    return DescribeQuorumResponse(error_code=0, topics=[topic], nodes=[])


def state_with(voter, observers=()):
    return QuorumState(response([replica(1, NOW_MS), voter], observers), ELAPSED_MS)


@pytest.mark.parametrize(("caught_up_ms", "following"), [(NOW_MS, {1, 2}), (RECENT, {1, 2}), (OLD, {1}), (NEVER, {1})])
def test_a_voter_follows_if_it_has_caught_up_during_the_check(caught_up_ms, following):
    assert state_with(replica(2, NOW_MS, caught_up_ms)).following() == following


def test_a_leader_that_is_being_removed_still_provides_the_time():
    state = QuorumState(response([replica(2, RECENT), replica(3, OLD)], [replica(1, NOW_MS)]), ELAPSED_MS)
    assert state.following() == {1, 2}


@pytest.mark.parametrize(
    ("voter", "observers", "text", "may_be_decommissioned"),
    [
        pytest.param(replica(2, OLD), [], "does not follow", True, id="stopped"),
        pytest.param(replica(2, NEVER), [], "does not follow", True, id="stopped before the election"),
        pytest.param(replica(2, OLD), [replica(2, OLDER)], "does not follow", True, id="stopped after a replacement"),
        pytest.param(replica(2, OLD), [replica(3, NOW_MS)], "does not follow", True, id="another observer"),
        pytest.param(replica(2, RECENT + 500, OLD), [], "does not follow", True, id="stopped during a held fetch"),
        pytest.param(replica(2, RECENT + 501, OLD), [], "has not caught up", False, id="behind, with a new fetch"),
        pytest.param(replica(2, NOW_MS, OLD), [], "has not caught up", False, id="behind"),
        pytest.param(replica(2, NEVER), [replica(2, NOW_MS)], "has a new disk", False, id="new disk"),
        pytest.param(replica(2, OLDER), [replica(2, OLD)], "has a new disk", False, id="new disk, stopped"),
        pytest.param(
            replica(2, OLD), [replica(2, OLDER), replica(2, NOW_MS)], "has a new disk", False, id="third disk"
        ),
    ],
)
@pytest.mark.parametrize("brokers", [{9}, {1}, {2}, {1, 2}], ids=str)
def test_only_a_silent_voter_that_may_have_been_decommissioned_is_a_warning(
    voter, observers, text, may_be_decommissioned, brokers
):
    problem = state_with(voter, observers).problem_of(2, brokers, "-b SERVER")
    assert text in problem.found
    assert problem.caveat == ("warning" if may_be_decommissioned and brokers == {1} else "")


@pytest.mark.parametrize(("fetched_ms", "first_step"), [(NOW_MS, "run `blumfeld quorum"), (RECENT, "start node 2")])
def test_the_fix_for_a_new_disk_first_starts_a_stopped_node(fetched_ms, first_step):
    observers = [replica(2, fetched_ms), replica(3, NOW_MS)]
    problem = state_with(replica(2, OLDER), observers).problem_of(2, {9}, "-b SERVER")
    assert problem.fix.startswith(first_step)


@pytest.mark.parametrize(("directory", "is_static"), [(ZERO_UUID, True), (b"D" * 16, False)])
def test_the_fix_says_that_a_static_quorum_cannot_remove_a_voter(directory, is_static):
    problem = state_with(replica(2, OLD, directory=directory)).problem_of(2, {9}, "-b SERVER")
    assert ("needs a dynamic quorum" in problem.fix) == is_static


@pytest.mark.parametrize(
    ("answer", "caveats"),
    [
        pytest.param(RequestFailed(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "quorum"), ["unknown"], id="denied"),
        pytest.param(response([replica(1, NEVER), replica(2, NEVER)]), ["unknown"], id="no timestamps"),
        pytest.param(response([replica(1, NEVER)]), [], id="no timestamps, one voter"),
        pytest.param(NoController("quorum"), [""], id="the leader is lost"),
    ],
)
async def test_voters_that_cannot_be_checked_do_not_pass(monkeypatch, answer, caveats):
    monkeypatch.setattr(voter_checks, "request_quorum", AsyncMock(side_effect=[answer]))
    cluster = Mock(env=Env.in_memory(), timeout_s=3, supports=AsyncMock(), retry=lambda attempt: attempt())
    assert [problem.caveat for problem in await check_voters(cluster, 0, "")] == caveats


def summary(problems):
    return [(problem.found.partition(";")[0], problem.caveat) for problem in problems]


def silent(node, caveat=""):
    return f"voter {node} does not follow the active controller", caveat


@pytest.mark.parametrize(("timeout_s", "wait_s"), [(0.1, 2), (5, 5)])
def test_voters_that_never_follow_during_the_wait_are_reported_in_order(monkeypatch, timeout_s, wait_s):
    # Voter 2 follows only in the first response, as before an election. Voter 4 is already reported.
    others = [replica(1, NOW_MS), replica(16, NEVER), replica(3, NEVER), replica(4, NEVER)]
    responses = chain([response([*others, replica(2, NOW_MS)])], repeat(response([*others, replica(2, NEVER)])))
    monkeypatch.setattr(voter_checks, "request_quorum", AsyncMock(side_effect=responses))
    monkeypatch.setattr(voter_checks, "describe_brokers", AsyncMock(return_value={}))
    with closing(Universe(0)) as universe:
        env = universe.host("world").env()
        cluster = Mock(env=env, timeout_s=timeout_s, supports=AsyncMock(), retry=lambda attempt: attempt())
        problems = universe.run(check_voters(cluster, env.clock.monotonic(), "", reported={4}))
        assert universe.elapsed_s == pytest.approx(wait_s, abs=2 * RECHECK_INTERVAL_S)
    assert summary(problems) == [silent(3), silent(16)]


@pytest.mark.parametrize(
    ("brokers", "controllers", "check"), [(1, 3, "voter"), pytest.param(3, 0, "dead-broker", marks=pytest.mark.slow)]
)
def test_doctor_reports_a_controller_once_from_the_moment_at_which_it_stops(brokers, controllers, check):
    with simulated_quorum(brokers=brokers, controllers=controllers) as cluster:

        def failed_checks():
            findings = []
            cluster.universe.run(Diagnosis(cluster.env, None, 3.0, findings.append).run([("kafka-1", PORT)]))
            return [finding.check for finding in findings if finding.status != "ok"]

        assert failed_checks() == []
        cluster.universe.run(cluster.nodes[cluster.followers()[-1]].stop())
        assert set(failed_checks()) - {"broker"} == {check}, "the metadata may still list the broker's address"


@pytest.mark.slow
def test_each_dead_controller_is_named_until_it_returns():
    with simulated_quorum(brokers=1, controllers=5) as cluster:
        dead = cluster.followers()[:2]
        for node in dead:
            cluster.nodes[node].kill()
        assert summary(cluster.check()) == [silent(node) for node in dead]
        for node in dead:
            cluster.nodes[node].start()
        assert cluster.check() == []


@pytest.mark.slow
@pytest.mark.parametrize("fetch_timeout_ms", [2_000, 60_000])
@pytest.mark.parametrize("seed", range(3))
def test_a_healthy_quorum_passes_just_after_an_election(fetch_timeout_ms, seed):
    properties = {"controller.quorum.fetch.timeout.ms": str(fetch_timeout_ms)}
    with simulated_quorum(brokers=1, controllers=3, properties=properties, seed=seed) as cluster:
        former = cluster.leader()
        cluster.universe.run(cluster.nodes[former].stop())
        cluster.nodes[former].start()
        assert cluster.leader() != former
        assert cluster.check() == []
        cluster.sleep(20)
        assert cluster.check(timeout_s=0.1) == [], "an idle voter must pass, however short the timeout is"


@pytest.mark.slow
@pytest.mark.parametrize("jump_s", [-86_400, 86_400])
def test_a_moved_clock_changes_no_result(jump_s):
    with simulated_quorum(brokers=1, controllers=3) as cluster:
        leader, follower = cluster.nodes[cluster.leader()], cluster.nodes[cluster.followers()[0]]
        leader.host.clock.jump(jump_s)
        assert cluster.check() == []
        follower.kill()
        leader.host.clock.jump(jump_s)
        assert summary(cluster.check()) == [silent(follower.id)]


@pytest.mark.slow
def test_a_dead_broker_that_votes_is_a_warning_only_after_it_is_unregistered():
    with simulated_quorum(brokers=3) as cluster:
        node = cluster.followers()[0]
        cluster.universe.run(cluster.nodes[node].stop())
        assert summary(cluster.check()) == [silent(node)]
        cluster.universe.run(cluster.client.any_broker(UnregisterBrokerRequest(broker_id=node)))
        assert summary(cluster.check()) == [silent(node, "warning")]
        cluster.change(remove=node)
        assert cluster.check() == []


@pytest.mark.slow
@pytest.mark.parametrize(("brokers", "controllers"), [(3, 0), (1, 3)])
def test_a_replaced_disk_fails_until_the_advice_is_followed(monkeypatch, brokers, controllers):
    # Only the nodes of one directory, as in the simulation, replace their lost voter automatically.
    monkeypatch.setattr(voter_changes, "on_caught_up", lambda core, role: None)
    with simulated_quorum(brokers=brokers, controllers=controllers) as cluster:
        node = cluster.followers()[0]
        host, port = cluster.controller_address(node)
        cluster.replace_disk(node)
        (problem,) = cluster.check()
        assert f"node {node} has a new disk" in problem.found
        assert problem.caveat == ""
        assert problem.fix.split("`")[1::2] == [
            f"blumfeld quorum --remove {node} -b SERVER",
            f"blumfeld quorum --add {node}@{host}:{port} -b SERVER",
        ]
        cluster.change(remove=node)
        cluster.change(add=(node, host, port))
        assert node in cluster.voters()
        assert cluster.check() == []


@pytest.mark.slow
def test_a_voter_that_replaces_itself_passes():
    with simulated_quorum(brokers=3) as cluster:
        cluster.replace_disk(cluster.followers()[0])
        assert cluster.check() == []


@pytest.mark.parametrize("dead_brokers", [[], [2], [0, 2]], ids=str)
async def test_the_check_of_the_voters_skips_every_broker_that_is_reported_as_dead(monkeypatch, dead_brokers):
    problems = [
        Problem("replication", "", ""),
        *(Problem("dead-broker", "", "", dead_broker=node) for node in dead_brokers),
    ]
    monkeypatch.setattr(diagnosis, "_replication_problems", AsyncMock(return_value=problems))
    for name in ("_quorum_problems", "_min_isr_problems", "check_clock"):
        monkeypatch.setattr(diagnosis, name, AsyncMock(return_value=[]))
    check = AsyncMock(side_effect=RuntimeError("skip the later checks"))
    monkeypatch.setattr(diagnosis, "check_voters", check)
    with pytest.raises(RuntimeError, match="skip the later checks"):
        await Diagnosis(Env.in_memory(), None, 0, Mock())._check_cluster("127.0.0.1:1", PLAINTEXT_SECURITY, [])
    *_, skipped = check.call_args.args
    assert skipped == set(dead_brokers)
