"""OffsetForLeaderEpoch (key 23), versions 2–4: find the end offset of a leader epoch (KIP-101, KIP-320)."""

from __future__ import annotations

from collections.abc import Generator
from typing import TYPE_CHECKING, Final

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply

_NO_EPOCH: Final = -1
_PartitionResponse = OffsetForLeaderEpochResponse.Topic.Partition


def offset_for_leader_epoch(
    broker: Broker, context: Context, request: OffsetForLeaderEpochRequest
) -> Reply[OffsetForLeaderEpochResponse]:
    """Return the end offset of the requested leader epoch for each partition.

    A partition gets an error if this broker is not its leader or the client's current leader epoch does not match.
    A damaged follower sends this request before it sets its log aside, so a follower also gets an error if a segment
    file is missing.
    """
    return broker.time_slicer.result_of(_look_up(broker, request))


def _look_up(
    broker: Broker, request: OffsetForLeaderEpochRequest
) -> Generator[None, None, OffsetForLeaderEpochResponse]:
    topics = []
    for topic in request.topics:
        local_partitions = broker.replicas.partitions_of(topic.topic)
        results = []
        for data in topic.partitions:
            partition = local_partitions.get(data.partition)
            if partition is None:
                error = broker.replicas.missing_partition_error(topic.topic, data.partition)
            elif data.current_leader_epoch < _NO_EPOCH:
                error = ErrorCode.FENCED_LEADER_EPOCH
            else:
                error = partition.check_epoch(data.current_leader_epoch, must_lead=True)
                is_checked = error is ErrorCode.NONE and request.replica_id >= 0
                if is_checked and not broker.replicas.logs.damaged.has_all_segments(partition.log):
                    error = ErrorCode.KAFKA_STORAGE_ERROR
            result = _PartitionResponse(partition=data.partition, error_code=error)
            if partition is not None and error is ErrorCode.NONE:
                result.leader_epoch, result.end_offset = partition.log.end_offset_for_epoch(data.leader_epoch)
            results.append(result)
            yield
        topics.append(OffsetForLeaderEpochResponse.Topic(topic=topic.topic, partitions=results))
    return OffsetForLeaderEpochResponse(topics=topics)
