"""The schemas in a seed's copy of the `_schemas` topic, and the records that refer to schemas. There is no I/O here."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from blumfeld.schemas.wire_format import HEADER_NAMES, PARTS, read_frame

if TYPE_CHECKING:
    from blumfeld.client.producing import Message
    from blumfeld.registry.model import Version

CopiedSchemas: TypeAlias = Mapping[int | str, "Version"]
"""Schemas by their ID, and also by their GUID."""

_INT64_BYTES: Final = 8


class SchemaUse(NamedTuple):
    """A key or value in Confluent's wire format. `position` is the index of its record."""

    position: int
    schema_id: int | str
    may_be_integer: bool
    """Whether the data could be a 64-bit integer instead, most of which also start with a zero byte."""


def schema_uses(records: Iterable[Message], parts: Iterable[str] = PARTS) -> Iterator[SchemaUse]:
    """Yield the keys and values that have a schema ID as their prefix or in a header."""
    for position, record in enumerate(records):
        for part in parts:
            data = getattr(record, part)
            if frame := read_frame(data, part, record.headers):
                may_be_integer = len(data) == _INT64_BYTES and HEADER_NAMES[part] not in dict(record.headers)
                yield SchemaUse(position, frame.schema_id, may_be_integer)


def is_mode_record(record: Message) -> bool:
    """Return whether a record of `_schemas` sets or removes a mode, such as READONLY."""
    from blumfeld.registry.records import MODE, Key

    try:
        return Key.decode(record.key or b"").keytype == MODE
    except ValueError:
        return False


def replay_schemas(records: Iterable[Message]) -> CopiedSchemas:
    """Return the schemas that a registry would serve with these records in its topic."""
    from blumfeld.registry.records import Record
    from blumfeld.registry.state import State
    from blumfeld.registry.subjects import DEFAULT_CONTEXT

    state = State()
    for record in records:
        with suppress(ValueError):  # a registry also skips a malformed record
            state.apply(Record(record.key or b"", record.value))
    found: dict[int | str, Version] = {}
    for versions in state.subjects.values():
        for version in versions.values():
            found[version.guid] = version
            found[version.id] = state.by_id.first((DEFAULT_CONTEXT, version.id)) or version
    return found
