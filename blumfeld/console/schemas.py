"""Avro and Protobuf schemas for decoding keys and values, entered in the console or read from a directory.

Schema files are named like schema registry subjects: `orders-value.avsc` and `orders-key.avsc`, `orders-value.7.proto`
for records written with schema ID 7, and `orders-value.shop.Order.proto` to select one of several messages. The data
may or may not start with a schema registry prefix.

Invariants:
- Data that does not match its schema is shown undecoded, with an error message.
- The libraries of the `schemas` extra are imported, and the Protobuf compiler runs, only when a schema is used.
"""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from importlib.util import find_spec
from io import BytesIO
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeAlias

from blumfeld.console.contents import MAX_JSON_BYTES, DecodeResult, schema_id, to_json_value
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.primitives import decode_varint

PARTS: Final = ("value", "key")
FORMATS: Final = {"avsc": "Avro", "proto": "Protobuf"}
MAX_SCHEMA_CHARS: Final = 1 << 20
"""The maximum length of a schema in characters."""
MAX_SCHEMAS: Final = 1000
"""The maximum number of in-memory schemas, and of cached readers."""
COMPILE_TIMEOUT_S: Final = 20.0
"""The timeout of the Protobuf compiler."""
_PREFIX_BYTES: Final = 5
_UNKNOWN: Final = -1
_NAME: Final = r"-(key|value)(?:\.([0-9]{1,10}))?(?:\.([A-Za-z_][A-Za-z0-9_.]*))?\.(avsc|proto)"
_MESSAGE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_.]*")

Reader: TypeAlias = Callable[[bytes, bool], Any]
"""A function that decodes bytes or raises ValueError. Its flag is True if the data had a schema registry prefix."""


class Schema(NamedTuple):
    """A schema for a topic's keys or values.

    `id` restricts it to records written with that schema ID. `message` names a Protobuf message; empty means the first.
    """

    part: str
    format: str
    text: str
    id: int | None = None
    message: str = ""

    def file_name(self, topic: str) -> str:
        """Return the name of this schema's file in the schema directory."""
        middle = "".join(f".{item}" for item in (self.id, self.message) if item not in (None, ""))
        return f"{topic}-{self.part}{middle}.{self.format}"

    @property
    def kind(self) -> str:
        """The schema's format and Protobuf message name, for display."""
        return " ".join(filter(None, (FORMATS[self.format], self.message)))


class Decoder:
    """A decoder for the keys and values of one topic."""

    def __init__(self, readers: Sequence[tuple[Schema, Reader | ValueError]]) -> None:
        self._readers = readers

    def __bool__(self) -> bool:
        return bool(self._readers)

    def decode(self, part: str, data: bytes | None) -> DecodeResult | None:
        """Decode a key or value with the first schema that fits. Return None if no schema applies."""
        if data is None:
            return None
        prefix_id = schema_id(data)
        if len(data) > MAX_JSON_BYTES:
            return None
        candidates = [item for item in self._readers if item[0].part == part and item[0].id in (None, prefix_id)]
        candidates.sort(key=lambda item: item[0].id is None)
        problem = ""
        for schema, read in candidates:
            if isinstance(read, ValueError):
                problem = problem or str(read)
                continue
            for has_prefix in (True, False) if prefix_id is not None else (False,):
                try:
                    return DecodeResult(
                        schema.kind, to_json_value(read(data[_PREFIX_BYTES:] if has_prefix else data, has_prefix))
                    )
                except (ValueError, RecursionError) as error:
                    problem = problem or f"The data does not match the schema ({schema.kind}): {error}"
        return DecodeResult("", problem=problem) if problem else None


@contextmanager
def _wrap_os_errors() -> Iterator[None]:
    """Convert an OSError to a ValueError, so that it is shown to the user instead of logged as a bug."""
    try:
        yield
    except OSError as error:
        raise ValueError(f"Failed to access the schema directory: {error}") from error


