"""A joining request and brokers for tests of the consumer group protocol APIs."""

from __future__ import annotations

from typing import Any

from blumfeld.protocol.messages.metadata_log import FeatureLevelRecord
from tests.cluster.fake_cluster import TOPIC
from tests.coordinator.brokers import Brokers

JOINING: dict[str, Any] = {
    "group_id": "g",
    "member_id": "ada",
    "member_epoch": 0,
    "rebalance_timeout_ms": 60_000,
    "subscribed_topic_names": [TOPIC],
    "topic_partitions": [],
}


def brokers_with_groups(**settings: str) -> Brokers:
    brokers = Brokers(**settings)
    brokers.world.commit(FeatureLevelRecord(name="group.version", feature_level=1))
    brokers.world.create_topic([1])
    return brokers
