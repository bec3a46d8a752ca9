"""Compute consumer lag, and build the ListOffsets request that fetches the end offsets on which lag depends.

The command line, the console, the metrics and the test kit all compute lag here, so that they show the same values.
"""

from __future__ import annotations

from collections.abc import Iterable

from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest

_CONSUMER_REPLICA_ID = -1


def consumer_lag(position: int, end_offset: int | None, completed: int = 0) -> int | None:
    """Return the number of offsets that a group has not consumed in a partition.

    The lag is None if the group has no position or the end offset is unknown. The lag is 0 if the position is beyond
    the end offset. That can happen after a log truncation, or if the end offset was read before the position.

    Args:
        position: The committed offset, or the start offset of a share partition. Negative if there is none.
        end_offset: The partition's high watermark.
        completed: For a share group, the number of records that lie after `position` and have completed delivery.
    """
    if position < 0 or end_offset is None:
        return None
    return max(end_offset - position - completed, 0)


def list_offsets_request(
    partitions: Iterable[tuple[str, Iterable[int]]], timestamp: int, *, read_committed: bool = False
) -> ListOffsetsRequest:
    """Build a consumer's ListOffsets request that looks up `timestamp` in each given partition.

    `partitions` holds (topic name, partition indexes) pairs.
    """
    topic, partition = ListOffsetsRequest.Topic, ListOffsetsRequest.Topic.Partition
    return ListOffsetsRequest(
        replica_id=_CONSUMER_REPLICA_ID,
        isolation_level=int(read_committed),
        topics=[
            topic(name=name, partitions=[partition(partition_index=index, timestamp=timestamp) for index in indexes])
            for name, indexes in partitions
        ],
    )
