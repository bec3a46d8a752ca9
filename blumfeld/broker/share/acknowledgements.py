"""Validate the acknowledgements of ShareFetch and ShareAcknowledge requests and apply them per partition.

This module checks only that the batches are well formed. The share-partition checks that the member holds the
acquisition locks of the records.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Sequence
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.broker.share.delivery_state import RENEW, Acknowledgement
from blumfeld.broker.share.share_partition import AcknowledgeResult
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.broker.share.share_partition_manager import SharePartitionManager
    from blumfeld.broker.share.share_session_cache import MemberKey, TopicPartition
    from blumfeld.protocol.messages.share_acknowledge import ShareAcknowledgeRequestAcknowledgementBatch
    from blumfeld.protocol.messages.share_fetch import ShareFetchRequestAcknowledgementBatch

RENEWAL_VERSION: Final = 2
Batch: TypeAlias = "ShareFetchRequestAcknowledgementBatch | ShareAcknowledgeRequestAcknowledgementBatch"
AcknowledgeResults: TypeAlias = "dict[TopicPartition, AcknowledgeResult]"


def acknowledge(
    manager: SharePartitionManager,
    member: MemberKey,
    batches_by_partition: Iterable[tuple[TopicPartition, Sequence[Batch]]],
    *,
    version: int,
    may_renew: bool,
    may_read: Callable[[bytes], bool] | None,
) -> Generator[None, None, AcknowledgeResults]:
    """Apply a share group member's acknowledgements, and return the results by partition.

    This generator yields between partitions, so that the caller can let other requests run. `may_read` takes a topic ID
    and returns whether the member may read that topic. If `may_read` is None, all topics are allowed.
    """
    results: AcknowledgeResults = {}
    for (topic_id, index), batches in batches_by_partition:
        if not batches:
            continue
        if not _are_valid(batches, RENEW if version >= RENEWAL_VERSION and may_renew else RENEW - 1):
            results[topic_id, index] = ErrorCode.INVALID_REQUEST
            continue
        if may_read is not None and not may_read(topic_id):
            results[topic_id, index] = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            continue
        share_partition = manager.find(member.group_id, topic_id, index)
        if isinstance(share_partition, ErrorCode):
            results[topic_id, index] = share_partition
            continue
        acknowledgements = [
            Acknowledgement(batch.first_offset, batch.last_offset, batch.acknowledge_types) for batch in batches
        ]
        results[topic_id, index] = share_partition.acknowledge(member.member_id, acknowledgements)
        yield
    return results


def _are_valid(batches: Iterable[Batch], highest_kind: int) -> bool:
    """Return whether the acknowledgement batches are in offset order and have valid acknowledge types.

    A batch must have either one type for all its records or one type per record.
    """
    end = -1
    for batch in batches:
        kinds, count = batch.acknowledge_types, batch.last_offset - batch.first_offset + 1
        if count < 1 or batch.first_offset < end or len(kinds) not in (1, count):
            return False
        if min(kinds) < 0 or max(kinds) > highest_kind:
            return False
        end = batch.last_offset
    return True


def is_pending(results: AcknowledgeResults) -> bool:
    """Return whether any acknowledgement is still being persisted."""
    return any(not isinstance(result, ErrorCode) for result in results.values())


async def await_results(results: AcknowledgeResults) -> dict[TopicPartition, ErrorCode]:
    """Wait for all pending acknowledgement results and return their error codes."""
    errors: dict[TopicPartition, ErrorCode] = {}
    for partition, result in results.items():
        errors[partition] = result if isinstance(result, ErrorCode) else await result
    return errors
