"""The compatibility rules for Protobuf. Messages are matched by name and fields by number."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from blumfeld.schemas.protobuf.compiler import Compiled
from blumfeld.schemas.protobuf.descriptors import TYPE_NAMES, Field, Proto, oneof_name, walk_messages
from blumfeld.schemas.schema import Budget

_ENCODINGS: Final = {
    **dict.fromkeys(("int32", "int64", "uint32", "uint64", "bool", "enum"), "varint"),
    **dict.fromkeys(("sint32", "sint64"), "zigzag"),
    "sfixed32": "fixed32",
    "sfixed64": "fixed64",
    "string": "bytes",
}
"""The wire encoding of the Protobuf types that are interchangeable. Other types match only themselves."""


def compare(reader: Compiled, writer: Compiled) -> Iterator[str]:
    """Yield the reasons why `reader` cannot read data written with `writer`."""
    packages = reader.descriptor.package, writer.descriptor.package
    if packages[0] != packages[1]:
        yield f"The package is '{packages[0]}' in the reader's schema, but '{packages[1]}' in the writer's."
        return
    declared = dict(walk_messages(reader.descriptor))
    pending: deque[tuple[str, str]] = deque()
    for name, message in walk_messages(writer.descriptor):
        if message.options.map_entry:
            continue
        if name in declared:
            pending.append((name, name))
        else:
            yield f"Message {name} of the writer's schema is missing from the reader's schema."
    seen, budget = set(pending), Budget()
    while pending:
        name, written_name = pending.popleft()
        read, written = reader.messages[name], writer.messages[written_name]
        budget.spend(len(read.field) + len(written.field))
        yield from _compare_required(name, read, written)
        yield from _compare_oneofs(name, read, written)
        written_fields = {field.number: field for field in written.field}
        for field in read.field:
            if (old := written_fields.get(field.number)) is None:
                continue
            if not _types_match(field, old, reader, writer):
                types = f"{_type(field)} in the reader's schema, but {_type(old)} in the writer's"
                yield f"{_label(name, field)} has the type {types}."
            elif _encoding(field) in ("message", "group"):  # this also reaches imported messages and map entries
                if (pair := (field.type_name[1:], old.type_name[1:])) not in seen:
                    seen.add(pair)
                    pending.append(pair)
            elif _encoding(field) != "bytes" and _changes_repetition(field, old, writer):
                side = "reader" if field.label == Field.LABEL_REPEATED else "writer"
                yield (
                    f"{_label(name, field)} is declared repeated only in the {side}'s schema. This label change is "
                    "incompatible for a numeric field."
                )


def _encoding(field: Proto) -> str:
    return _ENCODINGS.get(TYPE_NAMES[field.type], TYPE_NAMES[field.type])


def _type(field: Proto) -> str:
    return str(field.type_name[1:] or TYPE_NAMES[field.type])


def _label(message_name: str, field: Proto) -> str:
    return f"Field '{field.name}' (number {field.number}) of {message_name}"


def _types_match(field: Proto, old: Proto, reader: Compiled, writer: Compiled) -> bool:
    if _encoding(field) != _encoding(old):
        return False
    if _encoding(field) not in ("message", "group") or field.type_name == old.type_name:
        return True
    if reader.messages[_type(field)].options.map_entry and writer.messages[_type(old)].options.map_entry:
        return True  # renaming a map field renames its entry
    name = _imported_name(field, reader)
    return name is not None and name == _imported_name(old, writer)


def _imported_name(field: Proto, compiled: Compiled) -> str | None:
    """Return the name of a field's message type without its package, or None if the type is not imported."""
    file = compiled.file.pool.FindMessageTypeByName(_type(field)).file
    return None if file.name == compiled.file.name else _type(field).removeprefix(f"{file.package}.")


def _changes_repetition(field: Proto, old: Proto, writer: Compiled) -> bool:
    """Return whether a Protobuf field changes incompatibly between singular and repeated.

    This is the case if a repeated field becomes singular, or a field with an explicit `optional` or `required` label
    becomes repeated.
    """
    if field.label != Field.LABEL_REPEATED:
        return bool(old.label == Field.LABEL_REPEATED)
    has_label = old.proto3_optional or (writer.descriptor.syntax != "proto3" and not old.HasField("oneof_index"))
    return bool(has_label and old.label != Field.LABEL_REPEATED)


def _compare_required(name: str, read: Proto, written: Proto) -> Iterator[str]:
    for side, message, other in (("reader", read, written), ("writer", written, read)):
        also_required = {field.number for field in other.field if field.label == Field.LABEL_REQUIRED}
        for field in message.field:
            if field.label == Field.LABEL_REQUIRED and field.number not in also_required:
                yield f"{_label(name, field)} is required only in the {side}'s schema."


def _compare_oneofs(name: str, read: Proto, written: Proto) -> Iterator[str]:
    read_oneofs = {field.number: oneof_name(read, field) for field in read.field}
    written_oneofs = {field.number: oneof_name(written, field) for field in written.field}
    shared = (set(read_oneofs.values()) & set(written_oneofs.values())) - {None}
    for field in written.field:
        oneof = written_oneofs[field.number]
        if oneof in shared and read_oneofs.get(field.number) != oneof:
            yield f"{_label(name, field)} is missing from the oneof '{oneof}' in the reader's schema."
    first_members: dict[str, Proto] = {}
    for field in read.field:
        oneof = read_oneofs[field.number]
        if oneof is None or field.number not in written_oneofs:
            continue
        first_members.setdefault(oneof, field)
        previous, first = written_oneofs[field.number], first_members[oneof]
        if oneof in shared:
            if previous != oneof:
                yield (
                    f"{_label(name, field)} is in the existing oneof '{oneof}' in the reader's schema, but outside "
                    "that oneof in the writer's."
                )
        elif first.number != field.number and (previous is None or previous != written_oneofs[first.number]):
            yield (
                f"{_label(name, field)} shares the oneof '{oneof}' with '{first.name}' in the reader's schema, but "
                "the writer's schema allows both fields to be set at once."
            )
