"""Preferred and unclean leader elections (ElectLeaders, KIP-183 and KIP-460)."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.admin.topology import TopicPartition, by_topic
from blumfeld.client.errors import check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.elect_leaders import ElectLeadersRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

PARTITIONS_PER_REQUEST: Final = 1000
"""The maximum number of partitions per request. A controller rejects a request that writes over 10,000 records."""


class ElectionResult(NamedTuple):
    """The result of a leader election for one partition.

    The code ELECTION_NOT_NEEDED means that the preferred replica already leads the partition or, in an unclean
    election, that the partition already has a leader.
    """

    code: ErrorCode
    message: str

    @property
    def has_failed(self) -> bool:
        return self.code not in (ErrorCode.NONE, ErrorCode.ELECTION_NOT_NEEDED)


async def elect_leaders(
    cluster: ClusterClient, partitions: Sequence[TopicPartition], *, unclean: bool = False
) -> dict[TopicPartition, ElectionResult]:
    """Run an election for each partition and return the results.

    Args:
        unclean: Elect an out-of-sync replica for partitions without a leader, which can lose acknowledged records.
            Otherwise, elect the preferred replica if it is in sync.

    Raises:
        RequestFailed: The cluster rejected the whole request.
    """
    results: dict[TopicPartition, ElectionResult] = {}

    async def attempt(request: ElectLeadersRequest) -> None:
        response = await cluster.any_broker(request)
        check(response.error_code, "electing leaders")
        for topic in response.replica_election_results:
            for result in topic.partition_result:
                code = ErrorCode(result.error_code)
                results[TopicPartition(topic.topic, result.partition_id)] = ElectionResult(
                    code, result.error_message or code.text
                )

    for start in range(0, len(partitions), PARTITIONS_PER_REQUEST):
        topics = [
            ElectLeadersRequest.TopicPartitions(topic=topic, partitions=indexes)
            for topic, indexes in by_topic(partitions[start : start + PARTITIONS_PER_REQUEST]).items()
        ]
        await cluster.retry(partial(attempt, ElectLeadersRequest(election_type=int(unclean), topic_partitions=topics)))
    return results
