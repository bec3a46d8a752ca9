"""Adapt a pattern to a Protobuf message type.

Protobuf does not store default values. The pattern and the decoded message are therefore both completed with every
field: an unset field is None if it tracks presence and declares no default, and has its default value otherwise.

Without `decode=True`, a predicate for the whole message receives the stored fields, and can look up the others.
"""

from __future__ import annotations

from collections.abc import Container
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Final

from blumfeld.client.like_dict import LikeDict
from blumfeld.schemas.protobuf.descriptors import default_of, has_label, map_value
from blumfeld.schemas.protobuf.json_printer import ANY, FREE_FORM_TYPES, TEXT_TYPES, has_own_form
from blumfeld.testing.helpers.matching.differences import show
from blumfeld.testing.helpers.matching.forms import WithDefaults
from blumfeld.testing.helpers.matching.patterns import (
    ANYTHING,
    IS_SET,
    Check,
    Default,
    Member,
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

_WRAPPED_LONGS: Final = ("google.protobuf.Int64Value", "google.protobuf.UInt64Value")
_ANY_LABELS: Final = (ANYTHING.label, "AnyThing", "AnyThing()")


class StoredFields(dict[str, Any], metaclass=LikeDict):
    """The fields that a message stores. Unlike in a plain dict, `message[name]` gives an omitted field's default.

    Args:
        fields: The stored fields. Code that copies a dict, such as `dataclasses.asdict`, passes only these.
        defaults: The defaults of the omitted fields.
        watched: The omitted numbers, booleans and enums. For other fields, None usually means the same as empty.
        missed: Receives the name and the default of each watched field for which `get` has given None.
    """

    __slots__ = ("__weakref__", "_defaults", "_missed", "_watched")  # jsonpickle would add `__dict__` to the fields

    def __init__(
        self,
        fields: Any = (),
        defaults: dict[str, Any] | None = None,
        watched: Container[str] = (),
        missed: dict[str, Any] | None = None,
    ) -> None:
        super().__init__(fields)
        self._defaults = defaults or {}
        self._watched = watched
        self._missed = {} if missed is None else missed

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (dict(self), self._defaults, self._watched, self._missed)

    def __missing__(self, name: str) -> Any:
        return self._defaults[name]

    def get(self, name: str, /, *fallback: Any) -> Any:
        if not fallback and name in self._watched and name not in self:
            self._missed[name] = self._defaults[name]
        return super().get(name, *fallback)


@cache
def register_with_yaml() -> None:
    """Make PyYAML dump `StoredFields` as a dict. It selects a representer by the exact type."""
    import yaml

    for dumper in yaml.SafeDumper, yaml.Dumper:
        # `add_representer` would detach the dumper from the table of its base class, which the user may extend later.
        dumper.yaml_representers[StoredFields] = dumper.yaml_representers[dict]


def complete(codec: ProtobufCodec, descriptor: Any, value: Any) -> Any:
    """Add the unset fields to a decoded message, at any depth."""
    if packed := _packed_type(codec, descriptor, value):
        fields = {name: item for name, item in value.items() if name != "@type"}
        return {"@type": value["@type"], **complete(codec, packed, codec.round_trip(packed, fields))}
    if has_own_form(descriptor) and not _is_raw(descriptor, value):
        return int(value) if descriptor.full_name in _WRAPPED_LONGS else value
    completed = WithDefaults(value)
    completed.stored = frozenset(value)
    for field in descriptor.fields:
        item = value.get(field.name)
        if item is None:
            completed[field.name] = default_of(field)
        elif (entry := map_value(field)) is not None:
            completed[field.name] = {key: _complete_item(codec, entry, each) for key, each in item.items()}
        elif has_label(field, "repeated"):
            completed[field.name] = [_complete_item(codec, field, each) for each in item]
        else:
            completed[field.name] = _complete_item(codec, field, item)
    return completed


def _complete_item(codec: ProtobufCodec, field: Any, value: Any) -> Any:
    if field.message_type is not None:
        return complete(codec, field.message_type, value)
    return float(value) if field.type in (field.TYPE_FLOAT, field.TYPE_DOUBLE) else value  # NaN is decoded as text


def for_predicate(codec: ProtobufCodec, descriptor: Any, value: Any, missed: dict[str, Any]) -> Any:
    """Convert each message that omits a default to `StoredFields`, at any depth. They all report to `missed`."""
    if descriptor is None:  # the field is no message
        return value
    descriptor = _packed_type(codec, descriptor, value) or descriptor
    if has_own_form(descriptor) and not _is_raw(descriptor, value):
        return value
    convert = partial(for_predicate, codec, missed=missed)
    fields, defaults, watched = dict(value), {}, set()
    for field in descriptor.fields:
        name = field.name
        if name not in value:
            if (default := default_of(field)) is not None:
                defaults[name] = default
                if not has_label(field, "repeated") and field.cpp_type != field.CPPTYPE_STRING:
                    watched.add(name)
        elif (entry := map_value(field)) is not None:
            fields[name] = {key: convert(entry.message_type, each) for key, each in value[name].items()}
        elif has_label(field, "repeated"):
            fields[name] = [convert(field.message_type, each) for each in value[name]]
        else:
            fields[name] = convert(field.message_type, value[name])
    return StoredFields(fields, defaults, watched, missed) if defaults else fields


def adapt(codec: ProtobufCodec, descriptor: Any, pattern: Any, path: str) -> Any:
    """Return a pattern in the form of a completed message. Raises `Misfit` if no such message can match."""
    if descriptor.full_name in FREE_FORM_TYPES:
        return pattern
    if isinstance(pattern, Check):
        return pattern.adapted(partial(adapt, codec, descriptor, path=path))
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
        given = {field.name: adapted.get(field.name) for field in oneof.fields}
        names = [name for name, item in given.items() if item is IS_SET or not isinstance(item, Check | None)]
        if len(names) > 1:
            raise Misfit(path, f"only one of {' and '.join(names)} can be set")
    for field in () if isinstance(pattern, SomeFields) else descriptor.fields:
        if field.name not in adapted and has_label(field, "required"):
            raise missing_field(path, field.name, descriptor.full_name)
        adapted.setdefault(field.name, Default(default_of(field)))
    return adapted


def _adapt_field(codec: ProtobufCodec, field: Any, pattern: Any, path: str) -> Any:
    if pattern is None:
        return default_of(field)
    if isinstance(pattern, Check):
        oneof = field.containing_oneof  # an optional field of proto3 has a synthetic one
        if pattern.label in _ANY_LABELS and oneof is not None and oneof.name.lstrip("X_") != field.name.lstrip("X_"):
            return IS_SET
        return pattern.adapted(partial(_adapt_field, codec, field, path=path))
    if not has_label(field, "repeated"):
        return _adapt_item(codec, field, pattern, path)
    entry = map_value(field)
    if entry is not None and isinstance(pattern, dict):
        return type(pattern)({key: _adapt_item(codec, entry, item, f"{path}.{key}") for key, item in pattern.items()})
    if entry is None and isinstance(pattern, list):
        return [_adapt_item(codec, field, item, f"{path}[{index}]") for index, item in enumerate(pattern)]
    raise Misfit(path, f"the schema requires a {'list' if entry is None else 'dict'}, not {show(pattern)}")


def _adapt_item(codec: ProtobufCodec, field: Any, pattern: Any, path: str) -> Any:
    """Adapt the value of a singular field, or one item of a repeated field."""
    message = field.message_type
    if isinstance(pattern, Check):
        return pattern.adapted(partial(_adapt_item, codec, field, path=path))
    if isinstance(pattern, Member):
        is_symbol = field.enum_type is not None and pattern.name in field.enum_type.values_by_name
        pattern = pattern.name if is_symbol else pattern.value
    if field.type == field.TYPE_STRING and isinstance(pattern, TextScalar):
        return pattern
    if message is not None and (
        not has_own_form(message)
        or message.full_name in FREE_FORM_TYPES
        or _packed_type(codec, message, pattern)
        or (_is_raw(message, pattern) and _is_loose(pattern))
    ):
        return adapt(codec, message, pattern, path)
    is_repeated = has_label(field, "repeated")
    try:
        if isinstance(pattern, bool) and message is None and field.type != field.TYPE_BOOL:
            raise ValueError("the field is not a boolean")
        stored = codec.round_trip(field.containing_type, {field.name: [pattern] if is_repeated else pattern})
    except ValueError as error:
        raise Misfit(path, f"the schema does not allow {show(pattern)}: {error}") from None
    if field.name not in stored:
        return default_of(field)
    return _complete_item(codec, field, stored[field.name][0] if is_repeated else stored[field.name])


def _packed_type(codec: ProtobufCodec, descriptor: Any, value: Any) -> Any:
    """Return the type of the message in a `google.protobuf.Any`, or None unless it is a message of the schema."""
    url = value.get("@type") if descriptor.full_name == ANY and isinstance(value, dict) else None
    if not isinstance(url, str):
        return None
    try:
        packed = codec.message_type(url.rpartition("/")[2])
    except ValueError:
        return None
    return None if has_own_form(packed) else packed


def _is_raw(descriptor: Any, value: Any) -> bool:
    """Return whether a well-known type is given as an ordinary message, instead of in its own JSON form."""
    return descriptor.full_name in (ANY, *TEXT_TYPES) and isinstance(value, dict) and "@type" not in value


def _is_loose(pattern: dict[str, Any]) -> bool:
    return isinstance(pattern, SomeFields) or any(isinstance(item, Check) for item in pattern.values())
