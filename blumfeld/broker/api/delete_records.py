"""DeleteRecords (key 21), versions 0–2: advance the log start offsets of partitions (KIP-107).

The leader advances its log start offset immediately. The response waits until every live follower has reported the new
start offset in a fetch.
"""

from __future__ import annotations

from collections.abc import Awaitable, Generator, Hashable
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.replica.purgatory import EXPIRED
from blumfeld.env.shielding import shield
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import INTERNAL_TOPICS
from blumfeld.protocol.messages.delete_records import DeleteRecordsRequest, DeleteRecordsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.cluster.replica.partition import Partition

_PartitionResponse = DeleteRecordsResponse.Topic.Partition
_Response = DeleteRecordsResponse

UNKNOWN: Final = -1


def delete_records(
    broker: Broker, context: Context, request: DeleteRecordsRequest
) -> DeleteRecordsResponse | Awaitable[DeleteRecordsResponse]:
    """Advance the partitions' log start offsets, and wait for the followers to do the same."""
    waiting: list[tuple[Partition, int, _PartitionResponse]] = []
    response = broker.time_slicer.result_of(_delete_all(broker, request, waiting))
    if isinstance(response, DeleteRecordsResponse):
        return _wait(broker, request.timeout_ms, response, waiting) if waiting else response
    return _wait_later(broker, request.timeout_ms, response, waiting)


def _delete_all(
    broker: Broker, request: DeleteRecordsRequest, waiting: list[tuple[Partition, int, _PartitionResponse]]
) -> Generator[None, None, DeleteRecordsResponse]:
    response = DeleteRecordsResponse(topics=[])
    for topic in request.topics:
        results = []
        for data in topic.partitions:
            result = _PartitionResponse(
                partition_index=data.partition_index, low_watermark=UNKNOWN, error_code=ErrorCode.NONE
            )
            results.append(result)
            partition = broker.replicas.find_by_name(topic.name, data.partition_index)
            if topic.name in INTERNAL_TOPICS:
                result.error_code = ErrorCode.INVALID_TOPIC_EXCEPTION
            elif partition is None:
                result.error_code = broker.replicas.missing_partition_error(topic.name, data.partition_index)
            else:
                _delete(broker, partition, data.offset, result, waiting)
            yield
        response.topics.append(DeleteRecordsResponse.Topic(name=topic.name, partitions=results))
    return response


def _delete(
    broker: Broker,
    partition: Partition,
    offset: int,
    result: _PartitionResponse,
    waiting: list[tuple[Partition, int, _PartitionResponse]],
) -> None:
    result.error_code, target_offset = partition.delete_records(offset)
    if result.error_code != ErrorCode.NONE:
        return
    broker.replicas.notify_waiters(partition)
    result.low_watermark = partition.leader_state.low_watermark
    if result.low_watermark < target_offset:
        waiting.append((partition, target_offset, result))


async def _wait_later(
    broker: Broker,
    timeout_ms: int,
    deleting: Awaitable[_Response],
    waiting: list[tuple[Partition, int, _PartitionResponse]],
) -> _Response:
    response = await shield(deleting)  # finish the deletion even if the client disconnects
    return await _wait(broker, timeout_ms, response, waiting) if waiting else response


def _wait(
    broker: Broker, timeout_ms: int, response: _Response, waiting: list[tuple[Partition, int, _PartitionResponse]]
) -> Awaitable[_Response]:
    by_key: dict[Hashable, list[tuple[Partition, int, _PartitionResponse]]] = {}
    for partition, target_offset, result in waiting:
        if _must_wait(partition, target_offset, result, is_expired=False):  # It may have changed between time slices.
            by_key.setdefault(partition.committed, []).append((partition, target_offset, result))

    def try_complete(key: Hashable) -> _Response | None:
        is_expired = key is EXPIRED
        for changed in [*by_key] if is_expired else [key]:
            remaining = [entry for entry in by_key.pop(changed, ()) if _must_wait(*entry, is_expired=is_expired)]
            if remaining:
                by_key[changed] = remaining
        return None if by_key else response

    return broker.purgatory.wait(by_key, timeout_ms if by_key else 0, try_complete)


def _must_wait(partition: Partition, target_offset: int, result: _PartitionResponse, *, is_expired: bool) -> bool:
    """Update a partition's result, and return whether a live replica has yet to reach `target_offset`."""
    result.low_watermark = partition.leader_state.low_watermark
    if not partition.is_leader:
        result.error_code, result.low_watermark = ErrorCode.NOT_LEADER_OR_FOLLOWER, UNKNOWN
    elif result.low_watermark < target_offset:
        if not is_expired:
            return True
        result.error_code = ErrorCode.REQUEST_TIMED_OUT
    return False
