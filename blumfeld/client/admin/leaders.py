"""Change partition leaders by means of reassignments and elections (KIP-455, KIP-460)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from blumfeld.client.errors import RequestFailed, check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_partition_reassignments import AlterPartitionReassignmentsRequest
from blumfeld.protocol.messages.elect_leaders import ElectLeadersRequest
from blumfeld.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.messages.metadata import MetadataResponse

PREFERRED: Final = 0
UNCLEAN: Final = 1


class Leaders:
    """An admin client for inspecting and changing partition leaders."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster

    async def describe(self, topic: str, partition: int) -> MetadataResponse.Topic.Partition:
        """Return the leader, replicas and ISR of a partition. Raise RequestFailed if the partition does not exist."""
        topic_metadata = await self._cluster.topic(topic, leading=())
        for metadata in topic_metadata.partitions:
            if metadata.partition_index == partition:
                return metadata
        last = len(topic_metadata.partitions) - 1
        raise RequestFailed(
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"{topic}-{partition}", f"the topic has partitions 0 to {last}"
        )

    async def reorder_replicas(self, topic: str, partition: int, replicas: Sequence[int]) -> None:
        """Reorder the replicas of a partition. The first replica becomes the preferred leader."""
        assignment = AlterPartitionReassignmentsRequest.Topic.Partition(
            partition_index=partition, replicas=list(replicas)
        )
        request = AlterPartitionReassignmentsRequest(
            topics=[AlterPartitionReassignmentsRequest.Topic(name=topic, partitions=[assignment])]
        )

        async def attempt() -> None:
            response = await self._cluster.any_broker(request)
            check(response.error_code, f"replicas of {topic}-{partition}", response.error_message)
            for result in response.responses[0].partitions:
                check(result.error_code, f"replicas of {topic}-{partition}", result.error_message)

        await self._cluster.retry(attempt)

    async def move(self, topic: str, partition: int, to: int) -> None:
        """Move the leadership of a partition to the broker whose ID is `to`.

        If that broker is not the leader yet, this makes it the preferred replica and then runs a preferred election.
        Raise RequestFailed if the broker is not in the ISR or the election fails.
        """
        current = await self.describe(topic, partition)
        if current.leader_id == to:
            return
        if to not in current.isr_nodes:
            state = "out of sync" if to in current.replica_nodes else "not a replica"
            raise RequestFailed(
                ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE,
                f"{topic}-{partition}",
                f"broker {to} is {state}; the in-sync replicas are {', '.join(map(str, sorted(current.isr_nodes)))}",
            )
        await self.reorder_replicas(
            topic, partition, [to, *(replica for replica in current.replica_nodes if replica != to)]
        )
        await self.elect(topic, partition, PREFERRED)

    async def elect(self, topic: str, partition: int, kind: int) -> None:
        """Run a PREFERRED or UNCLEAN leader election for a partition.

        If no election is needed, a preferred election succeeds, but an unclean election raises RequestFailed.
        """
        topic_partitions = ElectLeadersRequest.TopicPartitions(topic=topic, partitions=[partition])
        request = ElectLeadersRequest(election_type=kind, topic_partitions=[topic_partitions])

        async def attempt() -> bool:
            response = await self._cluster.any_broker(request)
            check(response.error_code, f"electing a leader of {topic}-{partition}", None)
            result = response.replica_election_results[0].partition_result[0]
            if result.error_code == ErrorCode.ELECTION_NOT_NEEDED:
                return False
            check(result.error_code, f"electing a leader of {topic}-{partition}", result.error_message)
            return True

        if not await self._cluster.retry(attempt) and kind == UNCLEAN:
            reason = "the partition has a leader; an unclean election applies only when no in-sync replica is available"
            raise RequestFailed(ErrorCode.ELECTION_NOT_NEEDED, f"{topic}-{partition}", reason)

    async def epoch_start_offset(self, topic: str, partition: int) -> int:
        """Return the offset at which a partition's current leader epoch starts (KIP-320)."""
        topic_type = OffsetForLeaderEpochRequest.Topic

        async def attempt() -> int:
            current = await self.describe(topic, partition)
            check(current.error_code, f"{topic}-{partition}")
            previous_epoch = topic_type.Partition(partition=partition, leader_epoch=current.leader_epoch - 1)
            request = OffsetForLeaderEpochRequest(topics=[topic_type(topic=topic, partitions=[previous_epoch])])
            response = (await self._cluster.broker(current.leader_id, request)).topics[0].partitions[0]
            check(response.error_code, f"start offset of the current leader epoch of {topic}-{partition}")
            return int(response.end_offset)

        return await self._cluster.retry(attempt)