class Schemas:
    """The schemas of all topics, stored in a directory or in memory until the console stops."""

    def __init__(self, directory: str | None = None) -> None:
        self._directory = None if directory is None else Path(directory)
        self._texts: dict[str, str] = {}
        self._readers: dict[Schema, Reader | ValueError] = {}

    @property
    def location(self) -> str:
        """The path of the schema directory, or an empty string if schemas are kept in memory."""
        return "" if self._directory is None else str(self._directory)

    @_wrap_os_errors()
    def for_topic(self, topic: str) -> list[Schema]:
        """Return the schemas of a topic."""
        found = []
        pattern = re.compile(re.escape(topic) + _NAME)
        names = list(self._texts) if self._directory is None else [path.name for path in self._directory.iterdir()]
        for name in sorted(names):
            match = pattern.fullmatch(name)
            if match:
                part, number, message, kind = match.groups()
                found.append(Schema(part, kind, self._text(name), int(number) if number else None, message or ""))
        return found

    def _text(self, name: str) -> str:
        if self._directory is None:
            return self._texts[name]
        return (self._directory / name).read_text(encoding="utf-8", errors="replace")[: MAX_SCHEMA_CHARS + 1]

    async def put(self, topic: str, schema: Schema) -> None:
        """Store a schema, replacing any with the same file name. Raises ValueError if the schema is invalid."""
        if schema.message and (schema.format != "proto" or not _MESSAGE.fullmatch(schema.message)):
            raise ValueError(f"{schema.message!r} is not a valid Protobuf message name")
        reader = await self._reader(schema)
        if isinstance(reader, ValueError):
            raise reader
        name = schema.file_name(topic)
        if self._directory is not None:
            with _wrap_os_errors():
                (self._directory / name).write_text(schema.text, encoding="utf-8")
        elif len(self._texts) < MAX_SCHEMAS or name in self._texts:
            self._texts[name] = schema.text
        else:
            raise ValueError(
                f"The console keeps at most {MAX_SCHEMAS} schemas in memory. Start it with --schemas DIR to store more."
            )

    @_wrap_os_errors()
    def remove(self, topic: str, name: str) -> None:
        """Remove the topic's schema with the given file name, if it exists."""
        if name in [schema.file_name(topic) for schema in self.for_topic(topic)]:
            if self._directory is None:
                del self._texts[name]
            else:
                (self._directory / name).unlink(missing_ok=True)

    async def decoder(self, topic: str) -> Decoder:
        """Return a decoder for the topic's current schemas."""
        return Decoder([(schema, await self._reader(schema)) for schema in self.for_topic(topic)])

    async def _reader(self, schema: Schema) -> Reader | ValueError:
        """Return the cached reader for a schema, or the ValueError that prevented creating it."""
        if schema not in self._readers:
            while len(self._readers) >= MAX_SCHEMAS:
                self._readers.pop(next(iter(self._readers)))
            try:
                if len(schema.text) > MAX_SCHEMA_CHARS:
                    raise ValueError(f"The schema exceeds the limit of {MAX_SCHEMA_CHARS >> 20} MB.")
                if schema.format == "avsc":
                    self._readers[schema] = avro(schema.text)
                else:
                    self._readers[schema] = await protobuf(schema.text, schema.message, self.location)
            except ValueError as error:
                if isinstance(error, MissingDependency):
                    return error  # not cached, because the library may be installed later
                self._readers[schema] = error
        return self._readers[schema]


class MissingDependency(ValueError):
    """An optional library that a schema format needs is not installed."""


def _require(format_name: str, *modules: str) -> None:
    """Raise `MissingDependency` unless all of the modules can be imported."""
    try:
        if all(map(find_spec, modules)):
            return
    except ModuleNotFoundError:  # the parent package is missing too
        pass
    raise MissingDependency(
        f"{format_name} support requires additional packages. Install them and restart the console:"
        " pip install 'fastavro>=1.9' 'grpcio-tools>=1.60' 'protobuf>=4.25'"
    )


def avro(text: str) -> Reader:
    """Create a reader for an Avro schema. Raises ValueError if the schema is invalid."""
    _require("Avro", "fastavro")
    from fastavro import parse_schema, schemaless_reader
    from fastavro.schema import SchemaParseException, UnknownType

    sizes: dict[str, int | None] = {}
    try:
        schema = parse_schema(json.loads(text))
        _min_encoded_bytes(schema, sizes)
    except (SchemaParseException, UnknownType, ValueError, TypeError, KeyError, RecursionError) as error:
        raise ValueError(f"Invalid Avro schema: {error or type(error).__name__}") from None
    if None in sizes.values():  # the compiled reader crashes on deeply nested records; the Python reader raises
        from fastavro._read_py import schemaless_reader

    def read(data: bytes, has_prefix: bool) -> Any:
        stream = BytesIO(data)
        try:
            value = schemaless_reader(stream, schema, None)
        except Exception as error:  # noqa: BLE001  fastavro raises many exception types on bad data
            raise ValueError(str(error) or type(error).__name__) from None
        if stream.tell() != len(data):
            raise ValueError(f"{len(data) - stream.tell()} bytes remain after the decoded value")
        return value

    return read


