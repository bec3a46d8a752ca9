"""When an internal topic cannot be created, every caller fails and each cause is logged once."""

from __future__ import annotations

from typing import Any, cast

import pytest

from blumfeld.cluster.controller.default_replication import TARGET_FACTOR, TARGET_MIN_ISR
from blumfeld.coordinator.runtime.internal_topic import InternalTopic, Replication
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest, CreateTopicsResponse


class RejectingController:
    """A fake controller that rejects every CreateTopics request."""

    def __init__(self) -> None:
        self.request_count = 0
        self.configs: dict[str, str | None] = {}
        self.error = ErrorCode.INVALID_REPLICATION_FACTOR
        self.reason = "there is one broker"

    async def send(self, request: CreateTopicsRequest, *, timeout_ms: float) -> CreateTopicsResponse:
        self.request_count += 1
        self.configs = {config.name: config.value for config in request.topics[0].configs}
        result = CreateTopicsResponse.Topic(
            name=request.topics[0].name,
            error_code=self.error,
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


async def test_creation_is_repeated_without_the_configs_that_apache_kafka_rejects() -> None:
    controller = RejectingController()
    controller.error = ErrorCode.INVALID_CONFIG
    replication = Replication(1, {TARGET_FACTOR: "3", "min.insync.replicas": "1", TARGET_MIN_ISR: "2"})
    configs = {"cleanup.policy": "compact"}
    topic = InternalTopic("__it", partitions=1, replication=lambda: replication, configs=configs, controller=controller)
    await topic.ensure(60_000)
    assert controller.request_count == 2
    assert controller.configs == {"cleanup.policy": "compact", "min.insync.replicas": "1"}
