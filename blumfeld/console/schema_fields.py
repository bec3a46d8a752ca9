"""Convert schema-encoded record keys and values to and from the JSON text in the produce form.

The functions block while they query the schema registry, so pages call them in a thread.
"""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.console.contents import MAX_JSON_BYTES
from blumfeld.console.examples.example import example_text, to_form_text
from blumfeld.schemas.codecs.codec import Warn
from blumfeld.schemas.serde import Encoder, Serde
from blumfeld.schemas.wire_format import HEADER_NAMES, PARTS, Headers, read_frame


class _Original(NamedTuple):
    data: bytes
    text: str
    encoder: Encoder
    message: str


def _original(serde: Serde, record: Consumed | None, part: str) -> _Original | None:
    """Decode the key or value of the record that is being copied. Return None if it has no schema."""
    data = None if record is None else getattr(record, part)
    if record is None or data is None or len(data) > MAX_JSON_BYTES:
        return None
    frame = read_frame(data, part, record.headers)
    with suppress(ValueError):  # the form then offers the bytes
        if frame is not None and (loaded := serde.load(frame.schema_id)):
            decoded = loaded.decode(frame.body, as_json=True)
            return _Original(data, to_form_text(decoded.value), Encoder(loaded, decoded.message), decoded.message)
    return None


def initial_values(serde: Serde, topic: str, record: Consumed | None, now_ms: int) -> dict[str, str]:
    """Return the prefilled fields of the produce form for a record key or value that uses a registry schema.

    When a record is copied, its key and value are decoded to JSON. For a new record, a part that has a subject gets
    an example, and a note on it in `key_note` or `value_note`. Raises ValueError if a registry lookup fails.
    """
    values: dict[str, str] = {}
    for part in PARTS:
        if original := _original(serde, record, part):
            values |= {part: original.text, f"{part}_as": "schema"}
        elif record is None and (encoder := serde.latest(topic, part)):
            source = f"version {encoder.schema.version} of {topic}-{part}"
            text = example_text(encoder, now_ms)
            note = f"This is an example of {source}."
            if text is None:
                note = f"No valid example could be made from {source}. Enter the {part} as JSON."
            values |= {part: text or "", f"{part}_as": "schema", f"{part}_note": note}
    return values


def encode(
    serde: Serde, topic: str, part: str, text: str, record: Consumed | None, warn: Warn
) -> tuple[bytes, Headers]:
    """Encode a key or value with its schema, and return the bytes and an optional schema header.

    The header is returned only if it is needed to identify the schema. `record` is the record that the user is copying,
    if any. If the user did not edit the text, the record's original bytes are returned. Edited text that is valid for
    the record's schema is encoded with that schema. In all other cases, the latest version of the topic's subject is
    used. Raises ValueError if the text cannot be encoded.
    """
    original = _original(serde, record, part)
    if record is not None and original is not None and text == original.text:
        return original.data, [header for header in record.headers if header[0] == HEADER_NAMES[part]]
    error = ValueError(f"the registry has no subject {topic}-{part}")
    for preferred in [None] if original is None else [original.encoder, None]:
        try:
            if encoder := preferred or serde.latest(topic, part):
                if original is not None:
                    encoder = encoder.for_copy_of(original.message, warn)
                if encoder.schema.id:
                    return encoder.encode(encoder.parse(text), warn), []
                data, header = encoder.encode_with_header(encoder.parse(text), part, warn)
                return data, [header]
        except ValueError as mismatch:
            error = mismatch
    raise ValueError(f"{part}: {error}")
