"""Tests against bytes recorded from Apache Kafka's classes."""

from __future__ import annotations

import pytest

from tests.protocol.messages.oracles import disagreements
from tests.protocol.messages.recordings import Recording, recordings


@pytest.mark.parametrize("recording", recordings(), ids=lambda recording: f"{recording.subject}-{recording.release}")
def test_recorded_message_decodes_like_kafka_and_round_trips(recording: Recording) -> None:
    declaration, version = recording.subject
    message = declaration.decode(recording.data, version)
    assert disagreements(message, version, recording.fields) == []
    assert message.encode(version) == recording.data
