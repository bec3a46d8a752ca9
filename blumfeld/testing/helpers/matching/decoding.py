"""Decode the keys and values of records, and format records for failure messages."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from blumfeld.checks.events import printable
from blumfeld.client.consumer.consumer import Consumed
from blumfeld.schemas.wire_format import HEADER_NAMES, PARTS, read_frame
from blumfeld.testing.helpers.matching.differences import show

if TYPE_CHECKING:
    from blumfeld.schemas.serde import LoadedSchema, Serde

REGISTRY_HINT = "use the kafka_registry fixture, Cluster(registry=True) or Kafka(..., registry=URL)"


@dataclass(frozen=True, slots=True)
class DecodedRecord(Consumed):
    """A record from `Kafka.consume(topic, decode=True)`. A key or value that was not decoded stays bytes.

    Attributes:
        key: The decoded key.
        value: The decoded value. An Avro record or a Protobuf message is a dict.
        raw: The record as it is stored.
        key_schema_id: The ID of the key's schema, or None.
        value_schema_id: The ID of the value's schema, or None.
    """

    key: Any
    value: Any
    raw: Consumed
    key_schema_id: int | None
    value_schema_id: int | None


class Undecodable(ValueError):
    """The error raised for a key or value that has a schema ID but cannot be decoded."""


class SchemaData(NamedTuple):
    """A key or value that was decoded with its schema. `message` names its Protobuf message type."""

    value: Any
    loaded: LoadedSchema
    message: str
    payload: bytes


def decode(serde: Serde | None, record: Consumed, part: str) -> SchemaData | None:
    """Decode a record's key or value with its schema. Return None if it has no schema ID.

    Raises `Undecodable`, or `RegistryError` if a request to the registry fails.
    """
    data = getattr(record, part)
    frame = read_frame(data, part, record.headers)
    if frame is None:
        if data is not None and dict(record.headers).get(HEADER_NAMES[part]):
            raise Undecodable(f"its header {HEADER_NAMES[part]} does not contain a valid schema ID")
        return None
    if serde is None:
        raise Undecodable(f"it has schema ID {frame.schema_id}, so it requires a schema registry: {REGISTRY_HINT}")
    from blumfeld.schemas.registry_client import RegistryError

    try:
        if (loaded := serde.load(frame.schema_id)) is None:
            raise ValueError(
                f"it has schema ID {frame.schema_id}, which the registry at {serde.client.url} does not know"
            )
        decoded = loaded.decode(frame.body)
    except RegistryError:
        raise
    except ValueError as error:
        raise Undecodable(str(error)) from None
    return SchemaData(decoded.value, loaded, decoded.message, loaded.codec.read_message_type(frame.body)[1])


def decode_json(data: bytes | None, part: str) -> Any:
    """Parse a value that is JSON, or a key that is a JSON object or array. Other data is returned unchanged."""
    with suppress(ValueError, RecursionError):
        document = json.loads(data or b"")
        if part == "value" or isinstance(document, dict | list):
            return document
    return data


def decode_record(serde: Serde | None, record: Consumed, *, is_strict: bool = False) -> DecodedRecord:
    """Decode a record's key and value with their schemas, or else as JSON.

    Data that cannot be decoded stays bytes. With `is_strict`, such a value raises ValueError instead.
    """

    found: dict[str, Any] = {}
    for part in PARTS:
        found[part], found[f"{part}_schema_id"] = decode_json(getattr(record, part), part), None
        try:
            if (data := decode(serde, record, part)) is not None:
                found[part], found[f"{part}_schema_id"] = data.value, data.loaded.schema.id or None
        except Undecodable as error:
            if is_strict and part == "value" and isinstance(found[part], bytes):
                place = f"offset {record.offset} of {record.topic}-{record.partition}"
                raise ValueError(f"cannot deserialize the value at {place}: {error}") from None
    return DecodedRecord(
        record.topic, record.partition, record.offset, record.timestamp, headers=record.headers, raw=record, **found
    )


class RecordFormatter:
    """Formats records as lines, decoding the keys and values that have a schema. It never raises an error."""

    def __init__(self, serde: Serde | None) -> None:
        self._serde = serde

    def __call__(self, record: Consumed) -> str:
        key, value = self._format(record, "key"), self._format(record, "value")
        line = f"{record.partition}:{record.offset}  key {key}  value {value}"
        headers = ", ".join(f"{printable(name)}={show(data, 100)}" for name, data in record.headers[:20])
        return f"{line}  headers {headers}" if headers else line

    def _format(self, record: Consumed, part: str) -> str:
        raw = show(getattr(record, part))
        try:
            data = None if self._serde is None else decode(self._serde, record, part)
        except Undecodable as error:
            return f"{raw} (not decoded: {error})"
        except ValueError as error:  # the registry failed, and further requests would only add delay
            self._serde = None
            return f"{raw} (not decoded: {error})"
        if data is None:
            return raw
        value, codec = data.value, cast("Any", data.loaded.codec)
        if codec.schema_type == "AVRO":
            value = codec.decode_with_branches(data.payload, "if ambiguous")
        elif codec.schema_type == "JSON":
            with suppress(ValueError):
                value = codec.decode(data.payload, as_json=True)  # with all digits
        return show(value) if part == "key" else f"{show(value)} ({data.loaded.title})"
