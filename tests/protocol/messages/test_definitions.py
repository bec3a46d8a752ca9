"""Tests that every declaration matches Kafka's definition in names, order, types, versions, tags and defaults."""

from __future__ import annotations

import pytest

from blumfeld.protocol.schema import Message
from tests.interop.java import require_java
from tests.protocol.messages.catalogue import Versioned, all_messages, all_versions
from tests.protocol.messages.definitions import (
    Definition,
    differences,
    jar_definitions,
    kafka_python_definitions,
    versions_of,
)

messages = pytest.mark.parametrize("message", all_messages(), ids=lambda message: message.__name__)


@pytest.fixture(scope="module")
def definitions_in_jars() -> dict[str, Definition]:
    return jar_definitions(tuple(require_java()))


@messages
def test_declaration_matches_the_definition_in_kafka_python(message: type[Message]) -> None:
    definition = kafka_python_definitions().get(message.__name__)
    assert definition is None or differences(message, definition) == []


@pytest.mark.java
@messages
def test_declaration_matches_the_definition_in_the_kafka_jars(
    message: type[Message], definitions_in_jars: dict[str, Definition]
) -> None:
    definition = definitions_in_jars.get(message.__name__)
    assert definition is None or differences(message, definition) == []


@pytest.mark.java
def test_declared_versions_match_the_jars(definitions_in_jars: dict[str, Definition]) -> None:
    defined = {
        Versioned(message, version)
        for message in all_messages()
        if message.__name__ in definitions_in_jars
        for version in versions_of(definitions_in_jars[message.__name__]).all
    }
    assert defined == set(all_versions())
