"""A minimal DER parser for certificates and key stores.

Malformed input raises ValueError.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

_LONG = 0x80
_LONGEST_LENGTH = 4


class Element(NamedTuple):
    """A DER element: its tag, its content and its complete encoding."""

    tag: int
    content: bytes
    whole: bytes


def elements(data: bytes) -> Iterator[Element]:
    """Yield the consecutive DER elements in `data`."""
    at = 0
    while at < len(data):
        found = _element(data, at)
        yield found
        at += len(found.whole)


def children(data: bytes) -> list[Element]:
    """Return the members of the DER sequence or set in `data`."""
    return list(elements(_element(data, 0).content))


def _element(data: bytes, at: int) -> Element:
    if at + 2 > len(data):
        raise ValueError("truncated DER data")
    length, begins = data[at + 1], at + 2
    if length >= _LONG:
        count = length - _LONG
        length = int.from_bytes(data[begins : begins + count], "big")
        begins += count
        if not 0 < count <= _LONGEST_LENGTH:
            raise ValueError("invalid DER length")
    ends = begins + length
    if ends > len(data):
        raise ValueError("truncated DER data")
    return Element(data[at], data[begins:ends], data[at:ends])


def object_identifier(content: bytes) -> str:
    """Decode the content of an OBJECT IDENTIFIER into dotted form, such as `2.5.4.3`."""
    numbers, value = [], 0
    for byte in content:
        value = value << 7 | byte & 0x7F
        if byte < _LONG:
            numbers.append(value)
            value = 0
    if not numbers:
        raise ValueError("empty object identifier")
    first = min(numbers[0] // 40, 2)
    return ".".join(map(str, (first, numbers[0] - 40 * first, *numbers[1:])))
