"""Generates random messages from their declarations. Hypothesis would need several times as long for so many types.

Values stay in ranges that every oracle supports: kio converts durations, timestamps and error codes to Python objects,
so those are limited, and floats are finite.
"""

from __future__ import annotations

import sys
from random import Random
from typing import Any

from blumfeld.protocol.fields import Field
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.protocol.schema import Message, Struct
from tests.protocol.messages.catalogue import Versioned

MAX_ELEMENTS = 2
UNKNOWN_TAGS = (100, 127, 128, 20_000)
"""Undeclared tags whose varints take one to three bytes."""
LATEST_TIME_MS = 4_000_000_000_000
TEXTS = ("", "a", "\0", "topic-0", "Käfer", "虫", "🪲", "x" * 126, "x" * 127, "y" * 300)
INTEGER_RANGES = {
    **{f"Int{bits}": (-(2 ** (bits - 1)), 2 ** (bits - 1) - 1) for bits in (8, 16, 32, 64)},
    **{f"UInt{bits}": (0, 2**bits - 1) for bits in (16, 32)},
}


def random_message(subject: Versioned, random: Random) -> Message:
    """Return a message that is valid in the given version."""
    return _struct(subject.message, subject, random)


def _struct(declaration: type[Struct], subject: Versioned, random: Random) -> Any:
    fields = [field for field in declaration.fields if subject.version in field.versions]
    values = {field.name: _value(field, subject, random) for field in fields}
    if subject.is_flexible and (tags := random.sample(UNKNOWN_TAGS, random.choice((0, 0, 1, 2)))):
        values["unknown_tagged_fields"] = {tag: _bytes(random) for tag in tags}
    return declaration(**values)


def _value(field: Field, subject: Versioned, random: Random) -> Any:
    if subject.version in field.tagged and random.random() < 1 / 3:
        return field.default() if callable(field.default) else field.default
    if subject.version in field.nullable and random.random() < 1 / 3:
        return None
    if field.is_array:
        return [_element(field, subject, random) for _ in range(random.randint(0, MAX_ELEMENTS))]
    return _element(field, subject, random)


def _element(field: Field, subject: Versioned, random: Random) -> Any:
    match field.type:
        case type():
            return _struct(field.type, subject, random)
        case _ if field.name.endswith("error_code"):
            return random.randint(-1, 110)
        case "Int64" if "time" in field.name or field.name.endswith("_ms"):
            return random.randint(0, LATEST_TIME_MS)
        case "Bool":
            return random.choice((False, True))
        case "Float64":
            return random.choice((0.0, sys.float_info.min, sys.float_info.max, random.uniform(-1e9, 1e9)))
        case "String":
            return random.choice(TEXTS)
        case "Bytes" | "Records":
            return _bytes(random)
        case "Uuid":
            return random.choice((ZERO_UUID, random.randbytes(16)))
    low, high = INTEGER_RANGES[field.type]
    return random.choice((low, high, random.randint(0, 20), random.randint(low, high)))


def _bytes(random: Random) -> bytes:
    return random.randbytes(random.choice((0, 1, 8, 126, 127, 128)))
