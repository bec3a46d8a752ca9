"""Find an unwanted key or value that cannot match, because all records of its topic have another encoding.

An encoding is guessed from the bytes, so the result is a note and never a verdict.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from blumfeld.schemas.wire_format import HEADER_NAMES, read_frame
from blumfeld.testing.helpers.matching.decoding import Undecodable, decode, decode_json

if TYPE_CHECKING:
    from blumfeld.client.consumer.consumer import Consumed
    from blumfeld.schemas.serde import Serde

_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x08\x0e-\x1f]")


class Encodings:
    """The keys or the values of a topic, except for null and empty ones. It is false if there are none.

    Each public method explains why one kind of expected value cannot match, or returns an empty string.
    """

    def __init__(self, part: str, records: Sequence[Consumed], serde: Serde | None) -> None:
        self._part = part
        self._serde = serde
        self._with_schema: list[Consumed] = []
        self._plain: list[bytes] = []
        for record in records:
            data = getattr(record, part)
            if read_frame(data, part, record.headers):
                self._with_schema.append(record)
            elif data:
                self._plain.append(data)

    def __bool__(self) -> bool:
        return bool(self._with_schema or self._plain)

    def against_structure(self) -> str:
        """Check a dict, a list, a model, or a predicate for decoded data."""
        if self._with_schema or any(decode_json(data, self._part) is not data for data in self._plain):
            return ""
        return (
            f"no {self._part} is JSON or has a schema ID, so none could match; "
            "pass text, bytes, a Protobuf message, or a predicate without decode=True"
        )

    def against_message(self, message: Any) -> str:
        """Check a Protobuf message, which also matches its JSON form."""
        if not self.against_structure():
            return ""
        for data in self._plain:
            with suppress(Exception):  # Protobuf's DecodeError
                type(message).FromString(data)
                return ""
        return f"no {self._part} is Protobuf or JSON, so none could match; pass text, bytes or a predicate"

    def against_text(self, expected: str) -> str:
        """Check a string, which is compared with the decoded form of data that has a schema."""
        return "" if self._with_schema else self.against_bytes(expected.encode())

    def against_bytes(self, expected: bytes) -> str:
        """Check bytes, which are always compared with the stored form."""
        part = self._part
        if not expected or any(self._could_hold(record, expected) for record in self._with_schema):
            return ""
        if self._has_known_prefix(expected):
            return f"the expected bytes start with a schema ID, and no {part} does; pass the {part} without encoding it"
        if _is_text(expected) in map(_is_text, self._plain):
            return ""
        if self._with_schema:
            return (
                f"the {part}s are encoded with a schema, unlike the expected bytes; "
                "pass text or a dict, which a client with a registry compares with the decoded form"
            )
        if _is_text(expected):
            return f"the expected {part} is text, and every {part} is binary; pass the encoded bytes or a predicate"
        return f"the expected {part} is binary, and every {part} is text; pass text, a dict or a predicate"

    def _could_hold(self, record: Consumed, expected: bytes) -> bool:
        """Return whether bytes may have the encoding of a record that has a schema ID."""
        if not dict(record.headers).get(HEADER_NAMES[self._part]):
            return expected.startswith(b"\0")  # a big-endian number can also look like a schema ID
        if self._serde is None:
            return True
        changes: dict[str, Any] = {self._part: expected}
        return self._is_decodable(replace(record, **changes)) or not self._is_decodable(record)

    def _is_decodable(self, record: Consumed) -> bool:
        try:
            return decode(self._serde, record, self._part) is not None
        except Undecodable:
            return False

    def _has_known_prefix(self, data: bytes) -> bool:
        frame = read_frame(data)
        return frame is not None and self._serde is not None and self._serde.load(frame.schema_id) is not None


def _is_text(data: bytes) -> bool:
    try:
        return _CONTROL_CHARACTER.search(data.decode()) is None
    except UnicodeDecodeError:
        return False
