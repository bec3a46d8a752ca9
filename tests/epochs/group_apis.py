"""Generations and member epochs in a broker's request handlers: request versions and reserved epochs.

Renewing a session does not count as a change here.

Apache Kafka: `GroupMetadataManager` and `OffsetMetadataManager`.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
from blumfeld.protocol.messages.metadata_log import FeatureLevelRecord
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from blumfeld.protocol.messages.sync_group import SyncGroupRequest
from blumfeld.protocol.messages.txn_offset_commit import TxnOffsetCommitRequest
from tests.broker.api import consumer_groups, streams_groups
from tests.cluster.fake_cluster import TOPIC
from tests.epochs.producers import EPOCH, Producer, identity
from tests.epochs.table import Probe, table

HEARTBEATS: dict[str, Any] = {
    "consumer": ConsumerGroupHeartbeatRequest,
    "streams": partial(StreamsGroupHeartbeatRequest, endpoint_information_epoch=0),
}
JOINING = {"consumer": consumer_groups.JOINING, "streams": streams_groups.JOINING}


class Member:
    """The only member of a group, with an open transaction. Each request method returns the error code."""

    def __init__(self, producer: Producer, kind: str) -> None:
        self.brokers, self.call, self.kind = producer.brokers, producer.call, kind
        self.ids: dict[str, Any] = {"group_id": "g", "member_id": "ada"}

    async def join(self) -> int:
        """Create the group unless its kind is `missing`, and return the member's epoch."""
        if self.kind == "missing":
            return 2
        if self.kind == "classic":
            joined = await self.brokers.joined()
            self.ids["member_id"] = joined.member_id
            return joined.generation_id
        feature = "group.version" if self.kind == "consumer" else "streams.version"
        self.brokers.world.commit(FeatureLevelRecord(name=feature, feature_level=1))
        return int((await self.call(HEARTBEATS[self.kind](**JOINING[self.kind]), 0)).member_epoch)

    async def heartbeat(self, epoch: int, version: int) -> Any:
        if self.kind == "classic":
            return (await self.call(HeartbeatRequest(**self.ids, generation_id=epoch), version)).error_code
        return (await self.call(HEARTBEATS[self.kind](**self.ids, member_epoch=epoch), version)).error_code

    async def sync(self, epoch: int, version: int) -> Any:
        return (await self.call(SyncGroupRequest(**self.ids, generation_id=epoch, assignments=[]), version)).error_code

    async def fetch(self, epoch: int, version: int) -> Any:
        group = OffsetFetchRequest.Group(**self.ids, member_epoch=epoch, topics=None)
        return (await self.call(OffsetFetchRequest(groups=[group]), version)).groups[0].error_code

    async def commit(self, epoch: int, version: int, request_type: Any = OffsetCommitRequest, **fields: Any) -> Any:
        partition = request_type.Topic.Partition(partition_index=0, committed_offset=1, committed_metadata="")
        topic = request_type.Topic(
            name=TOPIC, topic_id=self.brokers.world[1].partition().topic_id, partitions=[partition]
        )
        request = request_type(**self.ids, generation_id_or_member_epoch=epoch, topics=[topic], **fields)
        return (await self.call(request, version)).topics[0].partitions[0].error_code

    async def txn_commit(self, epoch: int, version: int) -> Any:
        return await self.commit(epoch, version, TxnOffsetCommitRequest, **identity(EPOCH))


@table(
    """
    kind              api                version | -3       -2       0         n-1       n+1       n         -1
    classic           heartbeat,sync     0,4     | ILLEGAL  ILLEGAL  ILLEGAL   ILLEGAL   ILLEGAL   ok        ILLEGAL
    classic           commit,txn_commit  3,6     | ILLEGAL  ILLEGAL  ILLEGAL   ILLEGAL   ILLEGAL   ok*       ILLEGAL
    consumer,streams  heartbeat          0       | INVALID  INVALID  INVALID   REJOIN    REJOIN    ok        ok*
    consumer,streams  commit             9,10    | STALE    STALE    STALE     STALE     STALE     ok*       STALE
    consumer,streams  fetch              9,10    | STALE    STALE    STALE     STALE     STALE     ok        STALE
    consumer,streams  txn_commit         5       | ILLEGAL  ILLEGAL  ILLEGAL   ILLEGAL   ILLEGAL   ok*       ILLEGAL
    consumer,streams  txn_commit         6       | STALE    STALE    STALE     STALE     STALE     ok*       STALE
    missing           commit             8       | ok*      ok*      ILLEGAL   ILLEGAL   ILLEGAL   ILLEGAL   ok*
    missing           txn_commit         6       | ok*      ok*      NO_GROUP  NO_GROUP  NO_GROUP  NO_GROUP  ok*
    """
)
async def request_versions(kind: str, api: str, version: int) -> Probe:
    """A heartbeat with epoch 0 lacks the fields for joining, and one with epoch -2 lacks an instance ID."""
    producer = await Producer(**streams_groups.AT_ONCE).reach("added")
    member = Member(producer, kind)
    return producer.probe(lambda epoch: getattr(member, api)(epoch, version), await member.join())
