"""Reassigns partitions using admin requests that both Apache Kafka and Blumfeld support."""

from __future__ import annotations

from blumfeld.protocol.messages.alter_partition_reassignments import AlterPartitionReassignmentsRequest
from blumfeld.protocol.messages.elect_leaders import ElectLeadersRequest
from blumfeld.protocol.messages.metadata import MetadataRequest
from tests.helpers.raw import Raw
from tests.helpers.waiting import wait_until

TIMEOUT_S = 60.0


def reassign_topic(address: str, topic: str, replicas: list[int]) -> None:
    """Assign these replicas to every partition of the topic and make the first replica the leader."""
    with Raw(address, TIMEOUT_S) as raw:

        def leaders() -> dict[int, int]:
            request = MetadataRequest(topics=[MetadataRequest.Topic(name=topic)])
            return {found.partition_index: found.leader_id for found in raw.ask(request, 9).topics[0].partitions}

        wait_until(lambda: bool(leaders()), f"topic {topic} exists")
        indexes = sorted(leaders())
        wanted = AlterPartitionReassignmentsRequest.Topic
        places = [wanted.Partition(partition_index=index, replicas=replicas) for index in indexes]
        response = raw.ask(AlterPartitionReassignmentsRequest(topics=[wanted(name=topic, partitions=places)]), 0)
        assert response.error_code == 0, response
        election = ElectLeadersRequest(
            topic_partitions=[ElectLeadersRequest.TopicPartitions(topic=topic, partitions=indexes)]
        )

        def elect_and_check() -> bool:
            raw.ask(election, 2)
            return set(leaders().values()) == {replicas[0]}

        wait_until(elect_and_check, f"broker {replicas[0]} leads {topic}")
