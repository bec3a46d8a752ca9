"""Tests which keys `consume(decode=True)` leaves as bytes, and which mismatches it raises."""

import struct

import pytest

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.schemas.serde import Serde
from blumfeld.schemas.wire_format import HEADER_NAMES, write_schema_id
from blumfeld.testing import RegistryError, SchemaRegistry
from tests.schemas.memory_registry import MemoryRegistry

START_MS = 1772353800000
WINDOWS = {
    "time": struct.pack(">q", START_MS),
    "first": struct.pack(">q", 0),
    "changelog": struct.pack(">qi", START_MS, 3),
    "session": struct.pack(">qq", START_MS + 5, START_MS),
}
FORMATS = {
    "AVRO": ('"string"', b"\x0anorth"),
    "JSON": ('{"type": "string"}', b'"north"'),
    "PROTOBUF": ('syntax = "proto3"; message Key { string region = 1; }', b"\0\n\5north"),
}
"""The text of schema 1, and a key without its schema ID."""
PREFIX = write_schema_id(1)
ID_HEADER = [(HEADER_NAMES["key"], PREFIX)]
KEY = PREFIX + FORMATS["AVRO"][1]
LONG = struct.pack(">q", 20_000_000)
VALUE = write_schema_id(2) + struct.pack("<f", 2.5)


class Registry(MemoryRegistry):
    """A registry in which only the topic `keyed` has a key subject, and that of `secret` may not be read."""

    def __init__(self, kind="AVRO"):
        super().__init__(FORMATS[kind][0], '"float"')
        self._kind = kind

    def request(self, method, *path, **options):
        if path == ("subjects", "keyed-key", "versions"):
            return [1]
        if path == ("subjects", "secret-key", "versions"):
            raise RegistryError("Forbidden", 403, 40301)
        response = super().request(method, *path, **options)
        return response | {"schemaType": self._kind} if path[-1] == 1 else response


def decode(topic, *keys, value=VALUE, headers=(), client=None):
    client = client or Registry()
    registry = SchemaRegistry(client.url)
    registry._serde = Serde(client)
    return registry._decode_records(topic, [Consumed(topic, 0, 0, 0, key, value, headers) for key in keys])


@pytest.mark.parametrize("kind", FORMATS)
@pytest.mark.parametrize("window", WINDOWS)
@pytest.mark.parametrize(("prefix", "headers"), [(PREFIX, []), (b"", ID_HEADER)], ids=["prefix", "header"])
def test_a_windowed_key_stays_bytes(kind, window, prefix, headers):
    key = prefix + FORMATS[kind][1] + WINDOWS[window]
    (record,) = decode("keyed", key, headers=headers, client=Registry(kind))
    assert record.key == key
    assert record.key_schema_id is None
    assert record.value == 2.5


def test_longs_stay_bytes_after_one_lookup_of_the_key_subject():
    client, keys = Registry(), [LONG, *(LONG + window for window in WINDOWS.values())]
    assert [record.key for record in decode("plain", *keys, client=client)] == keys
    assert client.requests == len(client.texts) + 1


def test_a_decodable_key_of_eight_bytes_is_decoded():
    assert decode("plain", PREFIX + b"\4ab")[0].key == "ab"


@pytest.mark.parametrize(
    ("topic", "key", "headers"),
    [
        pytest.param("keyed", LONG, [], id="a long despite a key subject"),
        pytest.param("keyed", LONG + WINDOWS["time"], [], id="a windowed long despite a key subject"),
        pytest.param("plain", LONG, ID_HEADER, id="an ID in a header"),
        pytest.param("plain", LONG[:-1], [], id="seven bytes"),
        pytest.param("plain", LONG + b"\0", [], id="nine bytes"),
        pytest.param("plain", KEY[:-1] + WINDOWS["time"], [], id="a damaged key with a window"),
        pytest.param("plain", KEY + bytes(9), [], id="a suffix of another size"),
        pytest.param("plain", KEY + b"trailing", [], id="a suffix that is no time"),
    ],
)
def test_any_other_mismatch_of_a_key_is_raised(topic, key, headers):
    with pytest.raises(ValueError, match=f"cannot deserialize the key at offset 0 of {topic}-0: .*Avro schema 1"):
        decode(topic, key, headers=headers)


@pytest.mark.parametrize("value", [LONG, KEY + WINDOWS["time"]])
def test_every_mismatch_of_a_value_is_raised(value):
    with pytest.raises(ValueError, match="cannot deserialize the value"):
        decode("plain", None, value=value)


def test_a_subject_that_cannot_be_read_is_not_missing():
    with pytest.raises(RegistryError, match="Forbidden"):
        decode("secret", LONG)
