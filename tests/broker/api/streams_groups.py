"""A joining request and brokers for tests of the streams group APIs."""

from __future__ import annotations

from typing import Any

from blumfeld.protocol.messages.metadata_log import FeatureLevelRecord
from tests.cluster.fake_cluster import TOPIC
from tests.coordinator.brokers import Brokers
from tests.coordinator.group.streams.members import subtopology, topology

JOINING: dict[str, Any] = {
    "group_id": "g",
    "member_id": "ada",
    "member_epoch": 0,
    "endpoint_information_epoch": 0,
    "rebalance_timeout_ms": 60_000,
    "topology": topology(subtopology("0", TOPIC)),
    "process_id": "p",
}

AT_ONCE = {"group_streams_initial_rebalance_delay_ms": "0", "group_streams_assignment_interval_ms": "0"}


def brokers_with_groups(**settings: str) -> Brokers:
    brokers = Brokers(**AT_ONCE, **settings)
    brokers.world.commit(FeatureLevelRecord(name="streams.version", feature_level=1))
    brokers.world.create_topic([1])
    return brokers
