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

    async def of(self, topic: str, partition: int) -> MetadataResponse.Topic.Partition:
        """Return the leader, replicas and ISR of a partition. Raise RequestFailed if the partition does not exist."""
        found = await self._cluster.topic(topic, leading=())
        for each in found.partitions:
            if each.partition_index == partition:
                return each
        last = len(found.partitions) - 1
        raise RequestFailed(
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"{topic}-{partition}", f"the topic has partitions 0 to {last}"
        )

    async def arrange(self, topic: str, partition: int, replicas: Sequence[int]) -> None:
        """Reorder the replicas of a partition. The first replica becomes the preferred leader."""
        asked = AlterPartitionReassignmentsRequest.Topic.Partition(partition_index=partition, replicas=list(replicas))
        request = AlterPartitionReassignmentsRequest(
            topics=[AlterPartitionReassignmentsRequest.Topic(name=topic, partitions=[asked])]
        )

        async def attempt() -> None:
            answer = await self._cluster.any_broker(request)
            check(answer.error_code, f"replicas of {topic}-{partition}", answer.error_message)
            for each in answer.responses[0].partitions:
                check(each.error_code, f"replicas of {topic}-{partition}", each.error_message)

        await self._cluster.retry(attempt)

    async def move(self, topic: str, partition: int, to: int) -> None:
        """Move leadership to an in-sync replica. Raise RequestFailed if the broker cannot become the leader."""
        now = await self.of(topic, partition)
        if now.leader_id == to:
            return
        if to not in now.isr_nodes:
            state = "out of sync" if to in now.replica_nodes else "not a replica"
            raise RequestFailed(
                ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE,
                f"{topic}-{partition}",
                f"broker {to} is {state}; the in-sync replicas are {', '.join(map(str, sorted(now.isr_nodes)))}",
            )
        await self.arrange(topic, partition, [to, *(each for each in now.replica_nodes if each != to)])
        await self.elect(topic, partition, PREFERRED)

    async def elect(self, topic: str, partition: int, kind: int) -> None:
        """Run a PREFERRED or UNCLEAN election. A preferred election succeeds if the preferred replica already leads."""
        asked = ElectLeadersRequest.TopicPartitions(topic=topic, partitions=[partition])
        request = ElectLeadersRequest(election_type=kind, topic_partitions=[asked])

        async def attempt() -> bool:
            answer = await self._cluster.any_broker(request)
            check(answer.error_code, f"electing a leader of {topic}-{partition}", None)
            found = answer.replica_election_results[0].partition_result[0]
            if found.error_code == ErrorCode.ELECTION_NOT_NEEDED:
                return False
            check(found.error_code, f"electing a leader of {topic}-{partition}", found.error_message)
            return True

        if not await self._cluster.retry(attempt) and kind == UNCLEAN:
            why = "the partition has a leader; an unclean election applies only when no in-sync replica is available"
            raise RequestFailed(ErrorCode.ELECTION_NOT_NEEDED, f"{topic}-{partition}", why)

    async def began(self, topic: str, partition: int) -> int:
        """Return the start offset of the current leader epoch. Records below this offset survived the election
        (KIP-320).
        """
        asked = OffsetForLeaderEpochRequest.Topic

        async def attempt() -> int:
            now = await self.of(topic, partition)
            check(now.error_code, f"{topic}-{partition}")
            before = asked.Partition(partition=partition, leader_epoch=now.leader_epoch - 1)
            request = OffsetForLeaderEpochRequest(topics=[asked(topic=topic, partitions=[before])])
            answer = (await self._cluster.broker(now.leader_id, request)).topics[0].partitions[0]
            check(answer.error_code, f"start offset of the leader epoch of {topic}-{partition}")
            return int(answer.end_offset)

        return await self._cluster.retry(attempt)
