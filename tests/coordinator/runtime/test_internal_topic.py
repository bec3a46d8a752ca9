"""When an internal topic cannot be created, every caller fails and each cause is logged once."""

from __future__ import annotations

from typing import Any, cast

import pytest

from blumfeld.coordinator.runtime.internal_topic import InternalTopic, Replication
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest, CreateTopicsResponse


class RejectingController:
    """A fake controller that rejects every CreateTopics request."""

    def __init__(self) -> None:
        self.request_count = 0
        self.reason = "there is one broker"

    async def send(self, request: CreateTopicsRequest, *, timeout_ms: float) -> CreateTopicsResponse:
        self.request_count += 1
        result = CreateTopicsResponse.Topic(
            name=request.topics[0].name,
            error_code=ErrorCode.INVALID_REPLICATION_FACTOR,
            error_message=self.reason,
        )
        return CreateTopicsResponse(topics=[result])


async def test_each_creation_error_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    controller = RejectingController()
    topic = InternalTopic(
        "__it", partitions=1, replication=lambda: Replication(3, {}), configs={}, controller=cast("Any", controller)
    )
    for reason in ("there is one broker", "there are two brokers"):
        controller.reason = reason
        assert [await topic.ensure(60_000) for _ in range(3)] == [False] * 3
    assert controller.request_count == 6
    assert caplog.messages == [
        "Failed to create internal topic __it: there is one broker",
        "Failed to create internal topic __it: there are two brokers",
    ]
