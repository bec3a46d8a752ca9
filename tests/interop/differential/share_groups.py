"""Differential steps for share groups (KIP-932): members, acknowledgements, state, offsets and errors."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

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
from tests.interop.differential.groups import is_loaded, joining
from tests.interop.differential.records import asked, batch
from tests.interop.differential.script import Script
from tests.interop.differential.topics import make

GROUP, TOPIC = "sharers", "shared"
ACCEPT, RELEASE, REJECT = 1, 2, 3


def beating(member: str = "ada", epoch: int = 0, **more: Any) -> ShareGroupHeartbeatRequest:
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
        self, step: str | None, said: Iterable[tuple[int, int, list[int]]] = (), partition: int = 0, **more: Any
    ) -> Any:
        """Send a ShareFetch request with acknowledgements for earlier records."""
        kind = ShareFetchRequest.Topic.Partition
        batches = [kind.AcknowledgementBatch(first_offset=f, last_offset=e, acknowledge_types=k) for f, e, k in said]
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

    def acknowledge(self, step: str, *said: tuple[int, int, list[int]], partition: int = 0, **more: Any) -> Any:
        kind = ShareAcknowledgeRequest.Topic.Partition
        batches = [kind.AcknowledgementBatch(first_offset=f, last_offset=e, acknowledge_types=k) for f, e, k in said]
        parts = [kind(partition_index=partition, acknowledgement_batches=batches)]
        fields: dict[str, Any] = {
            "group_id": GROUP,
            "member_id": self.member,
            "share_session_epoch": self.epoch,
            "topics": [ShareAcknowledgeRequest.Topic(topic_id=self.topic_id, partitions=parts)],
        }
        return self._ask(step, ShareAcknowledgeRequest(**(fields | more)), more.get("share_session_epoch"))

    def _ask(self, step: str | None, request: Any, epoch: int | None) -> Any:
        answer = self.script.quietly(request, 1) if step is None else self.script.ask(f"share/{step}", request, 1)
        if epoch is None and answer is not None and not answer.error_code:
            self.epoch += 1
        return answer


def share_members(script: Script) -> None:
    make(script, TOPIC, partitions=2)
    script.until(lambda: is_loaded(script))

    def beat(step: str, request: ShareGroupHeartbeatRequest) -> Any:
        return script.ask(f"share group/{step}", request, 1)

    def describe(step: str, *groups: str) -> None:
        asking = ShareGroupDescribeRequest(group_ids=list(groups), include_authorized_operations=True)
        script.ask(f"share group/describe: {step}", asking, 1)

    beat("no group", beating(group_id=""))
    beat("no member id", beating(""))
    beat("empty rack", beating(rack_id=" "))
    beat("no subscription", beating(subscribed_topic_names=None))
    beat("subscribes to nothing", beating(subscribed_topic_names=[]))
    beat("epoch -2", beating(epoch=-2))
    beat("unknown group", beating(epoch=3))
    beat("leaving an unknown group", beating(epoch=-1))
    answer = script.quietly(beating(), 1)
    script.until(lambda: _has_all(script, answer))
    describe("stable", GROUP, "unheard of", "")
    epoch = script.quietly(beating(epoch=answer.member_epoch), 1).member_epoch or answer.member_epoch
    beat("epoch too high", beating(epoch=epoch + 9))
    beat("unknown member", beating("nobody", epoch))
    script.ask("share group/listed", ListGroupsRequest(states_filter=["stable"], types_filter=["Share"]), 5)
    script.ask("share group/as a classic one", DescribeGroupsRequest(groups=[GROUP]), 6)
    script.ask("share group/joined by a classic member", joining(GROUP), 9)
    script.ask("share group/deleted with members", DeleteGroupsRequest(groups_names=[GROUP]), 2)
    script.quietly(joining("classic, not shared"), 3)
    beat("a group of others", beating(group_id="classic, not shared"))


def _has_all(script: Script, answer: Any) -> bool:
    """Send a heartbeat, merge its response into the previous one, and return whether partitions are assigned."""
    told = script.quietly(beating(epoch=answer.member_epoch), 1)
    answer.member_epoch = told.member_epoch
    if told.assignment is not None:
        answer.assignment = told.assignment
    return answer.assignment is not None and bool(answer.assignment.topic_partitions)


def share_records(script: Script) -> None:
    (topic_id,) = make(script, "given-out", partitions=2)
    config = IncrementalAlterConfigsRequest.Resource.Config(
        name="share.auto.offset.reset", config_operation=0, value="earliest"
    )
    group = IncrementalAlterConfigsRequest.Resource(resource_type=32, resource_name=GROUP, configs=[config])
    script.ask("share/earliest", IncrementalAlterConfigsRequest(resources=[group], validate_only=False), 1)
    joined = script.quietly(beating("eve", subscribed_topic_names=["given-out"]), 1)
    script.until(lambda: bool(_states(script, topic_id)))
    for _ in range(6):
        script.quietly(ProduceRequest(acks=1, timeout_ms=10_000, topic_data=[asked("given-out", batch())]), 9)
    eve = Fetcher(script, topic_id, "eve")
    eve.fetch("no group", group_id=None)
    eve.fetch("no member", member_id="")
    eve.fetch("unknown session", share_session_epoch=5)
    eve.fetch("acknowledges in its first request", [(0, 0, [ACCEPT])])
    script.until(lambda: bool(_acquired(eve.fetch(None))))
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
    eve.fetch("released")
    eve.fetch("the last", [(5, 5, [ACCEPT])], share_session_epoch=-1)
    eve.acknowledge("after the last", (2, 2, [ACCEPT]))
    script.quietly(beating("eve", -1), 1)
    assert joined.member_epoch


def _states(script: Script, topic_id: bytes) -> list[Any]:
    """Return the group's share offsets for the topic, which are empty until they are initialized."""
    group = DescribeShareGroupOffsetsRequest.Group(group_id=GROUP, topics=None)
    [found] = script.quietly(DescribeShareGroupOffsetsRequest(groups=[group]), 0).groups
    return [topic for topic in found.topics if topic.topic_id == topic_id]


