"""Match the schema IDs in the `--input` files of `blumfeld crash-test` with the schemas of the seed.

An export has the IDs of its own registry, whereas the registry of a crash test numbers the seed's schemas from 1.

Invariant: an input that the schema with its ID can encode keeps that ID, because a topic can use any subject.
"""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, Any

from blumfeld.client.record_json import InvalidRecordJson
from blumfeld.env.printable import warn
from blumfeld.schemas.wire_format import PARTS, read_frame

if TYPE_CHECKING:
    from blumfeld.cli.records.record_encoding import RecordEncoder
    from blumfeld.cli.servers.crash_test_formats import FileRecord
    from blumfeld.client.producing import Message
    from blumfeld.schemas.serde import Serde


class InputEncoder:
    """The encoder of one topic's inputs. It prints each warning only for the first input that causes it."""

    def __init__(self, encoder: RecordEncoder, serde: Serde) -> None:
        self._encoder = encoder
        self._serde = serde
        self._versions = cache(serde.client.all_versions)
        self._warned: set[str] = set()

    def encode(self, record: FileRecord) -> Message:
        """Convert an input to a record. Raises ValueError."""
        fields = record.fields_to_encode(self._encoder.encoders)
        for part in PARTS:
            if fields.get(f"{part}_schema_id") is not None:
                fields = self._with_usable_id(fields, part, record.source)
        message = self._encoder.from_fields(fields)
        for part in PARTS:
            if frame := read_frame(getattr(message, part), part, message.headers):
                self._check_subject(frame.schema_id, part, record.source)
        return message

    def _with_usable_id(self, fields: dict[str, Any], part: str, source: str) -> dict[str, Any]:
        """Replace an ID that cannot encode the decoded data with that of the subject's latest version that can."""
        subject, schema_id = f"{self._encoder.topic}-{part}", fields[f"{part}_schema_id"]
        error = self._encoding_error(fields, part)
        has_only_bytes = fields.get(part) is None and fields.get(f"{part}_base64") is not None
        if error is None or has_only_bytes or not isinstance(schema_id, int | str):
            return fields
        errors = []
        for version in reversed(self._versions(subject)):
            new_id = version.guid if isinstance(schema_id, str) else version.id  # a GUID stays in its header
            changed = fields | {f"{part}_schema_id": new_id, f"{part}_base64": None}
            if mismatch := self._encoding_error(changed, part):
                errors.append(mismatch)
                continue
            self._warn_once(
                source,
                f"the schema ID {schema_id} {self._describe(schema_id, subject)}, so the {part} is encoded with "
                f"version {version.version} of the seed's {subject}.",
            )
            return changed
        if not errors:
            raise ValueError(f"{error}; add the subject {subject} to the --seed file")
        raise ValueError(error if self._belongs_to(schema_id, subject) else errors[0])

    def _encoding_error(self, fields: dict[str, Any], part: str) -> str | None:
        """Return why the key or the value cannot be encoded, whatever the other one is."""
        own = {name: item for name, item in fields.items() if name.startswith((part, "header"))}
        try:
            self._encoder.from_fields({"value": None} | own)
        except InvalidRecordJson as error:
            return str(error)
        return None

    def _check_subject(self, schema_id: int | str, part: str, source: str) -> None:
        subject, latest = f"{self._encoder.topic}-{part}", self._encoder.encoders.get(part)
        if (latest is not None and latest.schema.id == schema_id) or self._belongs_to(schema_id, subject):
            return
        if latest is not None or self._is_known(schema_id):  # other binary data can also start with a zero byte
            self._warn_once(
                source,
                f"the {part} is sent with the schema ID {schema_id}, which {self._describe(schema_id, subject)}, so "
                f"the service may misread it. To encode it with {subject} from the seed, give the decoded `{part}` "
                f"without `{part}_schema_id`, `{part}_base64` or an ID in a header.",
            )

    def _belongs_to(self, schema_id: int | str, subject: str) -> bool:
        return any(schema_id in (version.id, version.guid) for version in self._versions(subject))

    def _is_known(self, schema_id: int | str) -> bool:
        with suppress(ValueError):  # the schema exists, but has no usable codec
            return self._serde.load(schema_id) is not None
        return True

    def _describe(self, schema_id: int | str, subject: str) -> str:
        if self._belongs_to(schema_id, subject):
            return "does not match the data"
        return "belongs to another subject" if self._is_known(schema_id) else "is unknown"

    def _warn_once(self, source: str, text: str) -> None:
        if text not in self._warned:
            self._warned.add(text)
            warn(f"{source}: {text}")
