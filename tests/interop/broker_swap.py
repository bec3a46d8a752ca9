"""Helpers for tests that pass a data directory between Blumfeld and Apache Kafka."""

from __future__ import annotations

import re
from pathlib import Path

from tests.helpers.forked_broker import ForkedBroker
from tests.interop.kafka import ApacheKafka

NO_INDEX_YET = re.compile(r"partition=(empty|__consumer_offsets)-\d+, .*Could not find offset index file")
"""Blumfeld's empty segments have no index files. Apache Kafka creates them and logs a harmless error."""
PARTITION_NOT_ONLINE = re.compile(r"Failed to load metadata from .* because the partition is not online")
"""After a kill, Apache Kafka briefly leads its old partitions until its controller elects leaders again."""
SLOW_EVENT = re.compile(r"Exceptionally slow controller event")
"""Apache Kafka logs this when a busy machine delays its controller. It says nothing about the data."""
NOT_ACTIVE_YET = re.compile(r"Unexpected error handling request .*CONTROLLER_REGISTRATION|RegistrationResponseHandler:")
"""Apache Kafka's controller registers with itself, and retries if it was not active yet."""


def unexpected_errors(theirs: ApacheKafka, *, after_kill: bool) -> list[str]:
    """Return the errors in the log of an Apache Kafka node that took over a data directory, except harmless ones."""
    harmless = [NO_INDEX_YET, NOT_ACTIVE_YET, SLOW_EVENT, *([PARTITION_NOT_ONLINE] if after_kill else [])]
    errors = [line for line in theirs.log.read_text().splitlines() if line.startswith("ERROR")]
    return [line for line in errors if not any(known.search(line) for known in harmless)]


def blumfeld_broker(theirs: ApacheKafka, directory: Path) -> ForkedBroker:
    """Return a Blumfeld broker process that uses an Apache Kafka node's server.properties."""
    return ForkedBroker(
        ["up", "--config", str(theirs.settings)],
        ready_file=str(directory / "ready"),
        log_file=str(directory / "ours.log"),
    )
