"""Decode record keys and values with schemas from a schema registry or with local schemas.

Local schemas are entered in a form or read from a directory. Schema files are named like schema registry subjects:
`orders-value.avsc` and `orders-key.avsc`, `orders-value.7.proto` for records written with schema ID 7, and
`orders-value.shop.Order.proto` to select one of several messages. A key or value is decoded whether or not it starts
with a schema ID in Confluent's wire format.

Invariants:
- Data that does not match its schema is shown undecoded, with an error message.
- The libraries of the `schemas` extra are imported only when a schema is used.
- `Decoder.decode` sends no request, because it runs on the event loop. `Decoder.load_missing` fetches schemas.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias, cast

from blumfeld.console.contents import MAX_JSON_BYTES, DecodeResult, to_json_value
from blumfeld.env.threads import run_in_daemon_thread
from blumfeld.schemas.codecs.codec import Codec, create_codec
from blumfeld.schemas.dependencies import require as _require
from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.errors import MissingDependencyError as MissingDependency
from blumfeld.schemas.limits import MAX_REFERENCES, MAX_SCHEMA_CHARS
from blumfeld.schemas.registry_client import RegistryError
from blumfeld.schemas.serde import MAX_CACHED_SCHEMAS, LoadedSchema, Serde
from blumfeld.schemas.wire_format import PARTS, Frame, Headers, read_frame, read_indexes

if TYPE_CHECKING:
    from blumfeld.schemas.codecs.avro import AvroCodec
    from blumfeld.schemas.registry_client import RegistryClient

FORMATS: Final = {"avsc": "Avro", "proto": "Protobuf"}
MAX_SCHEMAS: Final = 1000
"""The maximum number of schemas that are kept in memory, and also the maximum number of cached decoding functions."""
MAX_UNKNOWN_IDS: Final = 20
"""The maximum number of unknown schema IDs that one page looks up in the registry for keys, and also for values.

The limit is needed because any binary data can look like a schema ID. Keys such as large integers must not use up the
lookups of the values.
"""
SUBJECT_TIMEOUT_S: Final = 1.0
"""How long a page of plain records waits for the registry, which it needs only to mark them."""
_NAME: Final = r"-(key|value)(?:\.([0-9]{1,10}))?(?:\.([A-Za-z_][A-Za-z0-9_.]*))?\.(avsc|proto)"
_MESSAGE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_.]*")

Reader: TypeAlias = Callable[[bytes, bool], Any]
"""A function that decodes a key or value, or raises ValueError.

Its boolean argument is True if the data had a schema registry prefix.
"""


class Schema(NamedTuple):
    """A schema for a topic's keys or values.

    If `id` is set, the schema applies only to records written with that schema ID. `message` names a Protobuf message
    type. If `message` is empty, the schema's first message type is used.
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
        """The schema's display label: its format, followed by the Protobuf message name if it has one."""
        return " ".join(filter(None, (FORMATS[self.format], self.message)))


