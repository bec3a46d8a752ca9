"""Tests of the retries and the completeness of a report. cli/test_outages.py tests what the commands print."""

import asyncio
from itertools import combinations, product
from types import SimpleNamespace

import pytest

from blumfeld.client.admin.gap_list import MAX_NAMED
from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.group_report import GroupReport
from blumfeld.client.admin.share_groups import Position
from blumfeld.client.admin.topology import TopicPartition
from blumfeld.client.admin.transaction_report import TransactionReport
from blumfeld.client.cluster import MAX_RETRY_S
from blumfeld.client.errors import (
    HandshakeFailed,
    LoginFailed,
    NoBroker,
    NodeConnectionError,
    RequestFailed,
    UnsupportedByPeer,
    WrongCluster,
)
from blumfeld.client.groups import Fetched, Groups, Members
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.list_groups import ListGroupsRequest, ListGroupsResponse
from blumfeld.protocol.primitives import NO_LEADER
from blumfeld.testing.simulation import simulated
from tests.helpers.sent_requests import count_requests
from tests.helpers.simulated_kafka import simulated_kafka

RETRY_S = 5
LOADING = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
MEMBERS = Members("Stable", {"member": True})
DENIED = RequestFailed(ErrorCode.TOPIC_AUTHORIZATION_FAILED, "the lookup")


@pytest.fixture(scope="module")
def kit():
    with simulated_kafka() as kit:
        yield kit


class Lookup:
    """A lookup that fails for a time, counted from its creation."""

    def __init__(self, kit, outage_s, error=None):
        self._universe, self._ends_at = kit.universe, kit.universe.now + outage_s
        self._error = error or RequestFailed(LOADING, "the lookup")
        self.attempts = 0

    async def __call__(self):
        self.attempts += 1
        assert self.attempts < 2 * RETRY_S / MAX_RETRY_S, "retries must back off"
        if self._universe.now < self._ends_at:
            raise self._error
        return "answer"


@pytest.mark.parametrize("outage_s", [0, 0.01, 1, RETRY_S - MAX_RETRY_S, RETRY_S + 0.01, 60])
def test_only_an_outage_that_outlasts_the_retries_leaves_a_gap(kit, outage_s):
    gaps, started = Gaps(kit._cluster, RETRY_S), kit.universe.now
    answer = kit.universe.run(gaps.attempt("the offsets", Lookup(kit, outage_s)))
    expected = (None, True, 1) if outage_s > RETRY_S else ("answer", False, 0)
    assert (answer, gaps.has_failed, len(gaps.lines())) == expected
    assert kit.universe.now - started <= min(outage_s + MAX_RETRY_S, RETRY_S)


def test_all_lookups_share_one_period_of_retries_from_the_first_failure(kit):
    gaps, run = Gaps(kit._cluster, RETRY_S), kit.universe.run
    assert run(gaps.attempt("the topics", Lookup(kit, 0))) == "answer"
    run(asyncio.sleep(2 * RETRY_S))
    assert run(gaps.attempt("the groups", Lookup(kit, 0.6 * RETRY_S))) == "answer"
    assert run(gaps.attempt("the offsets", Lookup(kit, 0.6 * RETRY_S))) is None
    run(asyncio.sleep(MAX_RETRY_S))
    for outage_s, answer in ((1, None), (0, "answer")):
        late = Lookup(kit, outage_s)
        assert (run(gaps.attempt("the producers", late)), late.attempts) == (answer, 1)


def test_the_client_of_a_report_adds_no_retries_of_its_own(kit):
    gaps, lookup = Gaps(kit._cluster, 0), Lookup(kit, 60)
    assert kit.universe.run(gaps.attempt("the offsets", lambda: gaps.cluster.retry(lookup))) is None
    assert lookup.attempts == 1


def caused_by(error, cause):
    error.__cause__ = cause
    return error


@pytest.mark.parametrize("error", [NoBroker("down"), NodeConnectionError("reset")], ids=repr)
def test_a_lost_connection_is_retried(kit, error):
    assert kit.universe.run(Gaps(kit._cluster, RETRY_S).attempt("the groups", Lookup(kit, 1, error))) == "answer"


