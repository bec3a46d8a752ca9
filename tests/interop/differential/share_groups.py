"""Differential steps for share groups (KIP-932): members, acknowledgements, state, offsets and errors."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_share_group_offsets import AlterShareGroupOffsetsRequest
from blumfeld.protocol.messages.delete_groups import DeleteGroupsRequest
from blumfeld.protocol.messages.delete_share_group_offsets import DeleteShareGroupOffsetsRequest
from blumfeld.protocol.messages.delete_share_group_state import DeleteShareGroupStateRequest
from blumfeld.protocol.messages.describe_groups import DescribeGroupsRequest
from blumfeld.protocol.messages.describe_share_group_offsets import DescribeShareGroupOffsetsRequest
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from blumfeld.protocol.messages.initialize_share_group_state import InitializeShareGroupStateRequest
from blumfeld.protocol.messages.list_groups import ListGroupsRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.messages.read_share_group_state import ReadShareGroupStateRequest
from blumfeld.protocol.messages.read_share_group_state_summary import ReadShareGroupStateSummaryRequest
from blumfeld.protocol.messages.share_acknowledge import ShareAcknowledgeRequest
from blumfeld.protocol.messages.share_fetch import ShareFetchRequest
from blumfeld.protocol.messages.share_group_describe import ShareGroupDescribeRequest
from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from blumfeld.protocol.messages.write_share_group_state import WriteShareGroupStateRequest
from tests.helpers.waiting import wait_until
from tests.interop.differential.barrier import wait_for_metadata
from tests.interop.differential.groups import is_loaded, join_request
from tests.interop.differential.records import batch, topic_data
from tests.interop.differential.script import LOAD_TIMEOUT_S, Script
from tests.interop.differential.topics import create_topics

GROUP, TOPIC = "sharers", "shared"
STATES_GROUP = "states"
ACCEPT, RELEASE, REJECT = 1, 2, 3
NOT_LOADED = (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.NOT_COORDINATOR)


def heartbeat_request(member: str = "ada", epoch: int = 0, **more: Any) -> ShareGroupHeartbeatRequest:
    """Build a heartbeat request. At epoch 0 it includes the subscription."""
    fields: dict[str, Any] = {"group_id": GROUP, "member_id": member, "member_epoch": epoch}
    if epoch == 0:
        fields["subscribed_topic_names"] = [TOPIC]
    return ShareGroupHeartbeatRequest(**(fields | more))


class Fetcher:
    """A member's share session."""

    def __init__(self, script: Script, topic_id: bytes, member: str = "ada") -> None:
        self.script, self.topic_id, self.member = script, topic_id, member
        self.epoch = 0

    def fetch(
        self,
        step: str | None,
        acknowledgements: Iterable[tuple[int, int, list[int]]] = (),
        partition: int = 0,
        **more: Any,
    ) -> Any:
        """Send a ShareFetch request with acknowledgements for earlier records."""
        kind = ShareFetchRequest.Topic.Partition
        batches = [
            kind.AcknowledgementBatch(first_offset=f, last_offset=e, acknowledge_types=k)
            for f, e, k in acknowledgements
        ]
        parts = [kind(partition_index=partition, acknowledgement_batches=batches)]
        fields: dict[str, Any] = {
            "group_id": GROUP,
            "member_id": self.member,
            "share_session_epoch": self.epoch,
            "max_wait_ms": 300,
            "min_bytes": 1,
            "max_bytes": 1 << 20,
            "max_records": 100,
            "batch_size": 100,
            "topics": [ShareFetchRequest.Topic(topic_id=self.topic_id, partitions=parts)],
            "forgotten_topics_data": [],
        }
        return self._ask(step, ShareFetchRequest(**(fields | more)), more.get("share_session_epoch"))

    def acknowledge(
        self, step: str, *acknowledgements: tuple[int, int, list[int]], partition: int = 0, **more: Any
    ) -> Any:
        kind = ShareAcknowledgeRequest.Topic.Partition
        batches = [
            kind.AcknowledgementBatch(first_offset=f, last_offset=e, acknowledge_types=k)
            for f, e, k in acknowledgements
        ]
        parts = [kind(partition_index=partition, acknowledgement_batches=batches)]
        fields: dict[str, Any] = {
            "group_id": GROUP,
            "member_id": self.member,
            "share_session_epoch": self.epoch,
            "topics": [ShareAcknowledgeRequest.Topic(topic_id=self.topic_id, partitions=parts)],
        }
        return self._ask(step, ShareAcknowledgeRequest(**(fields | more)), more.get("share_session_epoch"))

    def _ask(self, step: str | None, request: Any, epoch: int | None) -> Any:
        response = (
            self.script.send_unrecorded(request, 1) if step is None else self.script.record(f"share/{step}", request, 1)
        )
        if epoch is None and response is not None and not response.error_code:
            self.epoch += 1
        return response


