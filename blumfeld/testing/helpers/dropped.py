"""Notice what `produce` does not write although the test has passed it."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from blumfeld.client.producing import Message as WireMessage
from blumfeld.testing.helpers import models, values
from blumfeld.testing.helpers.arguments import Message
from blumfeld.testing.helpers.notices import note_each_test


def note_key_without_value(key: object, record_values: Sequence[object]) -> None:
    """Add a note if `produce` got only a key, which is how client libraries write a tombstone."""
    if key is not None and not record_values:
        note_each_test("produce got a key but no value, so it wrote no record; pass None as the value of a tombstone")


def note_dropped_parts(given: Sequence[Message | WireMessage], written: Sequence[WireMessage]) -> None:
    """Add a note for each way in which a reader would not get the keys and values as the test gave them."""
    has_message = False
    losses: dict[str, None] = {}
    for message, wire in zip(given, written, strict=True):
        items = message.value if isinstance(message.value, list) else [message.value]
        has_message = has_message or any(isinstance(item, Message) for item in items)
        if "pydantic" in sys.modules:
            losses |= dict.fromkeys([*_losses(message.key, wire.key), *_losses(message.value, wire.value)])
    if has_message:
        note_each_test("produce wrote a whole Message, with its key and headers, as a value; use produce_messages")
    if losses:
        note_each_test(f"produce wrote {', and '.join(losses)}; pass a dict with the names and values to write")


def _losses(source: object, written: bytes | None) -> Iterator[str]:
    with suppress(Exception):  # an unusual model must not fail a call that works
        if models.has_alias_or_secret(source):
            yield from models.losses(source, _data(source, written))


def _data(source: object, written: bytes | None) -> Any:
    try:
        return json.loads(written or b"")
    except ValueError:  # a schema has encoded it
        return values.to_data(source)
