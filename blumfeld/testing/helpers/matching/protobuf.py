"""Adapt a pattern to a Protobuf message type.

Protobuf does not store default values. The pattern and the decoded message are therefore both completed with every
field: an unset field is None if it tracks presence and declares no default, and has its default value otherwise.
"""

from __future__ import annotations

import re
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from blumfeld.testing.helpers.matching.differences import show
from blumfeld.testing.helpers.matching.forms import WithDefaults
from blumfeld.testing.helpers.matching.patterns import (
    Check,
    Default,
    Misfit,
    OneOf,
    SomeFields,
    fitting,
    missing_field,
    unknown_field,
)
from blumfeld.testing.helpers.values import TextScalar

if TYPE_CHECKING:
    from blumfeld.schemas.codecs.protobuf import ProtobufCodec

_HAS_OWN_JSON_FORM: Final = re.compile(
    r"google\.protobuf\.(Any|Duration|FieldMask|Struct|Timestamp"
    r"|(List|Bool|Bytes|Double|Float|String|U?Int\d\d)?Value)"
)
_FREE_FORM: Final = ("google.protobuf.Struct", "google.protobuf.Value", "google.protobuf.ListValue")
_WRAPPED_LONGS: Final = ("google.protobuf.Int64Value", "google.protobuf.UInt64Value")


def complete(codec: ProtobufCodec, descriptor: Any, value: Any) -> Any:
    """Add the unset fields to a decoded message, at any depth."""
    if packed := _packed_type(codec, descriptor, value):
        fields = {name: item for name, item in value.items() if name != "@type"}
        return {"@type": value["@type"], **complete(codec, packed, codec.round_trip(packed, fields))}
    if _HAS_OWN_JSON_FORM.fullmatch(descriptor.full_name):
        return int(value) if descriptor.full_name in _WRAPPED_LONGS else value
    completed = WithDefaults(value)
    completed.stored = frozenset(value)
    for field in descriptor.fields:
        item = value.get(field.name)
        if item is None:
            completed[field.name] = _default(field)
        elif (entry := _map_value(field)) is not None:
            completed[field.name] = {key: _complete_item(codec, entry, each) for key, each in item.items()}
        elif _has_label(field, "repeated"):
            completed[field.name] = [_complete_item(codec, field, each) for each in item]
        else:
            completed[field.name] = _complete_item(codec, field, item)
    return completed


def _complete_item(codec: ProtobufCodec, field: Any, value: Any) -> Any:
    if field.message_type is not None:
        return complete(codec, field.message_type, value)
    return float(value) if field.type in (field.TYPE_FLOAT, field.TYPE_DOUBLE) else value  # NaN is decoded as text


def adapt(codec: ProtobufCodec, descriptor: Any, pattern: Any, path: str) -> Any:
    """Return a pattern in the form of a completed message. Raises `Misfit` if no such message can match."""
    if isinstance(pattern, Check) or descriptor.full_name in _FREE_FORM:
        return pattern
    if isinstance(pattern, OneOf):
        return fitting(partial(adapt, codec, descriptor, option, path) for option in pattern.options)
    if not isinstance(pattern, dict):
        raise Misfit(path, f"the schema requires the fields of {descriptor.full_name}, not {show(pattern)}")
    adapted = type(pattern)()
    if packed := _packed_type(codec, descriptor, pattern):
        descriptor, adapted["@type"] = packed, pattern["@type"]
    fields = {name: field for field in descriptor.fields for name in (field.json_name, field.name)}
    for name, item in pattern.items():
        if name in fields:
            adapted[fields[name].name] = _adapt_field(codec, fields[name], item, f"{path}.{name}")
        elif name.startswith("["):  # an extension
            adapted[name] = item
        elif name not in adapted:
            raise unknown_field(path, name, descriptor.full_name, descriptor.fields_by_name)
    for oneof in descriptor.oneofs:
        names = [field.name for field in oneof.fields if not isinstance(adapted.get(field.name), Check | None)]
        if len(names) > 1:
            raise Misfit(path, f"only one of {' and '.join(names)} can be set")
    for field in () if isinstance(pattern, SomeFields) else descriptor.fields:
        if field.name not in adapted and _has_label(field, "required"):
            raise missing_field(path, field.name, descriptor.full_name)
        adapted.setdefault(field.name, Default(_default(field)))
    return adapted


def _adapt_field(codec: ProtobufCodec, field: Any, pattern: Any, path: str) -> Any:
    if pattern is None:
        return _default(field)
    if isinstance(pattern, Check) or not _has_label(field, "repeated"):
        return _adapt_item(codec, field, pattern, path)
    entry = _map_value(field)
    if entry is not None and isinstance(pattern, dict):
        return type(pattern)({key: _adapt_item(codec, entry, item, f"{path}.{key}") for key, item in pattern.items()})
    if entry is None and isinstance(pattern, list):
        return [_adapt_item(codec, field, item, f"{path}[{index}]") for index, item in enumerate(pattern)]
    raise Misfit(path, f"the schema requires a {'list' if entry is None else 'dict'}, not {show(pattern)}")


def _adapt_item(codec: ProtobufCodec, field: Any, pattern: Any, path: str) -> Any:
    """Adapt the value of a singular field, or one item of a repeated field."""
    message = field.message_type
    if isinstance(pattern, Check) or (field.type == field.TYPE_STRING and isinstance(pattern, TextScalar)):
        return pattern
    if message is not None and (
        not _HAS_OWN_JSON_FORM.fullmatch(message.full_name)
        or message.full_name in _FREE_FORM
        or _packed_type(codec, message, pattern)
    ):
        return adapt(codec, message, pattern, path)
    is_repeated = _has_label(field, "repeated")
    try:
        if isinstance(pattern, bool) and message is None and field.type != field.TYPE_BOOL:
            raise ValueError("the field is not a boolean")
        stored = codec.round_trip(field.containing_type, {field.name: [pattern] if is_repeated else pattern})
    except ValueError as error:
        symbols = f" Use one of {', '.join(list(field.enum_type.values_by_name)[:20])}." if field.enum_type else ""
        raise Misfit(path, f"the schema does not allow {show(pattern)}: {error}{symbols}") from None
    if field.name not in stored:
        return _default(field)
    return _complete_item(codec, field, stored[field.name][0] if is_repeated else stored[field.name])


def _packed_type(codec: ProtobufCodec, descriptor: Any, value: Any) -> Any:
    """Return the type of the message in a `google.protobuf.Any`, or None unless it is a message of the schema."""
    url = value.get("@type") if descriptor.full_name == "google.protobuf.Any" and isinstance(value, dict) else None
    if not isinstance(url, str) or _HAS_OWN_JSON_FORM.fullmatch(name := url.rpartition("/")[2]):
        return None
    try:
        return codec.message_type(name)
    except ValueError:
        return None


def _default(field: Any) -> Any:
    if _has_label(field, "repeated"):
        return [] if _map_value(field) is None else {}
    if field.has_presence and not field.has_default_value:
        return None
    return field.enum_type.values_by_number[field.default_value].name if field.enum_type else field.default_value


def _map_value(field: Any) -> Any:
    """Return the field of a map's values, or None if `field` is not a map."""
    message = field.message_type
    return message.fields_by_name["value"] if message is not None and message.GetOptions().map_entry else None


def _has_label(field: Any, label: str) -> bool:
    """Return whether a field is `repeated` or `required`. Protobuf 6 replaced `label` with two properties."""
    found = getattr(field, f"is_{label}", None)
    return bool(field.label == getattr(field, f"LABEL_{label.upper()}") if found is None else found)
