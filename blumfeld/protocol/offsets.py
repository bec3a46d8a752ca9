"""Compute consumer lag, and build the ListOffsets request that fetches the end offsets on which lag depends.

The command line, the console, the metrics and the test kit all compute lag here, so that they show the same values.
"""

from __future__ import annotations

from collections.abc import Iterable

from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest

_CONSUMER_REPLICA_ID = -1


def consumer_lag(position: int, end_offset: int | None, completed: int = 0) -> int | None:
    """Return the number of offsets that a group has not consumed in a partition.

    The lag is None if the group has no position or the end offset is unknown. It is 0 if the position is beyond the
    end offset, as it can be after a truncation or when the end offset was read first.

    Args:
        position: The committed offset, or the start offset of a share partition. Negative if there is none.
        end_offset: The partition's high watermark.
        completed: The number of records after `position` whose delivery to a share group is complete.
    """
    if position < 0 or end_offset is None:
        return None
    return max(end_offset - position - completed, 0)


def list_offsets_request(
    partitions: Iterable[tuple[str, Iterable[int]]], timestamp: int, *, read_committed: bool = False
) -> ListOffsetsRequest:
    """Build a consumer's ListOffsets request for one timestamp, from topic names and their partition indexes."""
    topic, partition = ListOffsetsRequest.Topic, ListOffsetsRequest.Topic.Partition
    return ListOffsetsRequest(
        replica_id=_CONSUMER_REPLICA_ID,
        isolation_level=int(read_committed),
        topics=[
            topic(name=name, partitions=[partition(partition_index=index, timestamp=timestamp) for index in indexes])
            for name, indexes in partitions
        ],
    )
