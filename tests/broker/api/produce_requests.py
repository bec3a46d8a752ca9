"""Builds Produce requests."""

from __future__ import annotations

from typing import Any

from blumfeld.protocol.messages.produce import ProduceRequest

_Data = ProduceRequest.Topic.Partition


def request(
    *data: tuple[int, Any],
    acks: int = 1,
    topic: str = "t",
    topic_id: bytes = bytes(16),
    timeout_ms: int = 1000,
    transactional_id: str | None = None,
) -> ProduceRequest:
    return ProduceRequest(
        transactional_id=transactional_id,
        acks=acks,
        timeout_ms=timeout_ms,
        topic_data=[
            ProduceRequest.Topic(
                name=topic,
                topic_id=topic_id,
                partition_data=[_Data(index=index, records=records) for index, records in data],
            )
        ],
    )
