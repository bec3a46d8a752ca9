"""Describe the metadata quorum and the log directories of brokers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from blumfeld.client.errors import check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_log_dirs import DescribeLogDirsRequest, DescribeLogDirsResponse
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest, DescribeQuorumResponse

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

_METADATA: Final = "__cluster_metadata"


@dataclass(frozen=True, slots=True)
class Replica:
    """A replica of the metadata log. `caught_up_ms` is the time when it was last caught up, or -1 if unknown."""

    node_id: int
    is_voter: bool
    is_leader: bool
    end: int
    lag: int
    caught_up_ms: int


@dataclass(frozen=True, slots=True)
class Quorum:
    """The metadata quorum as its leader reports it. `replicas` lists the leader, then voters, then observers."""

    epoch: int
    committed: int
    replicas: list[Replica]


async def quorum(cluster: ClusterClient) -> Quorum:
    """Describe the metadata quorum. Raise UnsupportedByPeer if the cluster does not support DescribeQuorum."""
    kind = DescribeQuorumRequest.Topic
    request = DescribeQuorumRequest(topics=[kind(topic_name=_METADATA, partitions=[kind.Partition(partition_index=0)])])

    async def attempt() -> Quorum:
        answer: DescribeQuorumResponse = await cluster.any_broker(request)
        check(answer.error_code, "describing the metadata quorum", answer.error_message)
        found = answer.topics[0].partitions[0]
        check(found.error_code, "describing the metadata quorum", found.error_message)
        end = max((each.log_end_offset for each in found.current_voters), default=0)
        replicas = [
            Replica(
                each.replica_id,
                is_voter,
                is_voter and each.replica_id == found.leader_id,
                each.log_end_offset,
                max(end - each.log_end_offset, 0),
                each.last_caught_up_timestamp,
            )
            for is_voter, some in ((True, found.current_voters), (False, found.observers))
            for each in some
        ]
        replicas.sort(key=lambda each: (not each.is_leader, not each.is_voter, each.node_id))
        return Quorum(found.leader_epoch, found.high_watermark, replicas)

    return await cluster.retry(attempt)


async def volumes(cluster: ClusterClient, broker: int) -> list[DescribeLogDirsResponse.Result]:
    """Return the online log directories of a broker with their volume sizes, but without their partitions."""
    answer = await cluster.broker(broker, DescribeLogDirsRequest(topics=[]))
    check(answer.error_code, f"log directories of broker {broker}")
    return [each for each in answer.results if each.error_code == ErrorCode.NONE]
