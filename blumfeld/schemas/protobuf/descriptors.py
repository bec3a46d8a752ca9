"""Constants and helpers for the messages of descriptor.proto."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, TypeAlias

from google.protobuf.descriptor_pb2 import FieldDescriptorProto

from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.limits import MAX_MESSAGE_DEPTH, MAX_NAME_CHARS

Proto: TypeAlias = Any
"""A message of descriptor.proto, such as a `FileDescriptorProto`. The protobuf library has no type annotations."""

Field: Final = FieldDescriptorProto
TYPE_NAMES: Final[dict[int, str]] = {number: name.removeprefix("TYPE_").lower() for name, number in Field.Type.items()}
SCALARS: Final = {name: number for number, name in TYPE_NAMES.items() if name not in ("group", "message", "enum")}
LABELS: Final = {"optional": Field.LABEL_OPTIONAL, "required": Field.LABEL_REQUIRED, "repeated": Field.LABEL_REPEATED}
MAX_FIELD_NUMBER: Final = (1 << 29) - 1
MAX_ENUM_NUMBER: Final = (1 << 31) - 1


def join(scope: str, name: str) -> str:
    """Join a Protobuf scope and a name with a dot. Raises `InvalidSchemaError` if the result is too long."""
    full_name = f"{scope}.{name}" if scope else name
    if len(full_name) > MAX_NAME_CHARS:
        raise InvalidSchemaError(f"The name {full_name[:50]}... exceeds the limit of {MAX_NAME_CHARS} characters.")
    return full_name


def walk_messages(file: Proto) -> Iterator[tuple[str, Proto]]:
    """Yield the full name and the descriptor of every message of a file, including nested messages."""

    def walk(scope: str, messages: Proto, depth: int) -> Iterator[tuple[str, Proto]]:
        for message in messages:
            if depth > MAX_MESSAGE_DEPTH:
                raise InvalidSchemaError(f"Messages exceed the limit of {MAX_MESSAGE_DEPTH} levels of nesting.")
            full_name = join(scope, message.name)
            yield full_name, message
            yield from walk(full_name, message.nested_type, depth + 1)

    return walk(file.package, file.message_type, 1)


def json_name(field_name: str) -> str:
    """Return the default JSON name of a field."""
    first, *rest = field_name.split("_")
    return first + "".join(part[:1].upper() + part[1:] for part in rest)


def map_entry_name(field_name: str) -> str:
    """Return the name of the message that a map field implicitly defines."""
    return json_name(f"_{field_name}") + "Entry"


def oneof_name(message: Proto, field: Proto) -> str | None:
    """Return the name of a field's oneof. The synthetic oneof of a proto3 `optional` field does not count."""
    if field.HasField("oneof_index") and not field.proto3_optional:
        return str(message.oneof_decl[field.oneof_index].name)
    return None


def has_label(field: Any, label: str) -> bool:
    """Return whether a `FieldDescriptor` is `repeated` or `required`. Protobuf 6 replaced `label` with properties."""
    found = getattr(field, f"is_{label}", None)
    return bool(field.label == LABELS[label] if found is None else found)


def default_of(field: Any) -> Any:
    """Return the Python value of an unset field. It is None if the field has presence and declares no default."""
    if has_label(field, "repeated"):
        return [] if map_value(field) is None else {}
    if field.has_presence and not field.has_default_value:
        return None
    return field.enum_type.values_by_number[field.default_value].name if field.enum_type else field.default_value


def map_value(field: Any) -> Any:
    """Return the `FieldDescriptor` of a map's values, or None if `field` is not a map."""
    message = field.message_type
    return message.fields_by_name["value"] if message is not None and message.GetOptions().map_entry else None
