"""The `SchemaRegistry` test client, and the encoding and decoding of a test's records."""

from __future__ import annotations

import json
import logging
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.schemas.registry_client import RegistryClient, RegistryError
from blumfeld.schemas.serde import Encoder, Serde, guess_schema_type
from blumfeld.schemas.wire_format import PARTS
from blumfeld.testing.helpers import arguments
from blumfeld.testing.helpers.arguments import Message, Seconds
from blumfeld.testing.helpers.enums import accepts_enums
from blumfeld.testing.helpers.matching.binary_keys import BinaryKeys
from blumfeld.testing.helpers.matching.decoding import DecodedRecord as DecodedRecord
from blumfeld.testing.helpers.subject_history import history_of
from blumfeld.testing.helpers.symbols import with_symbols
from blumfeld.testing.helpers.values import message_name, to_data

if TYPE_CHECKING:
    from blumfeld.client.producing import Message as WireMessage

_RAW_TYPES = (bytes, bytearray, memoryview, type(None))


class SchemaRegistry:
    """A synchronous client for any schema registry with Confluent's REST API.

    Get one from the `kafka_registry` fixture or `Cluster.registry`, or create one and pass it to `Kafka`. Its methods
    raise `RegistryError` if a request fails, and ValueError if data does not match its schema.

    Args:
        url: The registry's URL. It may contain `USER:PASSWORD@`.
        user_info: `USER:PASSWORD` for basic authentication.
        ca_file: A PEM file with the CA certificates of an HTTPS registry.
        cert_file: A PEM file with a client certificate and its key.
        timeout_s: The time limit of one request, in seconds or as a timedelta.

    Attributes:
        url: The registry's URL.
        user_info: `USER:PASSWORD`, or None if it was not given. A secured `Cluster` generates it.
    """

    @accepts_enums
    def __init__(
        self,
        url: str,
        *,
        user_info: str | None = None,
        ca_file: str | None = None,
        cert_file: str | None = None,
        timeout_s: Seconds = 30,
    ) -> None:
        self.url = arguments.text("url", url)
        self.user_info = user_info or None
        self._tls_files = {"ssl.ca.location": ca_file, "ssl.certificate.location": cert_file}
        timeout_s = arguments.seconds("timeout_s", timeout_s)
        self._client = RegistryClient(
            url, user_info=user_info, ca_file=ca_file, cert_file=cert_file, timeout_s=timeout_s
        )
        self._serde = Serde(self._client)
        self._kit_history = history_of(self.url)
        self._created: list[str] | None = None
        """An optional list that collects the names of the subjects that `register` creates."""

    def __repr__(self) -> str:
        return f"SchemaRegistry({self._client.url!r})"

    @property
    def confluent(self) -> dict[str, Any]:
        """The configuration for confluent-kafka's `SchemaRegistryClient`."""
        settings = {"url": self.url, "basic.auth.user.info": self.user_info, **self._tls_files}
        return {name: value for name, value in settings.items() if value}

    @accepts_enums
    def register(
        self,
        subject: str,
        schema: str | Mapping[str, Any] | list[Any] | os.PathLike[str],
        schema_type: str | None = None,
        *,
        references: Sequence[Mapping[str, Any]] = (),
    ) -> int:
        """Register a schema under a subject.

        Args:
            subject: The subject. The schemas of a topic belong under `TOPIC-value` and `TOPIC-key`.
            schema: The schema as text, as parsed JSON, or as the `Path` of a file.
            schema_type: `AVRO`, `PROTOBUF` or `JSON`. By default it is detected from the schema.
            references: A mapping with `name`, `subject` and `version` for each schema that this one refers to.

        Returns:
            The schema's ID.

        Raises:
            RegistryError: If the schema is invalid (code 42201) or incompatible (HTTP status 409).
        """
        file_name = os.fspath(schema) if isinstance(schema, os.PathLike) else ""
        if file_name:
            text = Path(file_name).read_text(encoding="utf-8-sig")
        else:
            text = json.dumps(schema) if isinstance(schema, dict | list) else arguments.text("schema", schema)
        # Soft-deleted subjects count as existing, because the clean-up would delete their versions permanently.
        is_new = self._created is not None and subject not in self._client.request("GET", "subjects", deleted=True)
        schema_type = (schema_type or guess_schema_type(text, file_name)).upper()
        schema_id = self._client.register(arguments.text("subject", subject), text, schema_type, references)
        self._kit_history.on_registered(subject)
        if is_new and self._created is not None:
            self._created.append(subject)
        return schema_id

    def subjects(self) -> list[str]:
        """Return the sorted names of all subjects."""
        return sorted(self._client.subjects())

    @accepts_enums
    def versions(self, subject: str) -> list[int]:
        """Return the version numbers of a subject."""
        return self._client.versions(subject)

    @accepts_enums
    def schema(self, subject: str, version: int | str = "latest") -> str:
        """Return the schema text of one version of a subject."""
        return self._client.version(subject, version).text

    @accepts_enums
    def set_compatibility(self, level: str, subject: str | None = None) -> None:
        """Set a compatibility level, such as `FULL` or `NONE`, for a subject or for the whole registry."""
        self._client.request("PUT", "config", *filter(None, [subject]), body={"compatibility": level})

    @accepts_enums
    def delete_subject(self, subject: str) -> None:
        """Delete a subject and all of its versions permanently."""
        try:
            self._client.request("DELETE", "subjects", subject)
        except RegistryError as error:
            if not error.is_not_found:  # the subject may be soft-deleted already
                raise
        self._client.request("DELETE", "subjects", subject, permanent=True)
        self._kit_history.on_deleted(subject)

    @accepts_enums
    def encode(self, subject: str | int, value: Any, *, version: int | str = "latest", message: str = "") -> bytes:
        """Serialize a value in Confluent's wire format with an explicitly chosen schema.

        `Kafka.produce` always uses the latest schema of the topic's subject. Use this method for any other schema.

        Args:
            subject: A subject, or a schema ID.
            value: The value as Python objects or as a generated Protobuf message.
            version: The version of the subject.
            message: The name of the Protobuf message type. The default is the type of `value` if that is a Protobuf
                message, and otherwise the first type in the schema.

        Returns:
            The schema ID prefix and the serialized value.
        """
        encoder = self._serde.encoder(subject, version, message or message_name(value))
        return encoder.encode(value if type(value) is str else _parsed(encoder, value), _warn)

    def decode(self, data: bytes) -> Any:
        """Deserialize a key or value in Confluent's wire format. Raises ValueError if it has no known schema ID."""
        decoded = self._serde.decode(data)
        if decoded is None:
            raise ValueError(f"cannot decode {data!r:.60}: it does not start with a schema ID registered in {self!r}")
        return decoded.value

    def _encode_messages(self, topic: str, messages: Sequence[Message | WireMessage]) -> list[Message | WireMessage]:
        """Encode keys and values with the topic's latest schemas, if it has any. Bytes and None are left unchanged."""
        encoders: dict[tuple[str, str], Encoder | None] = {}

        def encode(part: str, value: Any) -> Any:
            if isinstance(value, _RAW_TYPES):
                return value
            message = message_name(value)
            if (part, message) not in encoders:
                encoders[part, message] = self._latest_encoder(topic, part, message)
            encoder = encoders[part, message]
            if encoder is None:
                return value
            try:
                return encoder.encode(_parsed(encoder, value), _warn)
            except ValueError as error:
                raise ValueError(
                    f"cannot serialize the {part} for {topic}: {error} (pass bytes to produce it unchanged)"
                ) from None

        return [
            replace(item, value=encode("value", item.value), key=encode("key", item.key))
            if isinstance(item, Message)
            else item
            for item in messages
        ]

    def _latest_encoder(self, topic: str, part: str, message: str) -> Encoder | None:
        encoder, subject = self._serde.latest(topic, part, message), f"{topic}-{part}"
        if encoder is None:
            self._kit_history.note_if_removed(topic, subject)
        else:
            self._kit_history.on_found(subject)
        return encoder

    def _decode_records(self, topic: str, records: Sequence[Consumed]) -> list[DecodedRecord]:
        """Decode the keys and values of a topic's records. Raises ValueError if one does not match its schema."""
        binary_keys = BinaryKeys(self._serde, topic)
        return [self._decode_record(record, binary_keys) for record in records]

    def _decode_record(self, record: Consumed, binary_keys: BinaryKeys) -> DecodedRecord:
        found: dict[str, Any] = {}
        for part in PARTS:
            data = getattr(record, part)
            try:
                decoded = self._serde.decode(data, part, record.headers)
            except RegistryError:
                raise
            except ValueError as error:
                if part == "value" or not binary_keys.is_windowed_or_long(data, record.headers):
                    place = f"offset {record.offset} of {record.topic}-{record.partition}"
                    raise ValueError(f"cannot deserialize the {part} at {place}: {error}") from None
                decoded = None
            found[part] = data if decoded is None else decoded.value
            found[f"{part}_schema_id"] = None if decoded is None else decoded.schema.id or None
        return DecodedRecord(
            record.topic, record.partition, record.offset, record.timestamp, headers=record.headers, raw=record, **found
        )


