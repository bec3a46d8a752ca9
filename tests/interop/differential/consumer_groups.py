"""Differential steps for consumer group heartbeats (KIP-848) in each group state."""

from __future__ import annotations

from typing import Any

from blumfeld.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from blumfeld.protocol.messages.delete_groups import DeleteGroupsRequest
from blumfeld.protocol.messages.describe_groups import DescribeGroupsRequest
from blumfeld.protocol.messages.list_groups import ListGroupsRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from tests.interop.differential.groups import committing, joining
from tests.interop.differential.script import Script
from tests.interop.differential.topics import make

GROUP = "consumers"


def beating(member: str = "ada", epoch: int = 0, **more: Any) -> ConsumerGroupHeartbeatRequest:
    """Build a heartbeat request. At epoch 0 it includes all fields required to join."""
    fields: dict[str, Any] = {"group_id": GROUP, "member_id": member, "member_epoch": epoch}
    if epoch == 0:
        fields |= {"rebalance_timeout_ms": 60_000, "subscribed_topic_names": ["consumed"], "topic_partitions": []}
    return ConsumerGroupHeartbeatRequest(**(fields | more))


def consumer_group(script: Script) -> None:
    (topic_id,) = make(script, "consumed", partitions=2)

    def beat(step: str, request: ConsumerGroupHeartbeatRequest, version: int = 1) -> Any:
        return script.ask(f"consumer group/{step}", request, version)

    def describe(step: str, *groups: str, version: int = 1) -> None:
        asking = ConsumerGroupDescribeRequest(group_ids=list(groups), include_authorized_operations=True)
        script.ask(f"consumer group/describe: {step}", asking, version)

    beat("no group", beating(group_id=""))
    beat("no member id", beating(""))
    beat("empty instance", beating(instance_id=""))
    beat("empty rack", beating(rack_id=" "))
    beat("no timeout", beating(rebalance_timeout_ms=-1))
    beat("no subscription", beating(subscribed_topic_names=None))
    beat("partitions unsaid", beating(topic_partitions=None))
    beat("epoch -2 without an instance", beating(epoch=-2))
    beat("epoch -3", beating(epoch=-3))
    beat("unknown assignor", beating(server_assignor="mine"))
    beat("a pattern that is none", beating(subscribed_topic_names=None, subscribed_topic_regex="("))
    beat("unknown group", beating(epoch=3))
    beat("leaving an unknown group", beating(epoch=-1))
    joined = beat("joins", beating())
    epoch = joined.member_epoch
    beat("goes on", beating(epoch=epoch))
    beat("joins again", beating())
    beat("epoch too high", beating(epoch=epoch + 1))
    beat("epoch too low", beating(epoch=epoch - 1))
    beat("unknown member", beating("nobody", epoch))
    beat("an instance that it is not", beating(epoch=epoch, instance_id="one"))
    describe("stable", GROUP, "unheard of", "")
    describe("version 0", GROUP, version=0)
    listing = ListGroupsRequest(states_filter=["stable"], types_filter=["Consumer"])
    script.ask("consumer group/listed", listing, 5)
    script.ask("consumer group/as a classic one", DescribeGroupsRequest(groups=[GROUP]), 6)
    for step, member, at, version in (
        ("good", "ada", epoch, 9),
        ("old version", "ada", epoch, 8),
        ("too new", "ada", epoch + 1, 9),
        ("too old", "ada", epoch - 1, 9),
        ("unknown", "nobody", epoch, 9),
        ("nobody", "", -1, 9),
    ):
        request = committing(GROUP, member, at, "consumed")
        script.ask(f"consumer group/commit: {step}", request, version)
    for step, member, at in (("good", "ada", epoch), ("too new", "ada", epoch + 1), ("unknown", "nobody", epoch)):
        topic = OffsetFetchRequest.Group.Topic(name="consumed", partition_indexes=[0])
        group = OffsetFetchRequest.Group(group_id=GROUP, member_id=member, member_epoch=at, topics=[topic])
        script.ask(f"consumer group/fetch offsets: {step}", OffsetFetchRequest(groups=[group]), 9)
    script.ask("consumer group/deleted with members", DeleteGroupsRequest(groups_names=[GROUP]), 2)
    beat("subscribes to nothing", beating(epoch=epoch, subscribed_topic_names=[]))
    held = [ConsumerGroupHeartbeatRequest.TopicPartitions(topic_id=topic_id, partitions=[0, 1])]
    beat("still has them", beating(epoch=epoch, topic_partitions=held))
    given_up = beat("has given them up", beating(epoch=epoch, topic_partitions=[]))
    describe("without a subscription", GROUP)
    beat("leaves", beating(epoch=-1))
    beat("leaves again", beating(epoch=-1))
    assert given_up is not None
    describe("empty", GROUP)
    script.ask("consumer group/deleted", DeleteGroupsRequest(groups_names=[GROUP]), 2)
    describe("deleted", GROUP)


def static_consumers(script: Script) -> None:
    def beat(step: str, request: ConsumerGroupHeartbeatRequest) -> Any:
        request.group_id = "static consumers"
        return script.ask(f"static consumer/{step}", request, 1)

    epoch = beat("joins", beating("ada-1", instance_id="ada")).member_epoch
    beat("another of its name", beating("ada-2", instance_id="ada"))
    beat("leaves for a while", beating("ada-1", -2, instance_id="ada"))
    epoch = beat("comes back", beating("ada-2", instance_id="ada")).member_epoch
    beat("the old one goes on", beating("ada-1", epoch, instance_id="ada"))
    beat("an unknown instance", beating("ada-2", epoch, instance_id="bob"))
    beat("leaves for good", beating("ada-2", -1, instance_id="ada"))


def other_members(script: Script) -> None:
    """Join a consumer group with the classic protocol, and try groups whose type cannot be converted."""
    script.quietly(beating(group_id="mixed"), 1)
    given = script.ask("mixed group/a classic member asks for an id", joining("mixed"), 9)
    script.ask("mixed group/a classic member joins", joining("mixed", given.member_id), 9)
    script.ask("mixed group/of another type", joining("mixed", protocol_type="connect"), 3)
    script.quietly(joining("connectors", protocol_type="connect"), 3)
    script.ask("mixed group/a group of others", beating(group_id="connectors"), 1)


SECTIONS = (consumer_group, static_consumers, other_members)
