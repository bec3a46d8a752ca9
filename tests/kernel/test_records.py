"""Both forms of the kernel encode and decode the records that random mutation rarely produces."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from blumfeld.kernel import kernel
from blumfeld.protocol.primitives import encode_varint
from blumfeld.protocol.records import Header, Record
from tests.kernel import record_oracle
from tests.kernel.agreement import check_decoding, compare, source

STEPS = source.STEPS_PER_PAUSE
in_both_forms = pytest.mark.parametrize("form", [kernel, source], ids=["imported", "interpreted"])
MAX_WIDTHS = {"timestamp": 10} | dict.fromkeys(["size", "offset", "key", "value", "headers", "name", "header"], 5)
"""The varints of a record, and the number of bytes that each may have."""


def encode(form, records, base_timestamp=0):
    return form.encode_records(records, 0, base_timestamp, lambda: None)


def with_long_varint(record, padded, width, last_byte=0):
    """Encode a small record, and extend its one-byte varint `padded` to `width` bytes."""

    def varint(name, number):
        short = encode_varint(number)
        return bytes([short[0] | 0x80, *[0x80] * (width - 2), last_byte]) if name == padded else short

    def field(name, data):
        return varint(name, -1) if data is None else varint(name, len(data)) + data

    body = b"\0" + varint("timestamp", record.timestamp) + varint("offset", record.offset)
    body += field("key", record.key) + field("value", record.value) + varint("headers", len(record.headers))
    for name, value in record.headers:
        body += field("name", name.encode()) + field("header", value)
    return field("size", body)


def test_a_few_mutated_batches_agree_with_the_oracle():
    tally = compare(kernel, seed=3, batches=100)
    assert min(tally["valid"], tally["invalid"]) > 20


@pytest.mark.parametrize("data", [None, b"", b"tea"])
@pytest.mark.parametrize(("name", "max_width"), MAX_WIDTHS.items())
def test_an_overlong_varint_is_valid_up_to_the_width_of_its_type(name, max_width, data):
    record = Record(1, -2, data, data, (Header("h", data),))
    for width in range(2, max_width + 1):
        assert check_decoding(kernel, with_long_varint(record, name, width), 1).records == [record]
    assert check_decoding(kernel, with_long_varint(record, name, max_width + 1), 1).is_corrupt


def test_an_overlong_zero_means_no_headers():
    record = Record(0, 0, None, b"tea")
    assert check_decoding(kernel, with_long_varint(record, "headers", 2), 1).records == [record]


@pytest.mark.parametrize(("name", "largest_last_byte"), [("offset", 0x0F), ("timestamp", 0x01)])
def test_a_varint_may_not_exceed_the_bits_of_its_type(name, largest_last_byte):
    record, width = Record(0, 0, None, None), MAX_WIDTHS[name]
    assert not check_decoding(kernel, with_long_varint(record, name, width, largest_last_byte), 1).is_corrupt
    assert check_decoding(kernel, with_long_varint(record, name, width, largest_last_byte + 1), 1).is_corrupt


@pytest.mark.parametrize(
    ("stored", "key"), [(b"a\xffb", "a\ufffdb"), (b"a\xe2\x82", "a\ufffd"), (b"\xed\xa0\x80", "\ufffd" * 3)]
)
def test_invalid_utf_8_in_a_header_key_is_replaced(stored, key):
    data = encode(source, [Record(0, 0, None, None, (Header("KEY", None),))]).replace(b"KEY", stored)
    [record] = check_decoding(kernel, data, 1).records
    assert record.headers == (Header(key, None),)


def test_the_record_before_a_damaged_one_is_returned():
    record = Record(0, 0, b"k", b"v", (Header("", b"v"),))
    data = encode(source, [record])
    for at in range(len(data)):
        assert check_decoding(kernel, data + data[:at], 2).records == [record]
        for byte in (0, 1, 2, 3, 0x7E, 0x80, 0xFF):
            damaged = data[:at] + bytes([byte]) + data[at + 1 :]
            assert check_decoding(kernel, data + damaged, 2).records[0] == record


@pytest.mark.parametrize(("append_time", "timestamp"), [(None, 107), (0, 0), (-1, -1), (500, 500)])
def test_an_append_time_replaces_the_timestamp(append_time, timestamp):
    data = encode(source, [Record(2, 7, None, None)])
    assert check_decoding(kernel, data, 1, 40, 100, append_time).records == [Record(42, timestamp, None, None)]


@in_both_forms
@pytest.mark.parametrize(
    ("records", "headers", "pauses"),
    [
        (0, 0, 0),
        (STEPS - 1, 0, 0),
        (STEPS, 0, 1),
        (2 * STEPS - 1, 0, 1),
        (2 * STEPS, 0, 2),
        (STEPS // 2 - 1, 1, 0),
        (STEPS // 2, 1, 1),
        (1, STEPS - 2, 0),
        (1, STEPS - 1, 1),  # after the record
        (1, STEPS, 2),  # also among its headers
        (1, 2 * STEPS - 1, 2),
        (1, 2 * STEPS, 3),
    ],
)
def test_encoding_pauses_for_records_and_headers(form, records, headers, pauses):
    record, calls = Record(0, 0, None, None, (Header("h", None),) * headers), []
    form.encode_records([record] * records, 0, 0, lambda: calls.append(None))
    assert len(calls) == pauses


@in_both_forms
@pytest.mark.parametrize("data", [b"", b"tea"])
@pytest.mark.parametrize("kind", [bytearray, memoryview])
def test_a_buffer_is_encoded_like_bytes(form, kind, data):
    def records(field):
        return [Record(0, 0, field, field, (Header("h", field),))]

    assert encode(form, records(kind(data))) == record_oracle.encode_records(records(data), 0, 0)


@dataclass(frozen=True)
class Integer:
    """An integer that is no `int`, like NumPy's."""

    number: int

    def __index__(self):
        return self.number

    def __sub__(self, other):
        return Integer(self.number - int(other))


@in_both_forms
@pytest.mark.parametrize("delta", [0, -1, 64, 2**13, 2**62])
def test_an_integer_like_timestamp_is_encoded_like_an_int(form, delta):
    expected = record_oracle.encode_records([Record(0, 5 + delta, None, None)], 0, 5)
    assert encode(form, [Record(0, Integer(5 + delta), None, None)], Integer(5)) == expected


@in_both_forms
def test_a_fractional_timestamp_is_not_rounded(form):
    with pytest.raises(TypeError):
        encode(form, [Record(0, 1.5, None, None)])
