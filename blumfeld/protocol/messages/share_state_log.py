"""The record types of `__share_group_state`, which stores the delivery state of share partitions (KIP-932).

`coordinator_log.py` encodes and decodes the records.
"""

from __future__ import annotations

from blumfeld.protocol.declare import Record, Struct, field
from blumfeld.protocol.messages.coordinator_log import RecordTypes
from blumfeld.protocol.primitives import Array, Int8, Int16, Int32, Int64, String, Uuid


class ShareSnapshotKey(Record, key=0, versions="0"):
    """The key of a share partition's state snapshot (type 0)."""

    group_id: String
    topic_id: Uuid
    partition: Int32


class ShareSnapshotValue(Record, key=0, versions="0", flexible="0+"):
    """The complete state of a share partition, including its in-flight records."""

    snapshot_epoch: Int32
    state_epoch: Int32
    leader_epoch: Int32
    start_offset: Int64
    delivery_complete_count: Int32 = field(tag=0, default=-1)
    create_timestamp: Int64
    write_timestamp: Int64
    state_batches: Array[StateBatch]

    class StateBatch(Struct):
        first_offset: Int64
        last_offset: Int64
        delivery_state: Int8  # 0 available, 2 acknowledged, 4 archived
        delivery_count: Int16


class ShareUpdateKey(Record, key=1, versions="0"):
    """The key of an incremental update to a share partition's state (type 1)."""

    group_id: String
    topic_id: Uuid
    partition: Int32


class ShareUpdateValue(Record, key=1, versions="0", flexible="0+"):
    """The changes to a share partition's state since the snapshot with the given epoch."""

    snapshot_epoch: Int32
    leader_epoch: Int32
    start_offset: Int64
    delivery_complete_count: Int32 = field(tag=0, default=-1)
    state_batches: Array[StateBatch]

    class StateBatch(Struct):
        first_offset: Int64
        last_offset: Int64
        delivery_state: Int8  # 0 available, 2 acknowledged, 4 archived
        delivery_count: Int16


RECORD_TYPES = RecordTypes({0: (ShareSnapshotKey, ShareSnapshotValue), 1: (ShareUpdateKey, ShareUpdateValue)})
"""The record types of `__share_group_state`, for decoding keys and values."""