def share_members(script: Script) -> None:
    create_topics(script, TOPIC, partitions=2)
    wait_for_metadata(script)
    wait_until(lambda: is_loaded(script), timeout_s=LOAD_TIMEOUT_S)

    def beat(step: str, request: ShareGroupHeartbeatRequest) -> Any:
        return script.record(f"share group/{step}", request, 1)

    def describe(step: str, *groups: str) -> None:
        asking = ShareGroupDescribeRequest(group_ids=list(groups), include_authorized_operations=True)
        script.record(f"share group/describe: {step}", asking, 1)

    beat("no group", heartbeat_request(group_id=""))
    beat("no member id", heartbeat_request(""))
    beat("empty rack", heartbeat_request(rack_id=" "))
    beat("no subscription", heartbeat_request(subscribed_topic_names=None))
    beat("subscribes to nothing", heartbeat_request(subscribed_topic_names=[]))
    beat("epoch -2", heartbeat_request(epoch=-2))
    beat("unknown group", heartbeat_request(epoch=3))
    beat("leaving an unknown group", heartbeat_request(epoch=-1))
    response = script.send_unrecorded(heartbeat_request(), 1)
    wait_until(lambda: _has_all(script, response))
    describe("stable", GROUP, "unheard of", "")
    epoch = (
        script.send_unrecorded(heartbeat_request(epoch=response.member_epoch), 1).member_epoch or response.member_epoch
    )
    beat("epoch too high", heartbeat_request(epoch=epoch + 9))
    beat("unknown member", heartbeat_request("nobody", epoch))
    script.record("share group/listed", ListGroupsRequest(states_filter=["stable"], types_filter=["Share"]), 5)
    script.record("share group/as a classic one", DescribeGroupsRequest(groups=[GROUP]), 6)
    script.record("share group/joined by a classic member", join_request(GROUP), 9)
    script.record("share group/deleted with members", DeleteGroupsRequest(groups_names=[GROUP]), 2)
    script.send_unrecorded(join_request("classic, not shared"), 3)
    beat("a group of others", heartbeat_request(group_id="classic, not shared"))


def _has_all(script: Script, response: Any) -> bool:
    """Send a heartbeat, merge its response into the previous one, and return whether partitions are assigned."""
    latest = script.send_unrecorded(heartbeat_request(epoch=response.member_epoch), 1)
    response.member_epoch = latest.member_epoch
    if latest.assignment is not None:
        response.assignment = latest.assignment
    return response.assignment is not None and bool(response.assignment.topic_partitions)


