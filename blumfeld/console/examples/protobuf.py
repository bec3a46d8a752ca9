"""Build an example of the first message type of a Protobuf schema."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from blumfeld.console.examples.limits import TEXT, NoValue, Steps
from blumfeld.schemas.codecs.protobuf import ProtobufCodec
from blumfeld.schemas.protobuf import json_printer
from blumfeld.schemas.protobuf.descriptors import has_label, map_value


def build(codec: ProtobufCodec, now: str, *, is_minimal: bool) -> Any:
    """Return an example in its JSON form. A minimal one has only required fields. Raises ValueError."""
    steps = Steps()
    well_known = {
        json_printer.TIMESTAMP: now,
        json_printer.DURATION: "1s",
        json_printer.FIELD_MASK: "name",
        json_printer.STRUCT: {"key": TEXT},
        json_printer.LIST_VALUE: [TEXT],
        json_printer.VALUE: TEXT,
        json_printer.ANY: {},
    }

    def message(descriptor: Any, enclosing: tuple[str, ...]) -> Any:
        if descriptor.full_name in well_known:
            return well_known[descriptor.full_name]
        if json_printer.is_wrapper(descriptor):
            return _scalar(descriptor.fields[0])
        if descriptor.full_name in enclosing:
            raise NoValue
        enclosing = (*enclosing, descriptor.full_name)
        fields, filled = {}, set()
        for field in descriptor.fields:
            slot = (field.containing_oneof or field).full_name
            if has_label(field, "required"):
                fields[field.name] = value(field, enclosing)
            elif not is_minimal and slot not in filled:
                with suppress(NoValue):
                    fields[field.name] = value(field, enclosing)
                    filled.add(slot)
        return fields

    def value(field: Any, enclosing: tuple[str, ...]) -> Any:
        steps.take(len(enclosing))
        if (values := map_value(field)) is not None:
            key = _scalar(field.message_type.fields_by_name["key"])
            return {"key" if key == TEXT else str(key).lower(): value(values, enclosing)}
        item = _scalar(field) if field.message_type is None else message(field.message_type, enclosing)
        return [item] if has_label(field, "repeated") else item

    return message(codec.message_type(""), ())


def _scalar(field: Any) -> Any:
    if field.enum_type is not None:
        if field.enum_type.full_name == json_printer.NULL_VALUE:
            return None
        return field.enum_type.values[min(1, len(field.enum_type.values) - 1)].name  # the first is often "unspecified"
    examples = {
        field.TYPE_STRING: TEXT,
        field.TYPE_BYTES: "ZXhhbXBsZQ==",
        field.TYPE_BOOL: True,
        field.TYPE_FLOAT: 1.5,
        field.TYPE_DOUBLE: 1.5,
    }
    return examples.get(field.type, 1)
