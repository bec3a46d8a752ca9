"""Records how Apache Kafka's classes encode the messages that no Python reference library supports.

Usage: `python -m tests.interop.record_messages`. Requires Java. Set $KAFKA_LIBS to use the jars of another release; the
output file is named after the release. Messages already recorded for another release are skipped. Review the diff
before committing it, because tests treat the recording as correct.
"""

from __future__ import annotations

import re

from bench.peers.jars import kafka_jars
from tests.protocol.messages.catalogue import Versioned
from tests.protocol.messages.oracle_gaps import gaps
from tests.protocol.messages.oracles import Kafka
from tests.protocol.messages.recordings import FOLDER, Recording, recordings, write
from tests.protocol.messages.samples import samples


def main() -> None:
    jars = kafka_jars()
    release = "kafka-" + next(found[1] for jar in jars if (found := re.search(r"kafka-clients-([\d.]+)\.jar", jar)))
    elsewhere = {recording.subject for recording in recordings() if recording.release != release}
    kafka = Kafka(jars)
    recorded = [
        recording for subject in gaps() if subject not in elsewhere for recording in record(kafka, subject, release)
    ]
    kafka.close()
    write(FOLDER / f"{release}.jsonl", recorded)
    print(f"{release}: {len(recorded)} samples of {len({recording.subject for recording in recorded})} messages")


def record(kafka: Kafka, subject: Versioned, release: str) -> list[Recording]:
    """Return distinct samples as Apache Kafka encodes them, or none if this release lacks the message."""
    asked = {message.encode(subject.version): None for message in samples(subject)}
    responses = [kafka.ask(subject, data) for data in asked]
    return [
        Recording(subject, response.data, response.fields, release) for response in responses if response is not None
    ]


if __name__ == "__main__":
    main()
