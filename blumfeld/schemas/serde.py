"""Serialization of record keys and values with the schemas of a registry. Methods block while they fetch a schema."""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from time import monotonic
from typing import Any, Final, NamedTuple

from blumfeld.client import exact_json
from blumfeld.client.generation import Generation
from blumfeld.schemas.codecs.codec import FORMAT_NAMES, AmbiguousValueError, Codec, Warn, create_codec
from blumfeld.schemas.registry_client import RegisteredSchema, RegistryClient, RegistryError
from blumfeld.schemas.wire_format import HEADER_NAMES, Headers, read_frame, write_schema_id

MAX_CACHED_SCHEMAS: Final = 1000
UNKNOWN_ID_TTL_S: Final = 5.0
"""How long the client caches the fact that the registry does not know a schema ID."""
_AVRO_TYPES: Final = ("record", "enum", "fixed", "map", "int", "long", "float", "double", "bytes")


class Decoded(NamedTuple):
    """A decoded key or value. `message` is the full name of its Protobuf message type, or empty."""

    value: Any
    schema: RegisteredSchema
    message: str = ""


class LoadedSchema(NamedTuple):
    """A registered schema, its codec and the texts of the schemas that it references."""

    schema: RegisteredSchema
    codec: Codec
    referenced_texts: tuple[str, ...] = ()

    @property
    def definition(self) -> tuple[str, ...]:
        """Everything that determines how data is encoded."""
        return self.schema.schema_type, self.schema.text, *self.referenced_texts

    @property
    def title(self) -> str:
        """A label with the schema's format and ID, such as `Avro schema 7`."""
        name = FORMAT_NAMES[self.schema.schema_type].removesuffix(" Schema")
        return f"{name} schema {self.schema.id or self.schema.guid}"

    def decode(self, body: bytes, *, as_json: bool = False) -> Decoded:
        """Decode the bytes that follow the schema ID. Raises ValueError."""
        try:
            message, payload = self.codec.read_message_type(body)
            return Decoded(self.codec.decode(payload, message, as_json=as_json), self.schema, message)
        except ValueError as error:
            raise ValueError(f"The data does not match {self.title}: {error}") from None


class Encoder:
    """An encoder for one schema and, for Protobuf, one message type. Its methods raise ValueError on a mismatch."""

    def __init__(self, loaded: LoadedSchema, message: str = "") -> None:
        self.schema = loaded.schema
        self.title = loaded.title
        self.codec = loaded.codec
        self.definition = loaded.definition
        self._loaded = loaded
        self._message = message
        self._message_type = loaded.codec.write_message_type(message)

    def for_copy_of(self, message: str, warn: Warn) -> Encoder:
        """Return an encoder that keeps the Protobuf message type of a copied record, unless a type was selected.

        `warn` is called if this schema lacks the type.
        """
        if self._message or not message or self.schema.schema_type != "PROTOBUF":
            return self
        try:
            return Encoder(self._loaded, message)
        except ValueError:
            warn(f"{self.title} has no message {message}, so its first message type is used")
            return self

    def encode(self, value: Any, warn: Warn | None = None) -> bytes:
        """Serialize a value in Confluent's wire format, with the schema ID as a prefix.

        `warn` is called if the text of a time loses digits.
        """
        return write_schema_id(self.schema.id) + self._message_type + self._payload(value, warn)

    def encode_with_header(
        self, value: Any, part: str = "value", warn: Warn | None = None
    ) -> tuple[bytes, tuple[str, bytes]]:
        """Serialize a key or value whose schema is identified by a record header instead of a prefix.

        Return the serialized bytes and the header, which holds the schema's GUID.
        """
        if not self.schema.guid:
            raise ValueError(
                f"Cannot identify {self.title} in a record header, because the registry has no GUID for it. Use the "
                "schema ID prefix instead."
            )
        header = HEADER_NAMES[part], write_schema_id(self.schema.guid) + self._message_type
        return self._payload(value, warn), header

    def parse(self, text: str) -> Any:
        """Parse JSON text into a value that this encoder can serialize.

        String values need no quotes. If the text is not valid JSON, or the schema rejects the parsed value, the text
        itself is returned, provided that the schema accepts it as a string. Invalid JSON that starts with `{` or `[`
        always raises ValueError.
        """
        try:
            value = exact_json.loads(text)
        except ValueError as error:
            if self.accepts(text) and not text.lstrip().startswith(("{", "[")):
                return text
            raise ValueError(f"{self.title} requires JSON, but the text is not valid JSON: {error}") from None
        return text if self.accepts(text) and not self.accepts(value) else value

    def accepts(self, value: Any) -> bool:
        """Return whether a value matches the schema in at least one way."""
        try:
            self.codec.encode(value, self._message)
        except ValueError as error:
            return isinstance(error, AmbiguousValueError)
        return True

    def _payload(self, value: Any, warn: Warn | None) -> bytes:
        try:
            return self.codec.encode(value, self._message, warn)
        except ValueError as error:
            raise ValueError(f"The data does not match {self.title}: {error}") from None


