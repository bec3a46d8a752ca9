"""Describe the metadata quorum and the log directories of brokers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from blumfeld.client.errors import ClientError, NoController, NodeConnectionError, check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import METADATA_TOPIC
from blumfeld.protocol.messages.describe_log_dirs import DescribeLogDirsRequest, DescribeLogDirsResponse
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest, DescribeQuorumResponse

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

PROBE_TIMEOUT_MS = 3_000
"""How long a broker or the controller may take to show that it is running."""


@dataclass(frozen=True, slots=True)
class Replica:
    """The state of one node's replica of the metadata log.

    `caught_up_ms` is the last time at which the replica was caught up with the leader, or -1 if that is unknown.
    """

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


async def request_quorum(cluster: ClusterClient) -> DescribeQuorumResponse:
    """Send DescribeQuorum once. Raise NoController if it times out, at the client or at the broker."""
    topic_type, what = DescribeQuorumRequest.Topic, "describing the metadata quorum"
    request = DescribeQuorumRequest(
        topics=[topic_type(topic_name=METADATA_TOPIC, partitions=[topic_type.Partition(partition_index=0)])]
    )
    response = await cluster.controller(request, what)
    if response.error_code == ErrorCode.REQUEST_TIMED_OUT:
        raise NoController(what)
    check(response.error_code, what, response.error_message)
    return response


async def lacks_controller(cluster: ClusterClient) -> bool:
    """Return whether a broker responds, but no active controller does. Nothing then fences a dead broker."""
    try:
        await request_quorum(cluster.with_timeouts(0, PROBE_TIMEOUT_MS))
    except (ClientError, NodeConnectionError) as error:
        return isinstance(error, NoController)
    return False


async def quorum(cluster: ClusterClient) -> Quorum:
    """Describe the metadata quorum. Raise UnsupportedByPeer if the cluster does not support DescribeQuorum."""

    async def attempt() -> Quorum:
        response = await request_quorum(cluster)
        partition = response.topics[0].partitions[0]
        check(partition.error_code, "describing the metadata quorum", partition.error_message)
        end = max((replica.log_end_offset for replica in partition.current_voters), default=0)
        replicas = [
            Replica(
                replica.replica_id,
                is_voter,
                is_voter and replica.replica_id == partition.leader_id,
                replica.log_end_offset,
                max(end - replica.log_end_offset, 0),
                replica.last_caught_up_timestamp,
            )
            for is_voter, states in ((True, partition.current_voters), (False, partition.observers))
            for replica in states
        ]
        replicas.sort(key=lambda replica: (not replica.is_leader, not replica.is_voter, replica.node_id))
        return Quorum(partition.leader_epoch, partition.high_watermark, replicas)

    return await cluster.retry(attempt)


async def describe_log_dirs(cluster: ClusterClient, broker: int) -> list[DescribeLogDirsResponse.Result]:
    """Return the online log directories of a broker with their volume sizes, but without their partitions."""
    response = await cluster.broker(broker, DescribeLogDirsRequest(topics=[]))
    check(response.error_code, f"log directories of broker {broker}")
    return [directory for directory in response.results if directory.error_code == ErrorCode.NONE]
