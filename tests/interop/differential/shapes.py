"""Differential steps that send a basic request for every version of every API."""

from __future__ import annotations

from typing import Any

from blumfeld.protocol.keys import request_class
from tests.broker.sample_requests import CASES, REQUESTS
from tests.interop.differential.barrier import wait_for_metadata
from tests.interop.differential.records import batch, topic_data
from tests.interop.differential.script import Script
from tests.interop.differential.topics import create_topics

ELSEWHERE = (
    "API_VERSIONS",
    "DESCRIBE_CONFIGS",
    "CREATE_TOPICS",
    "DESCRIBE_QUORUM",
    "ADD_RAFT_VOTER",
    "REMOVE_RAFT_VOTER",
    "DESCRIBE_LOG_DIRS",
    "LIST_GROUPS",
    *(key.name for key in REQUESTS if "SHARE" in key.name),
)
"""APIs that other sections compare in detail. Here they would only repeat known differences."""


class Stage:
    """The topic context that the request builders of `sample_requests` expect."""

    def __init__(self, topic: str, topic_id: bytes) -> None:
        self.topic = topic
        self.topic_id = topic_id
        self.epoch = 0


def every_version(script: Script) -> None:
    from blumfeld.protocol.messages.produce import ProduceRequest

    (topic_id,) = create_topics(script, "shapes", partitions=2)
    wait_for_metadata(script)
    script.send_unrecorded(ProduceRequest(acks=-1, timeout_ms=5000, topic_data=[topic_data("shapes", batch())]), 9)
    stage: Any = Stage("shapes", topic_id)
    for key, version in CASES:
        if key.name not in ELSEWHERE:
            request: Any = REQUESTS[key](stage, request_class(key), version)
            if getattr(request, "timeout_ms", 0) > 0:
                request.timeout_ms = 10_000  # Apache Kafka's controller rejects a request that expired in its queue
            script.record(f"shapes/{key.name} {version}", request, version)


SECTIONS = (every_version,)
