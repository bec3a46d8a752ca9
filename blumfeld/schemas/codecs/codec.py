"""The interface that the codecs of all formats share, and the function that creates one."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Any, ClassVar, Final, TypeAlias

from blumfeld.schemas.dependencies import require
from blumfeld.schemas.errors import InvalidSchemaError

Warn: TypeAlias = Callable[[str], None]
FORMAT_NAMES: Final = {"AVRO": "Avro", "PROTOBUF": "Protobuf", "JSON": "JSON Schema"}
_CODECS: Final = {
    "AVRO": ("avro", "AvroCodec", ()),
    "PROTOBUF": ("protobuf", "ProtobufCodec", ("google.protobuf",)),
    "JSON": ("json_schema", "JsonCodec", ()),
}


class AmbiguousValueError(ValueError):
    """The error raised when a value matches a schema in several ways that have different encodings."""

    path: tuple[str, ...]
    """The names of the fields that contain the ambiguous part."""


class Codec(ABC):
    """A codec for one schema. Its methods raise ValueError for data that does not match the schema.

    A method's `message` argument names a Protobuf message type, or is empty for the schema's first message type. Avro
    and JSON codecs ignore this argument when they encode or decode.
    """

    schema_type: ClassVar[str]

    @abstractmethod
    def encode(self, value: Any, message: str = "", warn: Warn | None = None) -> bytes:
        """Serialize a Python value or its JSON form. `warn` is called if the text of a time loses digits."""

    @abstractmethod
    def decode(self, payload: bytes, message: str = "", *, as_json: bool = False) -> Any:
        """Deserialize a payload to Python values or, with `as_json`, to their JSON form."""

    def message_names(self) -> list[str]:
        """Return the names of the schema's Protobuf message types, or one empty name for the other formats."""
        return [""]

    def write_message_type(self, message: str) -> bytes:
        """Return the Protobuf message indexes that follow the schema ID in Confluent's wire format.

        Avro and JSON codecs return empty bytes, and raise ValueError if `message` is not empty.
        """
        if message:
            raise ValueError(f"Cannot select the message {message}: only Protobuf schemas have message types.")
        return b""

    def read_message_type(self, body: bytes) -> tuple[str, bytes]:
        """Split the bytes after the schema ID into a Protobuf message name and the payload.

        Avro and JSON codecs return an empty name and the unchanged bytes.
        """
        return "", body


def create_codec(schema_type: str, text: str, references: Mapping[str, str] | None = None) -> Codec:
    """Create the codec of a schema. Raises `InvalidSchemaError` or `MissingDependencyError`."""
    if schema_type not in _CODECS:
        raise InvalidSchemaError(f"Unknown schema type {schema_type[:50]!r}. Use AVRO, JSON or PROTOBUF.")
    module, class_name, libraries = _CODECS[schema_type]
    require(FORMAT_NAMES[schema_type], *libraries)
    codec: Codec = getattr(import_module(f"blumfeld.schemas.codecs.{module}"), class_name)(text, references or {})
    return codec