@pytest.mark.parametrize(
    "error",
    [
        DENIED,
        *(kind("refused") for kind in (LoginFailed, HandshakeFailed, UnsupportedByPeer, WrongCluster)),
        caused_by(NoBroker("no broker could be reached"), LoginFailed("refused")),
    ],
    ids=lambda error: type(error).__name__,
)
def test_an_error_that_is_no_outage_is_neither_retried_nor_a_gap(kit, error):
    gaps, denied = Gaps(kit._cluster, RETRY_S), Lookup(kit, 1, error)
    with pytest.raises(type(error)):
        kit.universe.run(gaps.attempt("the groups", denied))
    assert (denied.attempts, gaps.lines(), gaps.has_failed) == (1, [], False)


def test_only_the_partitions_with_a_retriable_error_are_asked_again(kit):
    loading, asked = RequestFailed(LOADING, "the lookup"), []
    answers = [[DENIED], [7], [loading, loading, 8], [loading, DENIED]]

    async def ask(leader, led):
        asked.append([key.partition for key in led])
        return {key: answers[key.partition].pop(0) for key in led}

    kit.topic("orders", partitions=len(answers))
    wanted = [("orders", index) for index in range(len(answers) + 1)]
    results = kit.universe.run(Gaps(kit._cluster, RETRY_S).ask_leaders("the offsets", wanted, ask))
    assert results == dict(zip(wanted, [DENIED, 7, 8, DENIED], strict=False))
    assert asked == [[0, 1, 2, 3], [2, 3], [2]]


def test_unanswered_partitions_are_grouped_by_cause_and_none_is_left_out(kit):
    gaps = Gaps(kit._cluster)
    gaps.note_unanswered("the end", {("a", 1): NO_LEADER, ("b", 0): 0, ("a", 0): NO_LEADER})
    gaps.note_unanswered("the end", {("c", index): 2 for index in range(MAX_NAMED + 3)})
    named = ", ".join(f"c-{index}" for index in range(MAX_NAMED))
    assert gaps.lines() == [
        "Cannot read the end of a-0, a-1: there is no leader.",
        "Cannot read the end of b-0: broker 0 did not answer.",
        f"Cannot read the end of {named} and 3 more: broker 2 did not answer.",
    ]


@pytest.mark.parametrize("awaits_election", [False, True])
@pytest.mark.parametrize("code", [ErrorCode.LEADER_NOT_AVAILABLE, ErrorCode.KAFKA_STORAGE_ERROR])
def test_a_partition_without_a_value_has_a_gap_with_its_cause(kit, code, awaits_election):
    async def ask(leader, led):
        return {key: RequestFailed(code, "the lookup") if key.partition else 7 for key in led}

    gaps, name, is_offline = Gaps(kit._cluster, 0), f"{code}-{awaits_election}", code == ErrorCode.LEADER_NOT_AVAILABLE
    kit.topic(name, partitions=2)
    values = kit.universe.run(
        gaps.from_leaders("the end", [(name, 0), (name, 1)], ask, awaits_election=awaits_election)
    )
    assert (values, gaps.has_failed) == ({(name, 0): 7, (name, 1): None}, awaits_election or not is_offline)
    (line,) = gaps.lines()
    assert f"{name}-1" in line
    assert ("there is no leader" if is_offline else code.name) in line


def test_a_lookup_of_nothing_sends_no_request_and_so_cannot_leave_a_gap(kit):
    gaps = Gaps(kit._cluster)
    report, counts = TransactionReport(gaps), count_requests(gaps.cluster)
    assert kit.universe.run(report.producers([])) == []
    assert kit.universe.run(report.transactional_ids([])) == {}
    assert kit.universe.run(report.blocked_partitions(SimpleNamespace(state="Empty", partitions=()))) == []
    assert counts == {}


@pytest.mark.parametrize("awaits_election", [False, True])
def test_an_election_is_awaited_only_on_request(kit, monkeypatch, awaits_election):
    async def ask(leader, led):
        return dict.fromkeys(led, 7)

    def states(_):
        return {TopicPartition("t", 0): SimpleNamespace(leader=NO_LEADER if kit.universe.now < elected_at else 1)}

    gaps, elected_at = Gaps(kit._cluster, RETRY_S), kit.universe.now + 1
    monkeypatch.setattr("blumfeld.client.admin.gaps.partition_states", states)
    values = kit.universe.run(gaps.from_leaders("the end", [("t", 0)], ask, awaits_election=awaits_election))
    assert (values, len(gaps.lines())) == (({("t", 0): 7}, 0) if awaits_election else ({("t", 0): None}, 1))


@pytest.mark.parametrize("error", [DENIED, NoBroker("no broker could be reached")], ids=repr)
def test_a_failed_lookup_of_the_brokers_is_not_an_empty_answer(kit, error):
    gaps = Gaps(kit._cluster, 0)
    gaps.cluster.metadata = lambda _: Lookup(kit, 60, error)()
    with pytest.raises(type(error)):
        kit.universe.run(gaps.from_brokers("groups", None))


