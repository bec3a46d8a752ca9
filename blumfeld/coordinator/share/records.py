"""Build and decode `__share_group_state` records in the format of Apache Kafka 4.4.

A snapshot holds the full state of a share partition, and an update holds a later change. Tombstones use the snapshot
key; updates have no tombstones.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.coordinator.runtime.decision import LogRecord, decode_record
from blumfeld.coordinator.share.batches import StateBatch
from blumfeld.protocol.messages.coordinator_log import encode_key, encode_value
from blumfeld.protocol.messages.share_state_log import (
    RECORD_TYPES,
    ShareSnapshotKey,
    ShareSnapshotValue,
    ShareUpdateKey,
    ShareUpdateValue,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.coordinator.share.state import ShareKey, ShareState
    from blumfeld.protocol.messages.write_share_group_state import WriteShareGroupStateRequest

    _Written: TypeAlias = WriteShareGroupStateRequest.Topic.Partition

VERSION: Final = 0


def decode(key: bytes, value: bytes | None) -> LogRecord | None:
    """Decode a record, or return None if its type is unknown. Raise ProtocolError if it is malformed."""
    return decode_record(RECORD_TYPES, key, value)


def snapshot(key: ShareKey, state: ShareState) -> LogRecord:
    """Return the snapshot record of a share partition."""
    record_key = ShareSnapshotKey(group_id=key.group_id, topic_id=key.topic_id, partition=key.partition)
    value = ShareSnapshotValue(
        snapshot_epoch=state.snapshot_epoch,
        state_epoch=state.state_epoch,
        leader_epoch=state.leader_epoch,
        start_offset=state.start_offset,
        delivery_complete_count=state.complete_count,
        create_timestamp=state.created_ms,
        write_timestamp=state.written_ms,
        state_batches=[
            ShareSnapshotValue.StateBatch(
                first_offset=b.first, last_offset=b.last, delivery_state=b.state, delivery_count=b.deliveries
            )
            for b in state.batches
        ],
    )
    return LogRecord(record_key, value, encode_key(record_key), encode_value(value, VERSION))


def update(
    key: ShareKey,
    *,
    snapshot_epoch: int,
    leader_epoch: int,
    start_offset: int,
    complete_count: int,
    batches: Sequence[StateBatch],
) -> LogRecord:
    """Return a record that updates a share partition's state. `snapshot_epoch` identifies the preceding snapshot."""
    record_key = ShareUpdateKey(group_id=key.group_id, topic_id=key.topic_id, partition=key.partition)
    value = ShareUpdateValue(
        snapshot_epoch=snapshot_epoch,
        leader_epoch=leader_epoch,
        start_offset=start_offset,
        delivery_complete_count=complete_count,
        state_batches=[
            ShareUpdateValue.StateBatch(
                first_offset=b.first, last_offset=b.last, delivery_state=b.state, delivery_count=b.deliveries
            )
            for b in batches
        ],
    )
    return LogRecord(record_key, value, encode_key(record_key), encode_value(value, VERSION))


def tombstone(key: ShareKey) -> LogRecord:
    """Return the tombstone that deletes the state of a share partition."""
    record_key = ShareSnapshotKey(group_id=key.group_id, topic_id=key.topic_id, partition=key.partition)
    return LogRecord(record_key, None, encode_key(record_key), None)


def batches_of(value: ShareSnapshotValue | ShareUpdateValue | _Written) -> list[StateBatch]:
    """Return the state batches of a record or of a WriteShareGroupState request."""
    return [StateBatch(b.first_offset, b.last_offset, b.delivery_state, b.delivery_count) for b in value.state_batches]
