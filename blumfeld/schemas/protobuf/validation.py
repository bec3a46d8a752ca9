"""The rules of the Protobuf language that the library's descriptor pool does not enforce."""

from __future__ import annotations

from bisect import bisect_right
from itertools import pairwise
from typing import Final

from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.protobuf.descriptors import SCALARS, Field, Proto, join, map_entry_name, walk_messages

_MAP_KEY_TYPES: Final = {number for name, number in SCALARS.items() if name not in ("float", "double", "bytes")}
_INTERNAL_NUMBERS: Final = range(19_000, 20_000)


def validate(file: Proto) -> None:
    """Raise `InvalidSchemaError` if a Protobuf file has invalid field numbers, ranges or map entries.

    The file's type names must already be resolved.
    """
    messages = dict(walk_messages(file))
    for full_name, message in messages.items():
        ranges = [(item.start, item.end - 1) for item in (*message.reserved_range, *message.extension_range)]
        _check_members(full_name, message.field, ranges, set(message.reserved_name), unique=True)
        if file.syntax == "proto3" and message.extension_range:
            raise InvalidSchemaError(f"The message {full_name} has an extension range, which proto3 does not allow.")
        if message.options.map_entry:
            _check_map_entry(full_name, message)
        for field in message.field:
            if field.number in _INTERNAL_NUMBERS:
                raise InvalidSchemaError(
                    f"{full_name}.{field.name} has a field number that Protobuf reserves for itself. "
                    "Use a number outside the range 19000 to 19999."
                )
            entry = messages.get(field.type_name[1:])
            if entry is not None and entry.options.map_entry and not _is_map_field(full_name, field):
                raise InvalidSchemaError(
                    f"The field {full_name}.{field.name} has the map entry message {entry.name} as its type. Declare "
                    "the field as map<key, value> instead."
                )
    for scope, owner in [(file.package, file), *messages.items()]:
        for enum in owner.enum_type:
            ranges = [(item.start, item.end) for item in enum.reserved_range]
            names = set(enum.reserved_name)
            _check_members(join(scope, enum.name), enum.value, ranges, names, unique=not enum.options.allow_alias)


def _check_members(
    owner: str, members: Proto, ranges: list[tuple[int, int]], reserved_names: set[str], *, unique: bool
) -> None:
    """Check the names and numbers of a message's fields or an enum's values.

    `ranges` holds the (first, last) number of each reserved range and extension range.
    """
    ranges.sort()
    if any(earlier[1] >= later[0] for earlier, later in pairwise(ranges)):
        raise InvalidSchemaError(f"The reserved or extension ranges of {owner} overlap.")
    names: dict[int, str] = {}
    for member in members:
        index = bisect_right(ranges, member.number, key=lambda item: item[0])
        if member.name in reserved_names or (index and member.number <= ranges[index - 1][1]):
            raise InvalidSchemaError(f"{join(owner, member.name)} = {member.number} uses a reserved name or number.")
        if unique and member.number in names:
            raise InvalidSchemaError(
                f"{join(owner, member.name)} has the number {member.number}, which {names[member.number]} already has."
            )
        names[member.number] = member.name


def _check_map_entry(full_name: str, entry: Proto) -> None:
    fields = [(field.name, field.number, field.label) for field in entry.field]
    expected = [("key", 1, Field.LABEL_OPTIONAL), ("value", 2, Field.LABEL_OPTIONAL)]
    if fields != expected or entry.nested_type or entry.enum_type or entry.extension:
        raise InvalidSchemaError(f"The map entry {full_name} must contain only the fields key = 1 and value = 2.")
    if entry.field[0].type not in _MAP_KEY_TYPES:
        raise InvalidSchemaError(f"The key of the map entry {full_name} must be an integer, a bool or a string.")


def _is_map_field(message_name: str, field: Proto) -> bool:
    # Confluent's Java client changes the case of a name only if it contains an underscore.
    java_name = "".join(map(str.capitalize, field.name.split("_"))) if "_" in field.name else field.name
    expected = f".{message_name}.{map_entry_name(field.name)}", f".{message_name}.{java_name}Entry"
    return bool(field.label == Field.LABEL_REPEATED and field.type_name in expected)