def share_records(script: Script) -> None:
    (topic_id,) = create_topics(script, "given-out", partitions=2)
    config = IncrementalAlterConfigsRequest.Resource.Config(
        name="share.auto.offset.reset", config_operation=0, value="earliest"
    )
    group = IncrementalAlterConfigsRequest.Resource(resource_type=32, resource_name=GROUP, configs=[config])
    script.record("share/earliest", IncrementalAlterConfigsRequest(resources=[group], validate_only=False), 1)
    wait_for_metadata(script)
    joined = script.send_unrecorded(heartbeat_request("eve", subscribed_topic_names=["given-out"]), 1)
    wait_until(lambda: bool(_states(script, topic_id)))
    for _ in range(6):
        script.send_unrecorded(
            ProduceRequest(acks=1, timeout_ms=10_000, topic_data=[topic_data("given-out", batch())]), 9
        )
    eve = Fetcher(script, topic_id, "eve")
    eve.fetch("no group", group_id=None)
    eve.fetch("no member", member_id="")
    eve.fetch("unknown session", share_session_epoch=5)
    eve.fetch("acknowledges in its first request", [(0, 0, [ACCEPT])])
    wait_until(lambda: bool(_acquired(eve.fetch(None))))
    eve.fetch("wrong epoch", share_session_epoch=77)
    eve.fetch("nothing left")
    eve.fetch("a partition that is none", partition=9)
    eve.acknowledge("accepted", (0, 1, [ACCEPT]))
    eve.acknowledge("accepted again", (0, 1, [ACCEPT]))
    eve.acknowledge("each for itself", (2, 4, [RELEASE, REJECT, ACCEPT]))
    eve.acknowledge("backwards", (5, 4, [ACCEPT]))
    eve.acknowledge("too few kinds", (2, 5, [ACCEPT, ACCEPT]))
    eve.acknowledge("an unknown kind", (5, 5, [9]))
    eve.acknowledge("beyond the end", (5, 50, [ACCEPT]))
    eve.acknowledge("acknowledged in a partition that is none", (5, 5, [ACCEPT]), partition=9)
    eve.acknowledge("nothing", topics=[])
    eve.acknowledge("epoch 0", (5, 5, [ACCEPT]), share_session_epoch=0)
    eve.fetch("released", max_wait_ms=10_000)  # an earlier fetch can still hold the partition's fetch lock
    eve.fetch("the last", [(5, 5, [ACCEPT])], share_session_epoch=-1)
    eve.acknowledge("after the last", (2, 2, [ACCEPT]))
    script.send_unrecorded(heartbeat_request("eve", -1), 1)
    assert joined.member_epoch


def _states(script: Script, topic_id: bytes, group_id: str = GROUP) -> list[Any]:
    """Return the group's share offsets for the topic, which are empty until they are initialized."""
    group = DescribeShareGroupOffsetsRequest.Group(group_id=group_id, topics=None)
    [found] = script.send_unrecorded(DescribeShareGroupOffsetsRequest(groups=[group]), 0).groups
    return [topic for topic in found.topics if topic.topic_id == topic_id]


def _acquired(response: Any) -> list[Any]:
    return [part for topic in response.responses for found in topic.partitions for part in found.acquired_records]


def _is_state_loaded(script: Script, topic_id: bytes, partition: int) -> bool:
    """Return whether the share coordinator has loaded the state topic partition that stores this share partition."""
    kind = ReadShareGroupStateSummaryRequest.Topic
    topics = [kind(topic_id=topic_id, partitions=[kind.Partition(partition=partition, leader_epoch=0)])]
    response = script.send_unrecorded(ReadShareGroupStateSummaryRequest(group_id=STATES_GROUP, topics=topics), 0)
    return not any(found.error_code in NOT_LOADED for topic in response.results for found in topic.partitions)


