"""Delete all records of a topic while keeping the topic, its configs and its committed offsets."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.client.consumer.consumer import LATEST, Consumer
from blumfeld.client.errors import check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.delete_records import DeleteRecordsRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

_CAUSES = {
    ErrorCode.POLICY_VIOLATION: "records cannot be deleted because the topic's cleanup.policy does not include delete; "
    "change the policy or delete the topic",
    ErrorCode.INVALID_TOPIC_EXCEPTION: "records of internal topics cannot be deleted",
}


async def purge_topic(cluster: ClusterClient, name: str) -> None:
    """Advance the log start offset of each partition to its current high watermark.

    The high watermarks are read once, before any deletion. As a result, nothing is deleted if a partition is offline,
    and a retried request does not delete records that were produced in the meantime.

    Raises:
        ClientError: A partition has no leader, or the cluster rejects the request.
    """
    ends = await Consumer(cluster).offsets(name, None, LATEST)

    async def attempt() -> None:
        by_leader: dict[int, list[DeleteRecordsRequest.Topic.Partition]] = {}
        for partition in (await cluster.topic_now(name)).partitions:
            index = partition.partition_index
            if index in ends:
                target = DeleteRecordsRequest.Topic.Partition(partition_index=index, offset=ends[index])
                by_leader.setdefault(partition.leader_id, []).append(target)
        for leader, partitions in by_leader.items():
            topic = DeleteRecordsRequest.Topic(name=name, partitions=partitions)
            request = DeleteRecordsRequest(topics=[topic], timeout_ms=cluster.request_timeout_ms // 2)
            for result in (await cluster.broker(leader, request)).topics[0].partitions:
                check(result.error_code, f"purging {name}-{result.partition_index}", _CAUSES.get(result.error_code))

    await cluster.retry(attempt)