def _min_encoded_bytes(schema: Any, sizes: dict[str, int | None]) -> int:
    """Return the minimum encoded size of a value in bytes.

    `sizes` collects the sizes of named types, with None for recursive types. Raises ValueError for an array whose items
    can be zero bytes long, because a few bytes could then claim any number of items.
    """
    if isinstance(schema, str):
        if schema in sizes:
            if sizes[schema] == _UNKNOWN:
                sizes[schema] = None
            size = sizes[schema]
            return 1 if size is None else size
        return int(schema != "null")
    if isinstance(schema, list):
        return 1 + min((_min_encoded_bytes(item, sizes) for item in schema), default=0)
    match schema["type"]:
        case "record" | "error":
            sizes[schema["name"]] = _UNKNOWN
            size = sum(_min_encoded_bytes(item["type"], sizes) for item in schema["fields"])
            if sizes[schema["name"]] is not None:
                sizes[schema["name"]] = size
            return size
        case "array":
            if not _min_encoded_bytes(schema["items"], sizes):
                raise ValueError("arrays of zero-length items cannot be decoded safely")
            return 1
        case "map":
            _min_encoded_bytes(schema["values"], sizes)
            return 1
        case "fixed":
            sizes[schema["name"]] = int(schema["size"])
            return int(schema["size"])
        case "enum":
            sizes[schema["name"]] = 1
            return 1
        case kind:
            return _min_encoded_bytes(kind, sizes)


async def protobuf(text: str, message: str, imports: str = "") -> Reader:
    """Create a reader for a Protobuf message, or for the file's first message if `message` is empty.

    `imports` is the directory in which imported files are looked up.
    """
    _require("Protobuf", "google.protobuf", "grpc_tools")
    from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory, unknown_fields
    from google.protobuf.message import DecodeError

    files = descriptor_pb2.FileDescriptorSet.FromString(await asyncio.to_thread(_compile, text, imports))
    pool = descriptor_pool.DescriptorPool()
    for file in files.file:
        pool.AddSerializedFile(file.SerializeToString())
    file_descriptor = pool.FindFileByName(files.file[-1].name)
    messages = list(file_descriptor.message_types_by_name.values())
    if not messages:
        raise ValueError("The Protobuf file defines no message.")
    if message:
        try:
            default_type = pool.FindMessageTypeByName(message)
        except KeyError:
            names = ", ".join(item.full_name for item in messages[:10])
            raise ValueError(f"The Protobuf file has no message {message}. It defines: {names}") from None
    else:
        default_type = messages[0]

    def read(data: bytes, has_prefix: bool) -> Any:
        kind = default_type
        if has_prefix:
            path, data = _message_path(data)
            kind = messages[path[0]] if path[0] < len(messages) else default_type
            for index in path[1:]:
                kind = kind.nested_types[index] if index < len(kind.nested_types) else kind
        found = message_factory.GetMessageClass(kind)()
        try:
            found.ParseFromString(data)
            if data and not found.ListFields() and len(unknown_fields.UnknownFieldSet(found)):
                raise ValueError(f"the data contains none of the fields of {kind.full_name}")
            return json_format.MessageToDict(found, preserving_proto_field_name=True, descriptor_pool=pool)
        except (DecodeError, json_format.Error, TypeError) as error:
            raise ValueError(str(error) or "the data is corrupt") from None

    return read


def _message_path(data: bytes) -> tuple[list[int], bytes]:
    """Parse the message indexes that follow a schema registry prefix, and return them with the remaining data."""
    try:
        count, position = decode_varint(data, 0)
        path = []
        if not 0 <= count <= 100:
            raise ValueError("the schema registry prefix has invalid message indexes")
        for _ in range(count):
            index, position = decode_varint(data, position)
            if index < 0:
                raise ValueError("the schema registry prefix has invalid message indexes")
            path.append(index)
    except (IndexError, ProtocolError):
        raise ValueError("the schema registry prefix has invalid message indexes") from None
    return path or [0], data[position:]


def _compile(text: str, imports: str) -> bytes:
    """Compile a Protobuf file and its imports to a descriptor set. Raises ValueError with the compiler's errors."""
    with tempfile.TemporaryDirectory(prefix="blumfeld-") as scratch:
        Path(scratch, "schema.proto").write_text(text, encoding="utf-8", errors="replace")
        include_options = ["-I.", f"-I{Path(imports).absolute()}"] if imports else ["-I."]
        options = [*include_options, "--include_imports", "--descriptor_set_out=set", "schema.proto"]
        try:
            process = subprocess.run(  # noqa: S603  runs the compiler of the schemas extra
                [sys.executable, "-P", "-m", "grpc_tools.protoc", *options],
                cwd=scratch,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=COMPILE_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise ValueError(f"The Protobuf compiler timed out after {COMPILE_TIMEOUT_S:.0f} s.") from None
        if process.returncode:
            said = process.stderr.decode(errors="replace").splitlines()  # includes unrelated warnings
            reason = [line.removeprefix("schema.proto:") for line in said if line.startswith("schema.proto:")] or said
            raise ValueError(f"Invalid Protobuf file: line {'; line '.join(reason)[:500]}")
        return Path(scratch, "set").read_bytes()
