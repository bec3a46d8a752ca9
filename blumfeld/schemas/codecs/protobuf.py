"""The Protobuf codec.

A message is represented either as JSON or as Python values. The JSON form is Protobuf's JSON mapping with the field
names of the `.proto` file. The Python form is the same, except that 64-bit integers are `int` and bytes are `bytes`.
"""

from __future__ import annotations

import json
import math
from base64 import b64decode, b64encode
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

from google.protobuf import json_format, message_factory, unknown_fields
from google.protobuf.message import DecodeError, EncodeError, Message

from blumfeld.schemas.codecs.codec import Codec
from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.protobuf.compiler import compile_file
from blumfeld.schemas.wire_format import read_indexes, write_indexes


class ProtobufCodec(Codec):
    """A codec for the message types of one `.proto` file."""

    schema_type = "PROTOBUF"

    def __init__(self, text: str, references: Mapping[str, str]) -> None:
        try:
            compiled = compile_file(text, references)
        except InvalidSchemaError as error:
            raise InvalidSchemaError(f"Invalid Protobuf file: {error}") from None
        self._pool = compiled.file.pool
        self._names = dict(_message_names(compiled.descriptor.package, compiled.descriptor.message_type, ()))
        """The full name of each Protobuf message type, by its message indexes in Confluent's wire format."""
        if not self._names:
            raise InvalidSchemaError("The Protobuf file defines no message.")
        self._indexes = {name: indexes for indexes, name in self._names.items()}
        self._package = compiled.descriptor.package

    def message_type(self, message: str) -> Any:
        """Return the descriptor of a message type, whose name may omit the package. Raises ValueError."""
        for name in (message or self._names[0,], f"{self._package}.{message}"):
            try:
                return self._pool.FindMessageTypeByName(name)
            except KeyError:
                continue
        names = ", ".join([name for indexes, name in self._names.items() if len(indexes) == 1][:10])
        raise ValueError(f"The Protobuf file has no message {message}. It defines: {names}")

    def message_names(self) -> list[str]:
        return [name for name in self._indexes if not self.message_type(name).GetOptions().map_entry]

    def round_trip(self, descriptor: Any, fields: Mapping[str, Any]) -> Any:
        """Return some fields of a message type as they would be decoded. Raises ValueError."""
        try:
            message = message_factory.GetMessageClass(descriptor)()
            json_format.ParseDict(_to_json(fields), message, descriptor_pool=self._pool)
            value = json_format.MessageToDict(message, preserving_proto_field_name=True, descriptor_pool=self._pool)
        except (json_format.Error, TypeError, RecursionError) as error:
            raise ValueError(" ".join(str(error).split())) from None
        return _message_to_python(descriptor, value)

    def write_message_type(self, message: str) -> bytes:
        name = self.message_type(message).full_name
        if name not in self._indexes:
            raise ValueError(f"The message {name} is defined in an imported file. Use the schema of that file.")
        return write_indexes(self._indexes[name])

    def read_message_type(self, body: bytes) -> tuple[str, bytes]:
        with suppress(ValueError, KeyError):
            indexes, payload = read_indexes(body)
            return self._names[tuple(indexes)], payload
        return "", body  # KafkaJS's registry client writes no indexes

    def encode(self, value: Any, message: str = "") -> bytes:
        descriptor = self.message_type(message)
        try:
            if isinstance(value, Message):
                if descriptor.full_name != value.DESCRIPTOR.full_name:
                    raise ValueError(f"expected a {descriptor.full_name}, got a {value.DESCRIPTOR.full_name}")
            elif isinstance(value, Mapping):
                empty = message_factory.GetMessageClass(descriptor)()
                value = json_format.ParseDict(_to_json(value), empty, descriptor_pool=self._pool)
            else:
                raise ValueError(f"expected an object with the fields of {descriptor.full_name}")
            return bytes(value.SerializeToString(deterministic=True))
        except (json_format.Error, EncodeError, TypeError, RecursionError) as error:
            raise ValueError(" ".join(str(error).split())) from None

    def decode(self, payload: bytes, message: str = "", *, as_json: bool = False) -> Any:
        descriptor = self.message_type(message)
        parsed = message_factory.GetMessageClass(descriptor)()
        try:
            parsed.ParseFromString(payload)
            if payload and not parsed.ListFields() and len(unknown_fields.UnknownFieldSet(parsed)):
                raise ValueError(f"the data contains none of the fields of {descriptor.full_name}")
            value = json_format.MessageToDict(parsed, preserving_proto_field_name=True, descriptor_pool=self._pool)
        except (DecodeError, json_format.Error, TypeError, RecursionError) as error:
            raise ValueError(str(error) or "the data is corrupt") from None
        return value if as_json else _message_to_python(descriptor, value)


def _message_names(scope: str, messages: Sequence[Any], path: tuple[int, ...]) -> Iterator[tuple[tuple[int, ...], str]]:
    for index, message in enumerate(messages):
        name = f"{scope}.{message.name}" if scope else message.name
        yield (*path, index), name
        yield from _message_names(name, message.nested_type, (*path, index))


def _to_json(value: Any) -> Any:
    match value:
        case Mapping():
            return {str(key).lower() if isinstance(key, bool) else str(key): _to_json(value[key]) for key in value}
        case list() | tuple():
            return [_to_json(item) for item in value]
        case bytes():
            return b64encode(value).decode()
        case datetime():
            return (value if value.tzinfo else value.replace(tzinfo=UTC)).isoformat()
        case float() if not math.isfinite(value):
            return json.dumps(value)
        case date() | time() | Decimal() | UUID():
            return str(value)
    return value


def _message_to_python(descriptor: Any, value: Any) -> Any:
    if descriptor.full_name.startswith("google.protobuf."):  # these types have their own JSON forms
        return value
    fields = descriptor.fields_by_name
    return {name: _field_to_python(fields[name], item) if name in fields else item for name, item in value.items()}


def _field_to_python(field: Any, value: Any) -> Any:
    message = field.message_type
    if message is not None and message.GetOptions().map_entry:
        return {key: _field_to_python(message.fields_by_name["value"], item) for key, item in value.items()}
    if isinstance(value, list) and not (message is not None and message.full_name.startswith("google.protobuf.")):
        return [_field_to_python(field, item) for item in value]
    if message is not None:
        return _message_to_python(message, value)
    if field.cpp_type in (field.CPPTYPE_INT64, field.CPPTYPE_UINT64):
        return int(value)
    return b64decode(value) if field.type == field.TYPE_BYTES else value
