"""Record builders for metadata image tests."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from blumfeld.protocol.messages.metadata_log import PartitionRecord


def partition_record(topic_id: bytes, partition_id: int, replicas: Sequence[int], **changes: Any) -> PartitionRecord:
    """Build the record of a new partition with all replicas in the ISR and the first one as leader."""
    fields: dict[str, Any] = {
        "partition_id": partition_id,
        "topic_id": topic_id,
        "replicas": list(replicas),
        "isr": list(replicas),
        "removing_replicas": [],
        "adding_replicas": [],
        "leader": replicas[0],
        "leader_epoch": 0,
        "partition_epoch": 0,
        "directories": [bytes(16)] * len(replicas),
        **changes,
    }
    return PartitionRecord(**fields)
