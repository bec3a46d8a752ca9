"""Tests that malformed requests either decode or raise `ProtocolError`, in bounded memory."""

from __future__ import annotations

import random
import tracemalloc
from typing import Any

import pytest

from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.fields import Field
from blumfeld.protocol.keys import REMOVED_KEYS, ApiKey, request_class
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.primitives import MAX_ELEMENTS
from blumfeld.protocol.schema import Message, Struct

MUTATIONS = 40
SAMPLES: dict[str, Any] = {
    "Bool": True,
    "Float64": 1.5,
    "String": "topic",
    "Bytes": b"bytes",
    "Uuid": bytes(range(16)),
    "Records": b"records",
}


def declared_requests() -> list[type[Message]]:
    found: list[type[Message]] = []
    for key in ApiKey:
        if key not in REMOVED_KEYS:
            try:
                found.append(request_class(key))
            except LookupError:
                continue
    return found


def sample(struct: type[Struct], version: int) -> Struct:
    """Build an instance with every field of the version set and two elements in every array."""
    instance: Struct = struct(**{one.name: _content(one, version) for one in struct.fields if version in one.versions})
    return instance


def _content(one: Field, version: int) -> Any:
    kind = one.type
    values = [sample(kind, version) if isinstance(kind, type) else SAMPLES.get(kind, 3) for _ in range(2)]
    return values if one.is_array else values[0]


def mutations(data: bytes, rng: random.Random) -> list[bytes]:
    """Return truncated, extended and randomized copies of `data`, and copies overwritten with extreme lengths."""
    found = [data[: rng.randrange(len(data) + 1)], data + rng.randbytes(3), rng.randbytes(len(data))]
    for _ in range(MUTATIONS):
        damaged = bytearray(data)
        position = rng.randrange(len(data) + 1)
        extreme = rng.choice(
            ["ff", "7f", "80", "00", "ffff", "7fff", "ffffffff", "7fffffff", "ffffffff0f", "8080808080"]
        )
        damaged[position : position + len(extreme) // 2] = bytes.fromhex(extreme)
        found.append(bytes(damaged))
    return found


@pytest.mark.parametrize("request_type", declared_requests(), ids=lambda message: message.__name__)
def test_mutated_request_decodes_or_raises_protocol_error(request_type: type[Message]) -> None:
    rng = random.Random(request_type.__name__)
    rejected = 0
    for version in request_type.VERSIONS.all:
        instance = sample(request_type, version)
        assert isinstance(instance, request_type)
        encoded = instance.encode(version)
        assert request_type.decode(encoded, version) == instance
        for damaged in mutations(encoded, rng):
            try:
                request_type.decode(damaged, version).encode(version)
            except ProtocolError:
                rejected += 1
    assert rejected or not request_type.fields


@pytest.mark.parametrize(
    ("message", "version", "head", "element"),
    [
        (MetadataRequest, 8, "7fffffff", "0000"),  # a huge array of empty names
        (MetadataRequest, 9, "ffffffff0f", "0100"),
        (ProduceRequest, 3, "ffff 0001 00000000 7fffffff", "0000 00000000"),
        (ProduceRequest, 9, "00 0001 00000000 ffffffff0f", "01 01 00"),
    ],
)
@pytest.mark.parametrize("size", [0, 100_000])
def test_huge_array_length_allocates_in_proportion_to_the_input(
    message: type[Message], version: int, head: str, element: str, size: int
) -> None:
    data = bytes.fromhex(head) + bytes.fromhex(element) * (size // (len(bytes.fromhex(element))))
    with pytest.raises(ProtocolError):
        message.decode(data, version)  # Compile the decoder before measuring.
    tracemalloc.start()
    try:
        with pytest.raises(ProtocolError):
            message.decode(data, version)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 200_000 + 100 * len(data)


def names(count: int) -> bytes:
    """Return a Metadata request body with `count` empty topic names."""
    return count.to_bytes(4) + bytes(2 * count) + b"\x01"


@pytest.mark.slow
def test_message_is_limited_to_a_million_elements() -> None:
    tracemalloc.start()
    try:
        MetadataRequest.decode(names(MAX_ELEMENTS // 10), 4)  # Tracing the full count is too slow.
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < (128 << 20) // 10
    decoded = MetadataRequest.decode(names(MAX_ELEMENTS), 4)
    assert decoded.topics is not None
    assert len(decoded.topics) == MAX_ELEMENTS
    with pytest.raises(ProtocolError, match="1000001 elements exceed the limit of 1000000"):
        MetadataRequest.decode(names(MAX_ELEMENTS + 1), 4)


@pytest.mark.slow
def test_nested_elements_and_tagged_fields_count_toward_the_limit() -> None:
    half = b"\0\1a" + (500_000).to_bytes(4) + bytes(500_000 * 8)
    with pytest.raises(ProtocolError, match="500000 elements exceed the limit of 499998"):
        ProduceRequest.decode(bytes.fromhex("ffff 0001 00000000 00000002") + half + half, 3)
    tags = bytes.fromhex("00 0001 00000000 01") + bytes.fromhex("c1843d") + bytes.fromhex("0500") * 1_000_001
    with pytest.raises(ProtocolError, match="tagged fields: 1000001 elements"):
        ProduceRequest.decode(tags, 9)
