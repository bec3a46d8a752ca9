"""The Protobuf codec.

A message is represented either as JSON or as Python values. The JSON form is Protobuf's JSON mapping with the field
names of the `.proto` file. The Python form is the same, except that 64-bit integers are `int` and bytes are `bytes`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from google.protobuf import descriptor_pool, message_factory, unknown_fields
from google.protobuf.message import DecodeError, EncodeError, Message

from blumfeld.schemas.codecs.codec import Codec, Warn
from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.protobuf.compiler import compile_file
from blumfeld.schemas.protobuf.json_parser import JsonParser
from blumfeld.schemas.protobuf.json_printer import JsonPrinter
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
        # Confluent's JavaScript client does not count map entries in its indexes. An entry is never a record's type.
        for indexes, name in _message_names(self._package, compiled.descriptor.message_type, (), counts_entries=False):
            if indexes not in self._names or self.message_type(self._names[indexes]).GetOptions().map_entry:
                self._names[indexes] = name
        self._python_printer = JsonPrinter([self._pool], as_json=False)
        self._json_printer = JsonPrinter([self._pool], as_json=True, marks_types=True)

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
        """Return some fields of a message type as they would be decoded. Raises ValueError.

        An `Any` may also hold a generated message type that the process has imported.
        """
        message = message_factory.GetMessageClass(descriptor)()
        JsonParser([self._pool, descriptor_pool.Default()]).fields(message, fields)
        return self._python_printer.fields(message)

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

    def encode(self, value: Any, message: str = "", warn: Warn | None = None) -> bytes:
        descriptor = self.message_type(message)
        if not isinstance(value, Message):
            fields, value = value, message_factory.GetMessageClass(descriptor)()
            try:
                JsonParser([self._pool], warn).message(value, fields)
            except RecursionError:
                raise ValueError("the value is nested too deeply") from None
            except TypeError as error:
                raise ValueError(str(error)) from None
        elif descriptor.full_name != value.DESCRIPTOR.full_name:
            raise ValueError(f"expected a {descriptor.full_name}, got a {value.DESCRIPTOR.full_name}")
        try:
            return bytes(value.SerializeToString(deterministic=True))
        except EncodeError as error:
            raise ValueError(" ".join(str(error).split())) from None

    def decode(self, payload: bytes, message: str = "", *, as_json: bool = False) -> Any:
        descriptor = self.message_type(message)
        parsed = message_factory.GetMessageClass(descriptor)()
        try:
            parsed.ParseFromString(payload)
            if payload and not parsed.ListFields() and len(unknown_fields.UnknownFieldSet(parsed)):
                raise ValueError(f"the data contains none of the fields of {descriptor.full_name}")
            return (self._json_printer if as_json else self._python_printer).message(parsed)
        except RecursionError:
            raise ValueError("the value is nested too deeply") from None
        except (DecodeError, TypeError) as error:
            raise ValueError(str(error) or "the data is corrupt") from None


def _message_names(
    scope: str, messages: Sequence[Any], path: tuple[int, ...], *, counts_entries: bool = True
) -> Iterator[tuple[tuple[int, ...], str]]:
    counted = [message for message in messages if counts_entries or not message.options.map_entry]
    for index, message in enumerate(counted):
        name = f"{scope}.{message.name}" if scope else message.name
        yield (*path, index), name
        yield from _message_names(name, message.nested_type, (*path, index), counts_entries=counts_entries)
