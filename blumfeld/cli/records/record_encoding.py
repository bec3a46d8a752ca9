"""Encode the records that `blumfeld produce` sends, using the schemas of a schema registry.

Invariant: data that is already in the wire format is sent unchanged, so that copying records never encodes them twice.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Container, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from blumfeld.cli.records.subject_check import SubjectCheck
from blumfeld.client import exact_json, record_json
from blumfeld.client.producing import Message
from blumfeld.client.record_json import InvalidRecordJson
from blumfeld.client.union_values import without_branch_names
from blumfeld.env.printable import warn
from blumfeld.launch.text_files import read_text_file
from blumfeld.schemas.registry_client import RegistryClient, RegistryError
from blumfeld.schemas.serde import Decoded, Encoder, Serde, guess_schema_type
from blumfeld.schemas.wire_format import HEADER_NAMES, PARTS, read_frame

_SCHEMA_FILE: Final = re.compile(r".*\.(avsc|proto|json)", re.DOTALL)


class RecordEncoder:
    """An encoder that serializes JSON keys and values for one topic with schemas from a schema registry.

    The constructor makes blocking registry requests and may raise ValueError.

    Args:
        registry: The schema registry.
        topic: The topic, whose subjects provide the default schemas.
        schemas: The values of `--key-schema` and `--value-schema`, under "key" and "value".
        messages: The values of `--key-message` and `--value-message`, under "key" and "value".
        uses_header: Whether to identify the schema in a header instead of a prefix.
    """

    def __init__(
        self,
        registry: RegistryClient,
        topic: str,
        schemas: Mapping[str, str | None],
        messages: Mapping[str, str | None],
        *,
        uses_header: bool,
    ) -> None:
        self._serde = Serde(registry)
        self._subject_check = SubjectCheck(registry, topic)
        self._uses_header = uses_header
        self._warned: set[str] = set()
        self.skipped_lines = 0
        self._selected_parts = {part for part in PARTS if schemas[part] is not None}
        self._schemas, self._messages = schemas, messages
        self.topic = topic
        self._exported: dict[int | str, tuple[str, ...]] = {}
        """The definition of each schema that a line of `--json` has named."""
        self.encoders: dict[str, Encoder] = {}
        for part in PARTS:
            if encoder := self._select(part):
                self.encoders[part] = encoder
            elif messages[part]:
                raise ValueError(f"--{part}-message needs a schema, but the subject {topic}-{part} does not exist.")

    def reload(self) -> bool:
        """Fetch the schemas again, and return whether an ID in use has lost its meaning. Raises ValueError.

        An encoder is replaced only in that case, so that a reconnection alone never selects a newer version.
        """
        self._serde.generation.advance()
        with suppress(RegistryError):  # a lookup by subject makes a registry read its log, but one by ID may not
            self._serde.client.versions(f"{self.topic}-value")
        encoders = {part: self._reload_encoder(part, encoder) for part, encoder in self.encoders.items()}
        exported = {key: old for key, old in self._exported.items() if self._is_unchanged(key, old)}
        has_changed = (encoders, exported) != (self.encoders, self._exported)
        self.encoders, self._exported = encoders, exported
        return has_changed

    def _reload_encoder(self, part: str, old: Encoder) -> Encoder:
        if self._is_unchanged(old.schema.id or old.schema.guid, old.definition):
            return old
        if (new := self._select(part)) is None:
            raise ValueError(f"The registry no longer has the subject {self.topic}-{part}.")
        return old if (new.schema.id, new.definition) == (old.schema.id, old.definition) else new

    def _is_unchanged(self, schema_id: int | str, definition: tuple[str, ...]) -> bool:
        loaded = self._serde.load(schema_id)
        return loaded is not None and loaded.definition == definition

    def _select(self, part: str) -> Encoder | None:
        topic, schema, message = self.topic, self._schemas[part], self._messages[part] or ""
        if schema is None:
            try:
                return self._serde.latest(topic, part, message)
            except RegistryError as error:
                raise ValueError(f"{error}\nUse --no-registry to send records without encoding them.") from None
        if os.path.isfile(schema):
            try:
                text = read_text_file(schema)
            except OSError as error:
                raise ValueError(f"Cannot read the schema file {schema}: {error.strerror}") from None
            return self._serde.register(f"{topic}-{part}", text, guess_schema_type(text, schema), message=message)
        if schema.isascii() and schema.isdecimal():
            return self._serde.encoder(int(schema), message=message)
        subject, _, version = schema.rpartition(":")
        if not subject or not re.fullmatch("[0-9]+|latest", version):
            subject, version = schema, "latest"
        try:
            return self._serde.encoder(subject, version, message)
        except RegistryError as error:
            if error.is_not_found and _SCHEMA_FILE.fullmatch(schema):
                raise ValueError(
                    f"--{part}-schema: {schema} is neither an existing file nor a subject in the schema registry."
                ) from None
            raise

    def skips(self, line: bytes) -> bool:
        """Return whether a line is blank and is not a value of the schema, as a string can be. Count such lines."""
        encoder = self.encoders.get("value")
        is_skipped = encoder is not None and not line.strip() and not encoder.accepts(line.decode())
        self.skipped_lines += is_skipped
        return is_skipped

    def encode(self, message: Message) -> Message:
        """Encode a message whose key and value are JSON text. Raises `InvalidRecordJson`."""
        for part, encoder in self.encoders.items():
            data = getattr(message, part)
            if data is not None and read_frame(data, part, message.headers) is None:
                try:
                    message = self._with_value(message, part, encoder, encoder.parse(data.decode()))
                except ValueError as error:
                    raise InvalidRecordJson(f"{part}: {error}") from None
        return message

    def from_fields(self, fields: dict[str, Any]) -> Message:
        """Convert an object in the format of `consume --json` to a message. Raises `InvalidRecordJson`."""
        message = record_json.from_fields(_without_schemas(fields, self.encoders))
        for part in PARTS:
            try:
                message = self._encode_field(message, part, fields)
            except RegistryError as error:
                if not error.is_not_found:
                    raise
                raise InvalidRecordJson(f"{part}: {error}") from None
            except ValueError as error:
                raise InvalidRecordJson(f"{part}: {error}") from None
        return message

    def from_checked_fields(self, fields: dict[str, Any]) -> Message:
        """Return the result of `from_fields`, and warn if it has the schema ID of another subject."""
        message = self.from_fields(fields)
        self._subject_check.check(message, self.encoders)
        return message

    def _encode_field(self, message: Message, part: str, fields: dict[str, Any]) -> Message:
        value, data, schema_id = fields.get(part), getattr(message, part), fields.get(f"{part}_schema_id")
        if schema_id is None:
            encoder = self.encoders.get(part)
            is_encoded = fields.get(f"{part}_base64") is not None or read_frame(data, part, message.headers)
            if encoder is None or value is None or is_encoded:
                return message
            is_json_text = isinstance(value, str) and not encoder.accepts(value)
            return self._with_value(message, part, encoder, encoder.parse(value) if is_json_text else value)
        message_type = str(fields.get(f"{part}_message") or "")
        if part in self._selected_parts:
            encoder = self.encoders[part].for_copy_of(message_type, partial(self._warn_once, f"{part} type"))
            return self._with_value(message, part, encoder, value)
        if (selected := self._messages[part]) and not f".{message_type}".endswith(f".{selected}"):
            self._warn_once(f"{part} type", f"--{part}-message needs --{part}-schema to convert an exported {part}")
        loaded = self._serde.load(schema_id) if isinstance(schema_id, int | str) else None
        if loaded is None:
            raise ValueError(f"the registry has no schema {schema_id}")
        self._exported[loaded.schema.id or loaded.schema.guid] = loaded.definition
        original = self._serde.decode(data, part, message.headers, as_json=True)
        is_same_schema = original is not None and schema_id in (original.schema.id, original.schema.guid)
        if original is not None and is_same_schema and self._is_unedited(part, value, original):
            if self._uses_header and HEADER_NAMES[part] not in dict(message.headers):
                self._warn_once(
                    f"{part} header", f"--schema-header needs --{part}-schema to convert an exported {part}"
                )
            return message  # the original bytes also keep unknown Protobuf fields
        if value is None and (data is not None or not Encoder(loaded).accepts(None)):
            return replace(message, **{part: None})  # type: ignore[arg-type]
        return self._with_value(message, part, Encoder(loaded, message_type), value)

    def _with_value(self, message: Message, part: str, encoder: Encoder, value: Any) -> Message:
        headers = [header for header in message.headers if header[0] != HEADER_NAMES[part]]
        on_truncation = partial(self._warn_once, f"{part} truncated")
        if self._uses_header or not encoder.schema.id:
            data, header = encoder.encode_with_header(value, part, on_truncation)
            headers.append(header)
        else:
            data = encoder.encode(value, on_truncation)
        changes: dict[str, Any] = {part: data, "headers": tuple(headers)}
        return replace(message, **changes)

    def _is_unedited(self, part: str, value: Any, original: Decoded) -> bool:
        """Return whether a value is the JSON form of its original bytes.

        Exports of release 0.2 name no union branches, and round JSON numbers to doubles.
        """
        # Exports up to release 0.13 have the entries of a Protobuf map in any order.
        dumps = partial(exact_json.dumps, sort_keys=original.schema.schema_type == "PROTOBUF")
        text, exact = dumps(value), dumps(original.value)
        if text == exact or text == dumps(without_branch_names(original.value)):
            return True
        if text != dumps(json.loads(exact)):
            return False
        self._warn_once(
            f"{part} rounded",
            f"`{part}` differs from `{part}_base64` only by rounded numbers, so the original bytes are sent. To send "
            f"the rounded numbers, remove `{part}_base64`",
        )
        return True

    def _warn_once(self, kind: str, text: str) -> None:
        if kind not in self._warned:
            self._warned.add(kind)
            warn(f"{text}. This warning is not repeated for later records.")


def _without_schemas(fields: dict[str, Any], encoded_parts: Container[str]) -> dict[str, Any]:
    """Return a copy of a `consume --json` record without its `*_schema_id` and `*_message` fields.

    If the record's key or value has a schema, the `key` or `value` field is set to None. The original bytes in
    `key_base64` and `value_base64` are kept.
    """
    plain = dict(fields)
    for part in PARTS:
        plain.pop(f"{part}_message", None)
        has_schema = plain.pop(f"{part}_schema_id", None) is not None
        if part in plain and (has_schema or (part in encoded_parts and not isinstance(plain[part], str))):
            plain[part] = None
    return plain