def share_states(script: Script) -> None:
    """Run the steps for the inter-broker share state APIs."""
    (topic_id,) = create_topics(script, "with-states", partitions=2)
    wait_for_metadata(script)
    wait_until(
        lambda: all(_is_state_loaded(script, topic_id, partition) for partition in (0, 9)), timeout_s=LOAD_TIMEOUT_S
    )

    def ask(step: str, kind: Any, partition: int = 0, group_id: str = STATES_GROUP, **fields: Any) -> None:
        topics = [kind.Topic(topic_id=topic_id, partitions=[kind.Topic.Partition(partition=partition, **fields)])]
        script.record(f"share state/{step}", kind(group_id=group_id, topics=topics), 0)

    good = WriteShareGroupStateRequest.Topic.Partition.StateBatch(
        first_offset=10, last_offset=14, delivery_state=0, delivery_count=1
    )
    ask("read before it begins", ReadShareGroupStateRequest, leader_epoch=0)
    ask("summary before it begins", ReadShareGroupStateSummaryRequest, leader_epoch=0)
    write: dict[str, Any] = {"leader_epoch": 0, "start_offset": 10, "state_batches": [good]}
    ask("written before it begins", WriteShareGroupStateRequest, state_epoch=0, **write)
    ask("deleted before it begins", DeleteShareGroupStateRequest)
    ask("begun", InitializeShareGroupStateRequest, state_epoch=2, start_offset=10)
    ask("begun in an older epoch", InitializeShareGroupStateRequest, state_epoch=1, start_offset=0)
    ask("no such partition", InitializeShareGroupStateRequest, 9, state_epoch=2, start_offset=10)
    ask("no group", InitializeShareGroupStateRequest, group_id="", state_epoch=2, start_offset=10)
    ask("read", ReadShareGroupStateRequest, leader_epoch=3)
    ask("read by an older leader", ReadShareGroupStateRequest, leader_epoch=2)
    ask("written by an older leader", WriteShareGroupStateRequest, state_epoch=2, **write)
    ask("written", WriteShareGroupStateRequest, state_epoch=2, **(write | {"leader_epoch": 3}))
    ask("written in an older epoch", WriteShareGroupStateRequest, state_epoch=1, **(write | {"leader_epoch": 3}))
    ask("read again", ReadShareGroupStateRequest, leader_epoch=3)
    ask("summary", ReadShareGroupStateSummaryRequest, leader_epoch=3)
    ask("deleted", DeleteShareGroupStateRequest)
    ask("summary after that", ReadShareGroupStateSummaryRequest, leader_epoch=3)


def share_offsets(script: Script) -> None:
    (topic_id,) = create_topics(script, "with-offsets", partitions=2)
    script.name(topic_id, "with-offsets")
    wait_for_metadata(script)

    def describe(step: str, group_id: str, topics: Any = None, version: int = 0) -> None:
        group = DescribeShareGroupOffsetsRequest.Group(group_id=group_id, topics=topics)
        script.record(f"share offsets/{step}", DescribeShareGroupOffsetsRequest(groups=[group]), version)

    def alter(step: str, group_id: str, topic: str = "with-offsets", partition: int = 0) -> None:
        kind = AlterShareGroupOffsetsRequest.Topic
        wanted = [kind(topic_name=topic, partitions=[kind.Partition(partition_index=partition, start_offset=0)])]
        script.record(f"share offsets/{step}", AlterShareGroupOffsetsRequest(group_id=group_id, topics=wanted), 0)

    def delete(step: str, group_id: str, topic: str = "with-offsets") -> None:
        wanted = [DeleteShareGroupOffsetsRequest.Topic(topic_name=topic)]
        script.record(f"share offsets/{step}", DeleteShareGroupOffsetsRequest(group_id=group_id, topics=wanted), 0)

    kind = DescribeShareGroupOffsetsRequest.Group.Topic
    describe("of nobody", "nobody shares")
    describe("of no topic", "nobody shares", [kind(topic_name="no such topic", partitions=[0])])
    alter("altered without a group", "")
    alter("altered: no such topic", "altered", "no such topic")
    alter("altered: no such partition", "altered", partition=9)
    alter("altered", "altered")
    # Apache Kafka can respond before the group coordinator has committed the partition as initialized.
    wait_until(lambda: any(topic.partitions for topic in _states(script, topic_id, "altered")))
    describe("after that", "altered")
    describe("after that, with lag", "altered", version=1)
    script.send_unrecorded(heartbeat_request("zoe"), 1)
    alter("altered with members", GROUP, "shared")
    delete("deleted without a group", "")
    delete("deleted for nobody", "nobody shares")
    delete("deleted: no such topic", "altered", "no such topic")
    delete("deleted: never begun", "altered", TOPIC)
    delete("deleted", "altered")
    delete("deleted again", "altered")
    delete("deleted with members", GROUP, "shared")
    describe("deleted, described", "altered")
    script.record("share offsets/group deleted", DeleteGroupsRequest(groups_names=["altered"]), 2)


SECTIONS = (share_members, share_records, share_states, share_offsets)