class Decoder:
    """A decoder for the keys and values of one topic, used for one page or download."""

    def __init__(self, readers: Sequence[tuple[Schema, Reader | ValueError]], serde: Serde | None = None) -> None:
        self._readers = readers
        self._serde = serde
        self._fetched: dict[int | str, LoadedSchema | str] = {}
        """The schemas fetched from the registry, by ID or GUID.

        A failed lookup is stored as its error message, and an unknown ID as an empty string.
        """
        self._missing: dict[str, dict[int | str, None]] = {}
        """The IDs to fetch, for "key" and for "value"."""
        self._unknown_ids = dict.fromkeys(PARTS, 0)
        self.failure = ""
        """The error of the registry, once a request to it has failed."""

    def __bool__(self) -> bool:
        return bool(self._readers) or self._serde is not None

    def decode(self, part: str, data: bytes | None, headers: Headers = ()) -> DecodeResult | None:
        """Decode a key or value with the first schema that matches the data.

        The schemas are tried in this order: a local schema with the record's schema ID, the registry's schema with that
        ID, and the other local schemas. If all of them fail, the result holds the first error. Return None if there is
        no schema to try.
        """
        if data is None or len(data) > MAX_JSON_BYTES:
            return None
        frame = read_frame(data, part, headers)
        problem = None
        for result in self._attempts(part, data, frame):
            if not result.problem:
                return result
            problem = problem or result
        return problem

    async def load_missing(self) -> bool:
        """Fetch the registry schemas that earlier `decode` calls needed but did not find in the cache.

        Return whether the caller must repeat those `decode` calls.
        """
        missing, self._missing = self._missing, {}
        must_repeat = False
        for part, schema_ids in missing.items():
            must_repeat |= await run_in_daemon_thread(partial(self._fetch, part, list(schema_ids)), "registry")
        return must_repeat

    def _fetch(self, part: str, schema_ids: Sequence[int | str]) -> bool:
        assert self._serde is not None
        for schema_id in schema_ids:
            if not self._can_fetch(part):
                break
            try:
                self._fetched[schema_id] = self._serde.load(schema_id) or ""
            except RegistryError as error:
                self.failure = str(error)
            except ValueError as error:
                self._fetched[schema_id] = str(error)
            self._unknown_ids[part] += self._fetched.get(schema_id) == ""
        return bool(self.failure) or any(map(self._fetched.get, schema_ids))

    def _can_fetch(self, part: str) -> bool:
        return (
            not self.failure and self._unknown_ids[part] < MAX_UNKNOWN_IDS and len(self._fetched) < MAX_CACHED_SCHEMAS
        )

    def _attempts(self, part: str, data: bytes, frame: Frame | None) -> Iterator[DecodeResult]:
        if frame is not None:
            yield from self._local_attempts(part, frame.schema_id, data, frame)
            if result := self._registry_attempt(part, frame):
                yield result
        yield from self._local_attempts(part, None, data, frame)

    def _local_attempts(
        self, part: str, schema_id: int | str | None, data: bytes, frame: Frame | None
    ) -> Iterator[DecodeResult]:
        for schema, read in self._readers:
            if (schema.part, schema.id) != (part, schema_id):
                continue
            if isinstance(read, ValueError):
                yield DecodeResult("", problem=str(read))
                continue
            for body, has_prefix in [(data, False)] if frame is None else [(frame.body, True), (data, False)]:
                try:
                    yield DecodeResult(schema.kind, to_json_value(read(body, has_prefix)))
                except RecursionError:
                    yield DecodeResult("", problem="The value is nested too deeply to show.")
                except ValueError as error:
                    yield DecodeResult("", problem=f"The data does not match the schema ({schema.kind}): {error}")

    def _registry_attempt(self, part: str, frame: Frame) -> DecodeResult | None:
        if self._serde is None:
            return None
        loaded = self._fetched.get(frame.schema_id) or self._serde.cached(frame.schema_id)
        if isinstance(loaded, LoadedSchema):
            try:
                return DecodeResult(loaded.title, to_json_value(loaded.decode(frame.body, as_json=True).value))
            except RecursionError:
                return DecodeResult("", problem="The value is nested too deeply to show.")
            except ValueError as error:
                return DecodeResult("", problem=str(error))
        if frame.schema_id not in self._fetched and self._can_fetch(part):
            missing = self._missing.setdefault(part, {})
            if len(missing) < MAX_CACHED_SCHEMAS:
                missing[frame.schema_id] = None
        return DecodeResult("", problem=loaded or self.failure) if loaded or self.failure else None


@contextmanager
def _wrap_os_errors() -> Iterator[None]:
    """Convert an OSError to a ValueError, so that it is shown to the user instead of logged as a bug."""
    try:
        yield
    except OSError as error:
        raise ValueError(f"Failed to access the schema directory: {error}") from error


