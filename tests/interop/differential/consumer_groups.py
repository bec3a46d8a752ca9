"""Differential steps for consumer group heartbeats (KIP-848) in each group state."""

from __future__ import annotations

from typing import Any

from blumfeld.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from blumfeld.protocol.messages.delete_groups import DeleteGroupsRequest
from blumfeld.protocol.messages.describe_groups import DescribeGroupsRequest
from blumfeld.protocol.messages.list_groups import ListGroupsRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from tests.interop.differential.barrier import wait_for_metadata
from tests.interop.differential.groups import commit_request, join_request
from tests.interop.differential.script import Script
from tests.interop.differential.topics import create_topics

GROUP = "consumers"


def heartbeat_request(member: str = "ada", epoch: int = 0, **more: Any) -> ConsumerGroupHeartbeatRequest:
    """Build a heartbeat request. At epoch 0 it includes all fields required to join."""
    fields: dict[str, Any] = {"group_id": GROUP, "member_id": member, "member_epoch": epoch}
    if epoch == 0:
        fields |= {"rebalance_timeout_ms": 60_000, "subscribed_topic_names": ["consumed"], "topic_partitions": []}
    return ConsumerGroupHeartbeatRequest(**(fields | more))


def consumer_group(script: Script) -> None:
    (topic_id,) = create_topics(script, "consumed", partitions=2)
    wait_for_metadata(script)

    def beat(step: str, request: ConsumerGroupHeartbeatRequest, version: int = 1) -> Any:
        return script.record(f"consumer group/{step}", request, version)

    def describe(step: str, *groups: str, version: int = 1) -> None:
        asking = ConsumerGroupDescribeRequest(group_ids=list(groups), include_authorized_operations=True)
        script.record(f"consumer group/describe: {step}", asking, version)

    beat("no group", heartbeat_request(group_id=""))
    beat("no member id", heartbeat_request(""))
    beat("empty instance", heartbeat_request(instance_id=""))
    beat("empty rack", heartbeat_request(rack_id=" "))
    beat("no timeout", heartbeat_request(rebalance_timeout_ms=-1))
    beat("no subscription", heartbeat_request(subscribed_topic_names=None))
    beat("partitions unsaid", heartbeat_request(topic_partitions=None))
    beat("epoch -2 without an instance", heartbeat_request(epoch=-2))
    beat("epoch -3", heartbeat_request(epoch=-3))
    beat("unknown assignor", heartbeat_request(server_assignor="mine"))
    beat("a pattern that is none", heartbeat_request(subscribed_topic_names=None, subscribed_topic_regex="("))
    beat("unknown group", heartbeat_request(epoch=3))
    beat("leaving an unknown group", heartbeat_request(epoch=-1))
    joined = beat("joins", heartbeat_request())
    epoch = joined.member_epoch
    beat("goes on", heartbeat_request(epoch=epoch))
    beat("joins again", heartbeat_request())
    beat("epoch too high", heartbeat_request(epoch=epoch + 1))
    beat("epoch too low", heartbeat_request(epoch=epoch - 1))
    beat("unknown member", heartbeat_request("nobody", epoch))
    beat("an instance that it is not", heartbeat_request(epoch=epoch, instance_id="one"))
    describe("stable", GROUP, "unheard of", "")
    describe("version 0", GROUP, version=0)
    listing = ListGroupsRequest(states_filter=["stable"], types_filter=["Consumer"])
    script.record("consumer group/listed", listing, 5)
    script.record("consumer group/as a classic one", DescribeGroupsRequest(groups=[GROUP]), 6)
    for step, member, at, version in (
        ("good", "ada", epoch, 9),
        ("old version", "ada", epoch, 8),
        ("too new", "ada", epoch + 1, 9),
        ("too old", "ada", epoch - 1, 9),
        ("unknown", "nobody", epoch, 9),
        ("nobody", "", -1, 9),
    ):
        request = commit_request(GROUP, member, at, "consumed")
        script.record(f"consumer group/commit: {step}", request, version)
    for step, member, at in (("good", "ada", epoch), ("too new", "ada", epoch + 1), ("unknown", "nobody", epoch)):
        topic = OffsetFetchRequest.Group.Topic(name="consumed", partition_indexes=[0])
        group = OffsetFetchRequest.Group(group_id=GROUP, member_id=member, member_epoch=at, topics=[topic])
        script.record(f"consumer group/fetch offsets: {step}", OffsetFetchRequest(groups=[group]), 9)
    script.record("consumer group/deleted with members", DeleteGroupsRequest(groups_names=[GROUP]), 2)
    beat("subscribes to nothing", heartbeat_request(epoch=epoch, subscribed_topic_names=[]))
    held = [ConsumerGroupHeartbeatRequest.TopicPartitions(topic_id=topic_id, partitions=[0, 1])]
    beat("still has them", heartbeat_request(epoch=epoch, topic_partitions=held))
    given_up = beat("has given them up", heartbeat_request(epoch=epoch, topic_partitions=[]))
    describe("without a subscription", GROUP)
    beat("leaves", heartbeat_request(epoch=-1))
    beat("leaves again", heartbeat_request(epoch=-1))
    assert given_up is not None
    describe("empty", GROUP)
    script.record("consumer group/deleted", DeleteGroupsRequest(groups_names=[GROUP]), 2)
    describe("deleted", GROUP)


def static_consumers(script: Script) -> None:
    def beat(step: str, request: ConsumerGroupHeartbeatRequest) -> Any:
        request.group_id = "static consumers"
        return script.record(f"static consumer/{step}", request, 1)

    epoch = beat("joins", heartbeat_request("ada-1", instance_id="ada")).member_epoch
    beat("another of its name", heartbeat_request("ada-2", instance_id="ada"))
    beat("leaves for a while", heartbeat_request("ada-1", -2, instance_id="ada"))
    epoch = beat("comes back", heartbeat_request("ada-2", instance_id="ada")).member_epoch
    beat("the old one goes on", heartbeat_request("ada-1", epoch, instance_id="ada"))
    beat("an unknown instance", heartbeat_request("ada-2", epoch, instance_id="bob"))
    beat("leaves for good", heartbeat_request("ada-2", -1, instance_id="ada"))


def other_members(script: Script) -> None:
    """Join a consumer group with the classic protocol, and try groups whose type cannot be converted."""
    script.send_unrecorded(heartbeat_request(group_id="mixed"), 1)
    given = script.record("mixed group/a classic member asks for an id", join_request("mixed"), 9)
    script.record("mixed group/a classic member joins", join_request("mixed", given.member_id), 9)
    script.record("mixed group/of another type", join_request("mixed", protocol_type="connect"), 3)
    script.send_unrecorded(join_request("connectors", protocol_type="connect"), 3)
    script.record("mixed group/a group of others", heartbeat_request(group_id="connectors"), 1)


SECTIONS = (consumer_group, static_consumers, other_members)
