"""Tests for the framing of metadata log records."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.messages.metadata_log import (
    METADATA_RECORDS,
    FeatureLevelRecord,
    NoOpRecord,
    TopicRecord,
    decode_metadata_record,
    decode_versioned_metadata_record,
    encode_metadata_record,
)
from tests.protocol.messages.catalogue import Versioned, other_messages
from tests.protocol.messages.samples import samples

FEATURE = FeatureLevelRecord(name="metadata.version", feature_level=25)


def test_frame_starts_with_frame_version_type_and_record_version() -> None:
    assert encode_metadata_record(FEATURE, 0) == bytes.fromhex("01 0c 00 11") + b"metadata.version" + b"\x00\x19\x00"


def test_every_record_round_trips_in_every_version() -> None:
    for record_type in METADATA_RECORDS.values():
        for version in record_type.VERSIONS.all:
            for record in samples(Versioned(record_type, version)):
                assert isinstance(record, record_type)
                framed = encode_metadata_record(record, version)
                assert decode_metadata_record(framed) == record
                assert decode_versioned_metadata_record(memoryview(framed)) == (record, version)


def test_frame_header_accepts_non_minimal_varints() -> None:
    framed = encode_metadata_record(FEATURE, 0)
    assert decode_metadata_record(framed) == FEATURE
    assert decode_metadata_record(b"\x01\x8c\x00\x80\x00" + framed[3:]) == FEATURE


def test_every_declared_record_type_is_registered() -> None:
    declared = [m for m in other_messages() if m.__module__ == TopicRecord.__module__]
    assert sorted(METADATA_RECORDS) == sorted(message.KEY for message in declared)
    assert len(METADATA_RECORDS) == 27


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        ("", "truncated"),
        ("01", "truncated"),
        ("02 0c 00", "frame version 2"),
        ("01 06 00 00", r"unknown metadata record type 6 \(version 0\)"),
        ("01 7f 00 00", "type 127"),
        ("01 14 01 00", "no version 1"),
        ("01 14 00", "NoOpRecord v0"),
        ("01 14 00 00 00", "1 unexpected trailing bytes"),
    ],
)
def test_unknown_or_malformed_record_raises_protocol_error(value: str, reason: str) -> None:
    with pytest.raises(ProtocolError, match=reason):
        decode_metadata_record(bytes.fromhex(value))


def test_tagged_fields_of_a_newer_release_are_kept() -> None:
    newer = encode_metadata_record(NoOpRecord(unknown_tagged_fields={7: b"later"}), 0)
    assert encode_metadata_record(decode_metadata_record(newer), 0) == newer
