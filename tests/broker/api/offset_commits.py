"""Commits offsets for tests of the offset and group APIs."""

from __future__ import annotations

from typing import Any

from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest

Topic = OffsetCommitRequest.Topic


def commit(*topics: tuple[Any, list[int]], **fields: Any) -> OffsetCommitRequest:
    """Build a request from (topic name or ID, partitions) pairs that commits offset 10 + partition index."""
    made = []
    for topic, partitions in topics:
        named = {"name": topic} if isinstance(topic, str) else {"topic_id": topic}
        offsets = [
            Topic.Partition(partition_index=p, committed_offset=10 + p, committed_metadata="m") for p in partitions
        ]
        made.append(Topic(**named, partitions=offsets))
    return OffsetCommitRequest(**{"group_id": "g", "member_id": "", "topics": made, **fields})
