"""Build and decode `__consumer_offsets` records in the format of Apache Kafka 4.4.

Groups are written as version 3. Apache Kafka 4.x uses the same version, so a partition can move between Kafka and
Blumfeld brokers. `offset_records` builds the records of committed offsets.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.coordinator.runtime.decision import LogRecord, decode_record
from blumfeld.protocol.messages.coordinator_log import encode_key, encode_value
from blumfeld.protocol.messages.offsets_log import (
    RECORD_TYPES,
    GroupMetadataKey,
    GroupMetadataValue,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.coordinator.group.classic import ClassicGroup
    from blumfeld.coordinator.group.member import Member
    from blumfeld.protocol.schema import Record

GROUP_VERSION: Final = 3
_COUNT: Final = Struct(">i")
_TIMEOUTS_AND_COUNT: Final = Struct(">iii")


def decode(key: bytes, value: bytes | None) -> LogRecord | None:
    """Decode a record, or return None if its type is unknown. Raise ProtocolError if it is malformed."""
    return decode_record(RECORD_TYPES, key, value)


def new_group(group_id: str, now_ms: int) -> LogRecord:
    """Return the group metadata record of a new, empty classic group."""
    value = GroupMetadataValue(
        protocol_type="", generation=0, protocol=None, leader=None, current_state_timestamp=now_ms, members=[]
    )
    return record(GroupMetadataKey(group=group_id), value, GROUP_VERSION)


def emptied_group(group: ClassicGroup, now_ms: int) -> LogRecord:
    """Return the group metadata record that starts a new generation after the last member has left."""
    value = GroupMetadataValue(
        protocol_type=group.protocol_type or "",
        generation=group.generation + 1,
        protocol=None,
        leader=None,
        current_state_timestamp=now_ms,
        members=[],
    )
    return record(GroupMetadataKey(group=group.group_id), value, GROUP_VERSION)


class EncodedMember(NamedTuple):
    """A member's encoded entry in the group metadata record, without its assignment."""

    protocol: str | None
    fields: GroupMetadataValue.Member
    encoded: bytes


def stored(member: Member, protocol: str | None) -> EncodedMember:
    """Return a member's encoded entry for the group metadata record, and cache the entry on the member.

    The cache lets members be encoded one at a time, before the record is built. Encoding 1,000 members at once would
    block the event loop for 4 ms.
    """
    cached = member.stored
    if cached is None or cached.protocol != protocol:
        fields = GroupMetadataValue.Member(
            member_id=member.member_id,
            group_instance_id=member.instance_id,
            client_id=member.client_id,
            client_host=member.client_host,
            rebalance_timeout=member.rebalance_timeout_ms,
            session_timeout=member.session_timeout_ms,
            subscription=member.metadata(protocol) or b"",
            assignment=b"",
        )
        cached = member.stored = EncodedMember(protocol, fields, _encoded(fields))
    return cached


def _encoded(member: GroupMetadataValue.Member) -> bytes:
    """Encode a member's entry in the group metadata record, except for the assignment, which comes last.

    This is much faster than the generic encoder.
    """
    instance_id, subscription = member.group_instance_id, member.subscription
    return b"".join(
        (
            _text(member.member_id),
            b"\xff\xff" if instance_id is None else _text(instance_id),
            _text(member.client_id),
            _text(member.client_host),
            _TIMEOUTS_AND_COUNT.pack(member.rebalance_timeout, member.session_timeout, len(subscription)),
            subscription,
        )
    )


def _text(text: str) -> bytes:
    encoded = text.encode()
    return len(encoded).to_bytes(2, "big") + encoded


def stable_group(
    group: ClassicGroup, members: Iterable[tuple[Member, bytes]], *, leader: str | None, timestamp_ms: int
) -> LogRecord:
    """Return the group metadata record of a generation, with each member's assignment."""
    value = GroupMetadataValue(
        protocol_type=group.protocol_type or "",
        generation=group.generation,
        protocol=group.protocol_name,
        leader=leader,
        current_state_timestamp=timestamp_ms,
        members=[],
    )
    parts = [encode_value(value, GROUP_VERSION)[: -_COUNT.size], b""]  # The members are the last field.
    for member, assignment in members:
        _, fields, encoded = stored(member, group.protocol_name)
        fields.assignment = assignment
        value.members.append(fields)
        parts += encoded, _COUNT.pack(len(assignment)), assignment
    parts[1] = _COUNT.pack(len(value.members))
    key = GroupMetadataKey(group=group.group_id)
    return LogRecord(key, value, encode_key(key), b"".join(parts))


def group_tombstone(group_id: str) -> LogRecord:
    """Return the tombstone that deletes a classic group."""
    return tombstone(GroupMetadataKey(group=group_id))


def record(key: Record, value: Record, version: int) -> LogRecord:
    """Encode a key and value as a log record."""
    return LogRecord(key, value, encode_key(key), encode_value(value, version))


def tombstone(key: Record) -> LogRecord:
    """Return a tombstone for a key."""
    return LogRecord(key, None, encode_key(key), None)