class Schemas:
    """The schemas with which the console decodes records.

    They come from an optional schema registry and from local schemas, which are stored in a directory or in memory.
    """

    def __init__(self, directory: str | None = None, registry: RegistryClient | None = None) -> None:
        self.serde = None if registry is None else Serde(registry)
        self._directory = None if directory is None else Path(directory)
        self._texts: dict[str, str] = {}
        self._readers: dict[Schema, Reader | ValueError] = {}

    @property
    def location(self) -> str:
        """The path of the schema directory, or an empty string if schemas are kept in memory."""
        return "" if self._directory is None else str(self._directory)

    @_wrap_os_errors()
    def for_topic(self, topic: str) -> list[Schema]:
        """Return the local schemas of a topic. Schemas in the registry are not included."""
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
        return _read_schema_file(self._directory / name)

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
    def remove(self, topic: str, name: str) -> bool:
        """Remove the topic's schema with the given file name, and return whether it existed."""
        if name not in [schema.file_name(topic) for schema in self.for_topic(topic)]:
            return False
        if self._directory is None:
            del self._texts[name]
        else:
            (self._directory / name).unlink(missing_ok=True)
        return True

    async def registered_parts(self, topic: str) -> list[str] | None:
        """Return which of "key" and "value" have a subject for the topic, or None if the registry fails."""
        if self.serde is None:
            return []
        client, parts = self.serde.client.with_timeout(SUBJECT_TIMEOUT_S), []
        for part in PARTS:
            try:
                await run_in_daemon_thread(partial(client.versions, f"{topic}-{part}"), "registry")
                parts.append(part)
            except RegistryError as error:
                if not error.is_not_found:
                    return None
        return parts

    async def decoder(self, topic: str) -> Decoder:
        """Return a decoder for the topic's current schemas."""
        return Decoder([(schema, await self._reader(schema)) for schema in self.for_topic(topic)], self.serde)

    async def _reader(self, schema: Schema) -> Reader | ValueError:
        """Compile a schema into a decoding function, and cache and return that function.

        If the schema cannot be compiled, return the ValueError instead of raising it.
        """
        if schema not in self._readers:
            while len(self._readers) >= MAX_SCHEMAS:
                self._readers.pop(next(iter(self._readers)))
            try:
                if len(schema.text) > MAX_SCHEMA_CHARS:
                    raise ValueError(f"The schema exceeds the limit of {MAX_SCHEMA_CHARS >> 20} MB.")
                if schema.format == "avsc":
                    self._readers[schema] = avro(schema.text)
                else:
                    self._readers[schema] = await asyncio.to_thread(
                        protobuf, schema.text, schema.message, self._directory
                    )
            except ValueError as error:
                if isinstance(error, MissingDependency):
                    return error  # not cached, because the library may be installed later
                self._readers[schema] = error
        return self._readers[schema]


def avro(text: str) -> Reader:
    """Return a function that decodes Avro data. Raises ValueError if the schema is invalid."""
    codec = cast("AvroCodec", create_codec("AVRO", text))
    # Local schemas show bytes as UTF-8 text or hex, which `to_json_value` derives from the Python values.
    return lambda data, _: codec.decode_with_branches(data, "if ambiguous", marks_types=True)


def protobuf(text: str, message: str, imports: Path | None = None) -> Reader:
    """Return a function that decodes Protobuf data of the type `message`.

    An empty `message` selects the schema's first message type. `imports` is the directory in which imported files are
    looked up.
    """
    _require("Protobuf", "google.protobuf")
    codec = create_codec("PROTOBUF", text, {} if imports is None else _read_imports(text, imports))
    codec.decode(b"", message)  # rejects an unknown message type
    return _reader_of(codec, message)


def _reader_of(codec: Codec, default_message: str) -> Reader:
    def read(data: bytes, has_prefix: bool) -> Any:
        message, payload = codec.read_message_type(data) if has_prefix else ("", data)
        if has_prefix and not message:
            with suppress(ValueError):  # a local file may lack other messages of the registered file
                return codec.decode(read_indexes(data)[1], default_message, as_json=True)
        return codec.decode(payload, message or default_message, as_json=True)

    return read


@_wrap_os_errors()
def _read_imports(text: str, directory: Path) -> dict[str, str]:
    """Read the files that a Protobuf file imports directly or indirectly. Paths outside `directory` are ignored."""
    from blumfeld.schemas.protobuf.compiler import imports_of

    texts: dict[str, str] = {}
    pending = [text]
    while pending and len(texts) <= MAX_REFERENCES:
        with suppress(InvalidSchemaError):  # the compiler reports it
            for name in imports_of(pending.pop()):
                path = directory / name
                if name not in texts and not Path(name).anchor and ".." not in Path(name).parts and path.is_file():
                    texts[name] = _read_schema_file(path)
                    pending.append(texts[name])
    return texts


def _read_schema_file(path: Path) -> str:
    with path.open(encoding="utf-8", errors="replace") as file:
        return file.read(MAX_SCHEMA_CHARS + 1)
