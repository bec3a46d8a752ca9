"""Tests that every message round-trips in every version and that independent codecs produce the same bytes.

In the interop tier, bytes, field names and values are also compared with Apache Kafka's own classes.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby
from random import Random

import pytest

from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.protocol.schema import Message, Struct
from tests.interop.java import require_java
from tests.protocol.messages.catalogue import Versioned, all_versions
from tests.protocol.messages.oracles import Kafka, KafkaPython, Kio, Oracle, disagreements
from tests.protocol.messages.random_messages import random_message

ORACLES: tuple[Oracle, ...] = (Kio(), KafkaPython())
VERSIONS = {message: list(versions) for message, versions in groupby(all_versions(), lambda each: each.message)}


@pytest.fixture(params=VERSIONS, ids=lambda message: message.__name__)
def samples(request: pytest.FixtureRequest) -> list[tuple[Versioned, Message]]:
    """Messages of one type in each version: the same four in every run, or fifty new ones with `--full`."""
    seed, count = (Random().getrandbits(32), 50) if request.config.getoption("--full") else (request.param.__name__, 4)
    print(f"seed: {seed!r}")
    random = Random(seed)
    return [(subject, random_message(subject, random)) for subject in VERSIONS[request.param] for _ in range(count)]


@pytest.fixture(scope="module")
def kafka() -> Iterator[Kafka]:
    kafka = Kafka(require_java())
    yield kafka
    kafka.close()


@pytest.mark.slow
def test_message_round_trips_and_matches_the_python_codecs(samples) -> None:
    for subject, message in samples:
        print(subject)
        encoded = message.encode(subject.version)
        decoded = subject.message.decode(encoded, subject.version)
        assert decoded == message
        assert decoded.encode(subject.version) == encoded
        assert b"".join(decoded.encode_parts(subject.version)) == encoded
        if oracles := [oracle for oracle in ORACLES if oracle.has(subject)]:
            bare = without_unknown_tags(decoded).encode(subject.version)
            for oracle in oracles:
                assert oracle.read_and_write(subject, bare) == bare, f"for {oracle.name}"


@pytest.mark.java
def test_message_matches_apache_kafka(kafka: Kafka, samples) -> None:
    for subject, message in samples:
        print(subject)
        encoded = message.encode(subject.version)
        result = kafka.ask(subject, encoded)
        assert result is not None
        assert result.data == encoded
        assert disagreements(message, subject.version, result.fields) == []


def without_unknown_tags(message: Message) -> Message:
    """Remove unknown tagged fields in place, because the Python oracles do not keep them."""
    _drop_unknown_tags(message)
    return message


def _drop_unknown_tags(value: object) -> None:
    if isinstance(value, list):
        for element in value:
            _drop_unknown_tags(element)
    elif isinstance(value, Struct):
        if value.unknown_tagged_fields is not None:
            value.unknown_tagged_fields = None
        for field in type(value).fields:
            _drop_unknown_tags(getattr(value, field.name))


@pytest.mark.java
def test_apache_kafka_oracle_is_available(kafka: Kafka) -> None:
    result = kafka.ask(Versioned(MetadataRequest, 0), bytes.fromhex("00000001 0001 61"))
    assert result is not None
    assert result.fields == {"topics": [{"name": "a"}]}
