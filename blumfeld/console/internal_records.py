"""Decode the records of Kafka's internal topics: offsets, group metadata, transaction state and share state.

Unknown record types, such as those written by a newer broker, are shown as raw bytes. This module does no I/O.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.console.contents import DecodeResult, to_json_value
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.internal_topics import INTERNAL_TOPICS, OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.protocol.schema import Struct

if TYPE_CHECKING:
    from blumfeld.protocol.messages.coordinator_log import RecordTypes


def decode_internal(topic: str, key: bytes | None, value: bytes | None) -> tuple[DecodeResult, DecodeResult] | None:
    """Decode the key and value of an internal record, or return None if the topic or record type is unknown."""
    if topic not in INTERNAL_TOPICS or key is None:
        return None
    types = _types(topic)
    try:
        name = types.decode_key(key)
        if name is None:
            return None
        kind = type(name).__name__.removesuffix("Key")
        fields = None if value is None else _fields(types.decode_value(name, value))
    except ProtocolError as error:
        problem = DecodeResult("", problem=f"Failed to decode the record: {error}")
        return problem, problem
    return DecodeResult(kind, to_json_value(_fields(name))), DecodeResult(kind, to_json_value(fields))


def _types(topic: str) -> RecordTypes:
    if topic == OFFSETS_TOPIC:
        from blumfeld.protocol.messages.offsets_log import RECORD_TYPES
    elif topic == TRANSACTIONS_TOPIC:
        from blumfeld.protocol.messages.transactions_log import RECORD_TYPES
    else:
        from blumfeld.protocol.messages.share_state_log import RECORD_TYPES
    return RECORD_TYPES


def _fields(value: Any) -> Any:
    """Convert a protocol message to nested dictionaries and lists."""
    if isinstance(value, list):
        return [_fields(item) for item in value]
    if not isinstance(value, Struct):
        return value
    found: dict[str, Any] = {}
    for field in type(value).fields:
        field_value = getattr(value, field.name)
        found[field.name] = (
            uuid_to_text(field_value) if field.type == "Uuid" and not field.is_array else _fields(field_value)
        )
    if "subscription" in found and "assignment" in found:  # a classic group member's embedded consumer protocol
        from blumfeld.protocol.messages import consumer_protocol as consumer_protocol
        from blumfeld.protocol.messages.coordinator_log import decode_versioned

        for name, kind in (
            ("subscription", consumer_protocol.ConsumerProtocolSubscription),
            ("assignment", consumer_protocol.ConsumerProtocolAssignment),
        ):
            try:
                found[name] = _fields(decode_versioned(kind, found[name]))
            except ProtocolError:
                continue  # the group does not use the consumer protocol
    return found