def _acquired(answer: Any) -> list[Any]:
    return [part for topic in answer.responses for found in topic.partitions for part in found.acquired_records]


def share_states(script: Script) -> None:
    """Run the steps for the inter-broker share state APIs."""
    (topic_id,) = make(script, "with-states", partitions=2)

    def ask(step: str, kind: Any, partition: int = 0, group_id: str = "states", **fields: Any) -> None:
        topics = [kind.Topic(topic_id=topic_id, partitions=[kind.Topic.Partition(partition=partition, **fields)])]
        script.ask(f"share state/{step}", kind(group_id=group_id, topics=topics), 0)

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
    (topic_id,) = make(script, "with-offsets", partitions=2)
    script.name(topic_id, "with-offsets")

    def describe(step: str, group_id: str, topics: Any = None, version: int = 0) -> None:
        group = DescribeShareGroupOffsetsRequest.Group(group_id=group_id, topics=topics)
        script.ask(f"share offsets/{step}", DescribeShareGroupOffsetsRequest(groups=[group]), version)

    def alter(step: str, group_id: str, topic: str = "with-offsets", partition: int = 0) -> None:
        kind = AlterShareGroupOffsetsRequest.Topic
        wanted = [kind(topic_name=topic, partitions=[kind.Partition(partition_index=partition, start_offset=0)])]
        script.ask(f"share offsets/{step}", AlterShareGroupOffsetsRequest(group_id=group_id, topics=wanted), 0)

    def delete(step: str, group_id: str, topic: str = "with-offsets") -> None:
        wanted = [DeleteShareGroupOffsetsRequest.Topic(topic_name=topic)]
        script.ask(f"share offsets/{step}", DeleteShareGroupOffsetsRequest(group_id=group_id, topics=wanted), 0)

    kind = DescribeShareGroupOffsetsRequest.Group.Topic
    describe("of nobody", "nobody shares")
    describe("of no topic", "nobody shares", [kind(topic_name="no such topic", partitions=[0])])
    alter("altered without a group", "")
    alter("altered: no such topic", "altered", "no such topic")
    alter("altered: no such partition", "altered", partition=9)
    alter("altered", "altered")
    describe("after that", "altered")
    describe("after that, with lag", "altered", version=1)
    script.quietly(beating("zoe"), 1)
    alter("altered with members", GROUP, "shared")
    delete("deleted without a group", "")
    delete("deleted for nobody", "nobody shares")
    delete("deleted: no such topic", "altered", "no such topic")
    delete("deleted: never begun", "altered", TOPIC)
    delete("deleted", "altered")
    delete("deleted again", "altered")
    delete("deleted with members", GROUP, "shared")
    describe("deleted, described", "altered")
    script.ask("share offsets/group deleted", DeleteGroupsRequest(groups_names=["altered"]), 2)


SECTIONS = (share_members, share_records, share_states, share_offsets)
