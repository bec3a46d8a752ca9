"""Validate the acknowledgements of ShareFetch and ShareAcknowledge requests and apply them per partition.

This module checks only that the batches are well formed. The share-partition checks that the member holds the records.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Generator, Iterable, Sequence
from typing import TYPE_CHECKING, Protocol, TypeAlias

from blumfeld.broker.share.delivery_state import RENEW, Word
from blumfeld.broker.share.share_partition import Answer
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.broker.share.share_partition_manager import Sharing
    from blumfeld.broker.share.share_session_cache import MemberKey, TopicPartition

RENEWAL_VERSION = 2
Answers: TypeAlias = "dict[TopicPartition, Answer]"


class Batch(Protocol):
    """An acknowledgement batch of a ShareFetch or ShareAcknowledge request."""

    first_offset: int
    last_offset: int
    acknowledge_types: list[int]


def acknowledge(
    sharing: Sharing,
    member: MemberKey,
    said: Iterable[tuple[TopicPartition, Sequence[Batch]]],
    *,
    version: int,
    may_renew: bool,
    may_read: Callable[[bytes], bool] | None,
) -> Generator[None, None, Answers]:
    """Apply a member's acknowledgements, yielding after each partition, and return the results by partition.

    `may_read` tells whether the member may read a topic ID. None allows all topics.
    """
    answers: Answers = {}
    for (topic_id, index), batches in said:
        if not batches:
            continue
        if not _make_sense(batches, RENEW if version >= RENEWAL_VERSION and may_renew else RENEW - 1):
            answers[topic_id, index] = ErrorCode.INVALID_REQUEST
            continue
        if may_read is not None and not may_read(topic_id):
            answers[topic_id, index] = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            continue
        shared = sharing.find(member.group_id, topic_id, index)
        if isinstance(shared, ErrorCode):
            answers[topic_id, index] = shared
            continue
        words = [Word(batch.first_offset, batch.last_offset, batch.acknowledge_types) for batch in batches]
        answers[topic_id, index] = shared.acknowledge(member.member_id, words)
        yield
    return answers


def _make_sense(batches: Iterable[Batch], highest_kind: int) -> bool:
    """Return whether the batches are in offset order and have one valid type, or one per record."""
    end = -1
    for batch in batches:
        kinds, count = batch.acknowledge_types, batch.last_offset - batch.first_offset + 1
        if count < 1 or batch.first_offset < end or len(kinds) not in (1, count):
            return False
        if min(kinds) < 0 or max(kinds) > highest_kind:
            return False
        end = batch.last_offset
    return True


async def settled(answers: Answers) -> dict[TopicPartition, ErrorCode]:
    """Wait for all pending acknowledgement results and return their error codes."""
    return {
        partition: await answer if isinstance(answer, asyncio.Future) else answer
        for partition, answer in answers.items()
    }
