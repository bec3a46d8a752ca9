"""Tests of the retries and the completeness of a report. cli/test_outages.py tests what the commands print."""

import asyncio
from itertools import product

import pytest

from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.group_report import GroupReport
from blumfeld.client.cluster import MAX_RETRY_S
from blumfeld.client.errors import RequestFailed
from blumfeld.client.groups import Groups
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.list_groups import ListGroupsRequest
from blumfeld.testing.simulation import simulated
from tests.helpers.simulated_kafka import simulated_kafka

RETRY_S = 5
LOADING = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS


@pytest.fixture(scope="module")
def kafka():
    with simulated_kafka() as kafka:
        yield kafka


class Lookup:
    """A lookup that fails for a time, counted from its creation."""

    def __init__(self, kafka, outage_s, code=LOADING):
        self._universe, self._code, self._ends_at = kafka.universe, code, kafka.universe.now + outage_s
        self.attempts = 0

    async def __call__(self):
        self.attempts += 1
        if self._universe.now < self._ends_at:
            raise RequestFailed(self._code, "the lookup")
        return "answer"


@pytest.mark.parametrize("outage_s", [0, 0.01, 1, RETRY_S - MAX_RETRY_S, RETRY_S + 0.01, 60])
def test_only_an_outage_that_outlasts_the_retries_leaves_a_gap(kafka, outage_s):
    gaps, started = Gaps(kafka._cluster, RETRY_S), kafka.universe.now
    answer = kafka.universe.run(gaps.attempt("the offsets", Lookup(kafka, outage_s)))
    expected = (None, True, 1) if outage_s > RETRY_S else ("answer", False, 0)
    assert (answer, gaps.has_failed, len(gaps.lines())) == expected
    assert kafka.universe.now - started <= min(outage_s + MAX_RETRY_S, RETRY_S)


def test_all_lookups_share_one_period_of_retries_from_the_first_failure(kafka):
    gaps, run = Gaps(kafka._cluster, RETRY_S), kafka.universe.run
    assert run(gaps.attempt("the topics", Lookup(kafka, 0))) == "answer"
    run(asyncio.sleep(2 * RETRY_S))
    assert run(gaps.attempt("the groups", Lookup(kafka, 0.6 * RETRY_S))) == "answer"
    assert run(gaps.attempt("the offsets", Lookup(kafka, 0.6 * RETRY_S))) is None
    run(asyncio.sleep(MAX_RETRY_S))
    for outage_s, answer in ((1, None), (0, "answer")):
        late = Lookup(kafka, outage_s)
        assert (run(gaps.attempt("the producers", late)), late.attempts) == (answer, 1)


def test_a_denied_lookup_is_neither_retried_nor_a_gap(kafka):
    gaps, denied = Gaps(kafka._cluster, RETRY_S), Lookup(kafka, 1, ErrorCode.GROUP_AUTHORIZATION_FAILED)
    with pytest.raises(RequestFailed):
        kafka.universe.run(gaps.attempt("the groups", denied))
    assert (denied.attempts, gaps.lines(), gaps.has_failed) == (1, [], False)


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
def test_groups_are_complete_only_if_every_listing_was(kafka, monkeypatch, listing, responses):
    async def loading(*_):
        raise RequestFailed(LOADING, "the groups")

    gaps = Gaps(kafka._cluster, 0)
    report = GroupReport(gaps)
    for responds in responses:
        with monkeypatch.context() as patch:
            if not responds:
                patch.setattr(Groups, "listed_by", loading)
            kafka.universe.run(listing(report))
    assert report.is_complete == all(responses) == (not gaps.lines())