@pytest.mark.parametrize("code", [ErrorCode.NONE, LOADING, ErrorCode.COORDINATOR_NOT_AVAILABLE])
def test_an_empty_listing_with_an_error_is_not_complete(kit, code):
    async def broker(*_):
        return ListGroupsResponse(error_code=code, groups=[])

    gaps = Gaps(kit._cluster, 0)
    gaps.cluster.broker, report = broker, GroupReport(gaps)
    assert (kit.universe.run(report.listed()), report.is_complete) == ([], code == ErrorCode.NONE)


@pytest.mark.slow
@simulated(brokers=3)
async def test_a_broker_that_refuses_connections_is_tried_again_only_during_the_retries(world):
    async def answering(gaps):
        answers = await gaps.from_brokers("groups", lambda node: gaps.cluster.broker(node, ListGroupsRequest()))
        return sorted(node for node, answer in answers.items() if answer is not None)

    node = world.brokers[3]
    node.kill()
    expired, retrying = Gaps(world._client, 1), Gaps(world._client, 60)
    assert (await answering(expired), list(expired.silent_brokers)) == ([1, 2], [3])
    lookup = asyncio.create_task(answering(retrying))
    await asyncio.sleep(1)
    await node.start()
    assert (await lookup, retrying.silent_brokers, retrying.lines()) == ([1, 2, 3], {}, [])
    assert await answering(expired) == [1, 2]


@pytest.mark.parametrize("listing", [GroupReport.listed, GroupReport.fetched, GroupReport.summaries])
@pytest.mark.parametrize("responses", list(product([True, False], repeat=2)), ids=str)
def test_groups_are_complete_only_if_every_listing_was(kit, monkeypatch, listing, responses):
    async def loading(*_):
        raise RequestFailed(LOADING, "the groups")

    gaps = Gaps(kit._cluster, 0)
    report = GroupReport(gaps)
    for responds in responses:
        with monkeypatch.context() as patch:
            if not responds:
                patch.setattr(Groups, "listed_by", loading)
            kit.universe.run(listing(report))
    assert report.is_complete == all(responses) == (not gaps.lines())


@pytest.mark.parametrize(
    ("codes", "expected"),
    [
        ([LOADING, ErrorCode.NOT_COORDINATOR], [MEMBERS]),
        ([LOADING] * 100, []),
        ([ErrorCode.GROUP_AUTHORIZATION_FAILED] * 100, [ErrorCode.GROUP_AUTHORIZATION_FAILED]),
    ],
    ids=["brief outage", "long outage", "denied"],
)
def test_a_group_that_cannot_be_described_in_an_outage_is_never_reported_without_members(
    kit, monkeypatch, codes, expected
):
    async def fetch(*_):
        return [Fetched(ListGroupsResponse.Group(group_id="shop"), next(answers, MEMBERS), {})]

    answers, report = iter(codes), GroupReport(Gaps(kit._cluster, RETRY_S))
    monkeypatch.setattr(Groups, "fetch", fetch)
    found = [group.members for groups in kit.universe.run(report.fetched()).values() for group in groups]
    assert (found, report.is_complete) == (expected, bool(expected))


@pytest.mark.parametrize("lacks_coordinator", [False, True])
def test_a_share_lag_is_unknown_without_an_end_offset_or_if_a_missing_coordinator_may_hide_its_start(
    kit, monkeypatch, lacks_coordinator
):
    async def note_missing_coordinators(gaps, subject, topic):
        if lacks_coordinator:
            gaps.note(subject, "there is no leader")
        return lacks_coordinator

    monkeypatch.setattr(Gaps, "note_missing_coordinators", note_missing_coordinators)
    starts_and_lags = {"behind": (3, 5), "done": (0, 0), "no end": (0, -1), "not started": (-1, -1)}
    for count in range(len(starts_and_lags) + 1):
        for topics in combinations(starts_and_lags, count):
            gaps = Gaps(kit._cluster)
            positions = [Position(topic, 0, *starts_and_lags[topic], 0) for topic in topics]
            unknown = kit.universe.run(GroupReport(gaps).unknown_shares(positions))
            expected = {*topics} & ({"no end", "not started"} if lacks_coordinator else {"no end"})
            assert ({key.topic for key in unknown}, len(gaps.lines())) == (expected, len(expected)), topics
