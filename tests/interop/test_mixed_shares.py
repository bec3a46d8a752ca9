"""Tests share groups in a cluster of Apache Kafka and Blumfeld brokers.

The partition leader, the share coordinator and the group coordinator can each run on either product and can move.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from blumfeld.testing import Kafka
from tests.helpers.waiting import wait_until
from tests.interop.clients.shares import Java, add_dead_letter_queue, take, wait_for_dead_letter
from tests.interop.kafka_controller import HOST
from tests.interop.mixed_cluster import CONTROLLER, OURS, READY_S, THEIRS, Ports, kafka_broker, nodes, ours
from tests.interop.reassignment import reassign_topic

pytestmark = pytest.mark.java

TOPIC, GROUP, QUEUE = "shared", "sharers", "dlq.shared"
STATES = {
    "share.coordinator.state.topic.replication.factor": "2",
    "share.coordinator.state.topic.min.isr": "1",
    "share.coordinator.state.topic.num.partitions": "2",
    "offsets.topic.replication.factor": "2",
}
PLACES = [
    (OURS, THEIRS, THEIRS),
    (THEIRS, OURS, OURS),
    (OURS, THEIRS, OURS),
    (THEIRS, OURS, THEIRS),
    (OURS, OURS, THEIRS),
]
"""Combinations of partition leader, share coordinator and group coordinator.

The dead letter queue is on the share coordinator's broker.
"""


@pytest.fixture
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    home = tmp_path_factory.mktemp("mixed")
    ports = Ports(CONTROLLER, OURS, THEIRS)
    with ExitStack() as stack:
        for node in (CONTROLLER, OURS):
            stack.enter_context(ours(home, node, {**ports.properties(home, node), **STATES}))
        stack.enter_context(kafka_broker(home, {**ports.properties(home, THEIRS), **STATES}))
        found = f"{HOST}:{ports[OURS]},{HOST}:{ports[THEIRS]}"
        with Kafka(found, timeout_s=READY_S) as kafka:
            wait_until(lambda: nodes(kafka) == {OURS, THEIRS}, "both brokers are registered")
        yield found


def test_share_group_survives_moving_leader_and_coordinators(servers: str) -> None:
    java, address = Java(), servers.split(",")[0]
    with Kafka(servers, timeout_s=READY_S) as kafka:
        kafka.topic(TOPIC, partitions=1)
        add_dead_letter_queue(kafka, GROUP, QUEUE)
        kafka.produce(TOPIC, b"first")
        member = java.member(servers, GROUP, TOPIC, share_acknowledgement_mode="explicit")
        taken = take(member, 1)
        for number, places in enumerate(PLACES):
            values = [record.value for record in taken]
            member.acknowledge("REJECT", values[0])
            member.acknowledge("ACCEPT", *values[1:])
            assert member.commit() == {}, values
            wait_for_dead_letter(kafka, QUEUE, values[0])
            topics = (TOPIC, "__share_group_state", "__consumer_offsets", QUEUE)
            for topic, broker in zip(topics, (*places, places[1]), strict=True):
                reassign_topic(address, topic, [broker, THEIRS if broker == OURS else OURS])
            new = [f"{number}-{n}" for n in range(5)]
            kafka.produce(TOPIC, *[value.encode() for value in new])
            taken = take(member, 5)
            assert [record.value for record in taken] == new, "records were redelivered or skipped"
        member.close()
    java.close()
