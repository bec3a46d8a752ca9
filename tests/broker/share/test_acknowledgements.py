"""Tests the validation of the acknowledgement batches in ShareFetch and ShareAcknowledge requests."""

import asyncio
from types import SimpleNamespace

import pytest

from blumfeld.broker.api.share_fetch import run_to_completion
from blumfeld.broker.share.acknowledgements import acknowledge, await_results, is_pending
from blumfeld.broker.share.delivery_state import ACCEPT, REJECT, RENEW
from blumfeld.broker.share.share_session_cache import MemberKey
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.share_acknowledge import ShareAcknowledgeRequestAcknowledgementBatch as Batch

PARTITION = (b"t" * 16, 0)


def error_of(*batches, version=2, may_renew=True):
    """Acknowledge (first offset, last offset, types) in a partition that accepts whatever reaches it."""
    manager = SimpleNamespace(find=lambda *_: SimpleNamespace(acknowledge=lambda *_: ErrorCode.NONE))
    sent = [Batch(first_offset=first, last_offset=last, acknowledge_types=types) for first, last, types in batches]
    steps = acknowledge(
        manager, MemberKey("g", "ada"), [(PARTITION, sent)], version=version, may_renew=may_renew, may_read=None
    )
    return run_to_completion(steps)[PARTITION]


def test_batch_has_one_type_or_one_for_each_record() -> None:
    assert error_of((0, 0, [ACCEPT]), (1, 5, [REJECT]), (6, 7, [ACCEPT, RENEW])) is ErrorCode.NONE


@pytest.mark.parametrize(
    "batches",
    [
        pytest.param([(5, 4, [ACCEPT])], id="no records"),
        pytest.param([(0, 5, [ACCEPT]), (4, 9, [ACCEPT])], id="overlap"),
        pytest.param([(0, 2, [ACCEPT, ACCEPT])], id="too few types"),
        pytest.param([(0, 0, [])], id="no types"),
        pytest.param([(0, 1, [ACCEPT, -1])], id="negative type"),
        pytest.param([(0, 1, [ACCEPT, RENEW + 1])], id="unknown type"),
    ],
)
def test_malformed_batch_is_rejected(batches) -> None:
    assert error_of(*batches) is ErrorCode.INVALID_REQUEST


@pytest.mark.parametrize("request_fields", [{"version": 1}, {"may_renew": False}])
def test_renewal_needs_a_request_that_allows_it(request_fields) -> None:
    assert error_of((0, 0, [RENEW]), **request_fields) is ErrorCode.INVALID_REQUEST
    assert error_of((0, 0, [REJECT]), **request_fields) is ErrorCode.NONE


async def test_partitions_of_one_request_succeed_or_fail_independently() -> None:
    async def persist(acknowledgements):
        persisted.extend(each.first for each in acknowledgements)
        return ErrorCode.NONE

    def find(group_id, topic_id, index):
        share_partition = SimpleNamespace(acknowledge=lambda _, sent: asyncio.create_task(persist(sent)))
        return ErrorCode.NOT_LEADER_OR_FOLLOWER if topic_id == b"moved" else share_partition

    persisted = []
    valid = [Batch(first_offset=offset, last_offset=offset, acknowledge_types=[ACCEPT]) for offset in (3, 5)]
    sent = {b"empty": [], b"unordered": valid[::-1], b"secret": valid, b"moved": valid, b"a": valid, b"b": valid[:1]}
    steps = acknowledge(
        SimpleNamespace(find=find),
        MemberKey("g", "ada"),
        [((topic_id, 0), batches) for topic_id, batches in sent.items()],
        version=2,
        may_renew=True,
        may_read=lambda topic_id: topic_id != b"secret",
    )
    results = run_to_completion(steps)
    assert is_pending(results)
    assert await await_results(results) == {
        (b"unordered", 0): ErrorCode.INVALID_REQUEST,
        (b"secret", 0): ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        (b"moved", 0): ErrorCode.NOT_LEADER_OR_FOLLOWER,
        (b"a", 0): ErrorCode.NONE,
        (b"b", 0): ErrorCode.NONE,
    }
    assert persisted == [3, 5, 3]