@contextmanager
def deleting_new_subjects(registry: SchemaRegistry) -> Iterator[None]:
    """Track the subjects that `register` creates in a `with` block, and delete them when it ends.

    The newest are deleted first, because they may reference older ones.
    """
    registry._created = []
    try:
        yield
    finally:
        for subject in reversed(registry._created):
            with suppress(RegistryError):  # the test has deleted it, or another subject refers to it
                registry.delete_subject(subject)
        registry._created = None


def _warn(text: str) -> None:
    """Log a warning. `warnings.warn` would fail the tests of a project that turns warnings into errors."""
    logging.getLogger("blumfeld.testing").warning("%s", text)


def _parsed(encoder: Encoder, value: object) -> object:
    """Convert a test's value to data for an encoder. A string that the schema does not accept is parsed as JSON."""
    if isinstance(value, str) and not encoder.accepts(value):
        return encoder.parse(value)
    if encoder.schema.schema_type != "JSON":
        codec: Any = encoder.codec
        root = codec.root if codec.schema_type == "AVRO" else codec.message_type(encoder._message)
        return with_symbols(to_data(value), value, [root])
    document = to_data(value, as_json=True)
    with_numbers = to_data(value, as_json=True, exact_floats=True)  # a Decimal is a string unless it must be a number
    is_numeric = with_numbers != document and not encoder.accepts(document) and encoder.accepts(with_numbers)
    return with_numbers if is_numeric else document