class Serde:
    """A thread-safe serializer and deserializer that caches schemas by ID.

    Its methods raise `RegistryError` if a request fails, and ValueError if a schema or the data is invalid. A
    schema is cached until `generation` advances, because another cluster's registry can reuse its ID.
    """

    def __init__(self, client: RegistryClient, generation: Generation | None = None) -> None:
        self.client = client
        self.generation = generation or Generation()
        self._cache: dict[tuple[int, int | str], tuple[float, LoadedSchema | str | None]] = {}
        """The cached lookups by generation and schema ID or GUID, as (expiry time, result) pairs.

        The result is the schema, an error message if the schema is unusable, or None if it is unknown.
        """
        self._lock = threading.Lock()

    def latest(self, topic: str, part: str = "value", message: str = "") -> Encoder | None:
        """Return an encoder for the latest version of the subject `<topic>-<part>`, or None if it does not exist.

        `part` is "key" or "value".
        """
        try:
            schema = self.client.version(f"{topic}-{part}")
        except RegistryError as error:
            if error.is_not_found:
                return None
            raise
        return Encoder(self._compile(schema), message)

    def encoder(self, subject_or_id: str | int, version: int | str = "latest", message: str = "") -> Encoder:
        """Return an encoder for a version of a subject, or for a schema ID."""
        if isinstance(subject_or_id, int):
            return Encoder(self._compile(self.client.schema(subject_or_id)), message)
        return Encoder(self._compile(self.client.version(subject_or_id, version)), message)

    def register(
        self,
        subject: str,
        text: str,
        schema_type: str | None = None,
        references: Sequence[Mapping[str, Any]] = (),
        message: str = "",
    ) -> Encoder:
        """Register a schema and return its encoder. If `schema_type` is None, it is guessed from `text`."""
        schema_id = self.client.register(subject, text, schema_type or guess_schema_type(text), references)
        return Encoder(self._compile(self.client.schema(schema_id, subject)._replace(subject=subject)), message)

    def decode(
        self, data: bytes | None, part: str = "value", headers: Headers = (), *, as_json: bool = False
    ) -> Decoded | None:
        """Decode a key or value to Python values or, with `as_json`, to their JSON form.

        Return None if the data is not in Confluent's wire format. Also return None if the schema ID is unknown, because
        other binary data can start with that format's magic byte, 0.
        """
        frame = read_frame(data, part, headers)
        loaded = None if frame is None else self.load(frame.schema_id)
        return None if frame is None or loaded is None else loaded.decode(frame.body, as_json=as_json)

    def load(self, schema_id: int | str) -> LoadedSchema | None:
        """Return the schema with an ID or a GUID, or None if the registry does not know it."""
        key = self.generation.number, schema_id
        expiry, loaded = self._cache.get(key, (0.0, None))
        if expiry <= monotonic():
            try:
                loaded = self._compile(self.client.schema(schema_id))
            except RegistryError as error:
                if not error.is_not_found:
                    raise
                loaded = None
            except ValueError as error:
                loaded = f"Cannot use schema {schema_id}: {error}"
            ttl_s = float("inf") if isinstance(loaded, LoadedSchema) else UNKNOWN_ID_TTL_S
            with self._lock:
                self._cache[key] = monotonic() + ttl_s, loaded
                if len(self._cache) > MAX_CACHED_SCHEMAS:
                    del self._cache[next(iter(self._cache))]
        if isinstance(loaded, str):
            raise ValueError(loaded)
        return loaded

    def cached(self, schema_id: int | str) -> LoadedSchema | None:
        """Return the cached schema with this ID or GUID, or None if it is not cached. No request is sent."""
        loaded = self._cache.get((self.generation.number, schema_id), (0.0, None))[1]
        return loaded if isinstance(loaded, LoadedSchema) else None

    def _compile(self, schema: RegisteredSchema) -> LoadedSchema:
        known = self.cached(schema.id)
        if known is not None and known.schema[:3] == schema[:3]:
            return known._replace(schema=schema)
        references = self.client.referenced_texts(schema.references)
        codec = create_codec(schema.schema_type, schema.text, references)
        return LoadedSchema(schema, codec, tuple(references.values()))


def guess_schema_type(text: str, file_name: str = "") -> str:
    """Guess whether a schema is AVRO, JSON or PROTOBUF, from its file extension or else from its text.

    A schema that is valid as both Avro and JSON Schema is treated as Avro.
    """
    if file_name.endswith(".avsc"):
        return "AVRO"
    text = re.sub(r"(?s)\A(?>\s|(?://|#)[^\n]*|/\*.*?\*/)*+", "", text)  # a comment is no evidence of Protobuf
    if file_name.endswith(".proto") or not text.startswith(("{", "[", '"')):
        return "PROTOBUF"
    with suppress(ValueError, RecursionError):
        document = json.loads(text)
        if isinstance(document, dict) and document.get("type") not in _AVRO_TYPES:
            is_avro = document.get("type") in ("string", "boolean", "null", "array") and (
                document.keys() <= {"type", "logicalType", "items", "avro.java.string"}
            )
            items = document.get("items")
            is_json = not is_avro or (isinstance(items, dict) and guess_schema_type(json.dumps(items)) == "JSON")
            return "JSON" if is_json else "AVRO"
    return "AVRO"
