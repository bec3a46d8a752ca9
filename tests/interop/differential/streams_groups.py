"""Differential steps for streams group heartbeats (KIP-1071) in each group state."""

from __future__ import annotations

from typing import Any

from blumfeld.protocol.messages.delete_groups import DeleteGroupsRequest
from blumfeld.protocol.messages.describe_groups import DescribeGroupsRequest
from blumfeld.protocol.messages.list_groups import ListGroupsRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from blumfeld.protocol.messages.streams_group_describe import StreamsGroupDescribeRequest
from blumfeld.protocol.messages.streams_group_heartbeat import (
    Endpoint,
    KeyValue,
    StreamsGroupHeartbeatRequest,
    TaskIds,
)
from tests.coordinator.group.streams.members import subtopology, topology
from tests.helpers.waiting import wait_until
from tests.interop.differential.barrier import wait_for_metadata
from tests.interop.differential.groups import commit_request, join_request
from tests.interop.differential.script import Script
from tests.interop.differential.topics import create_topics, has_leaders

GROUP = "streams"
COUNTING = topology(
    subtopology("0", "streamed", sinks=("streams-again",)),
    subtopology("1", repartition=("streams-again",), changelogs=("streams-changes",)),
)


def heartbeat_request(member: str = "ada", epoch: int = 0, **more: Any) -> StreamsGroupHeartbeatRequest:
    """Build a heartbeat request. At epoch 0 it includes all fields required to join."""
    fields: dict[str, Any] = {
        "group_id": GROUP,
        "member_id": member,
        "member_epoch": epoch,
        "endpoint_information_epoch": 0,
    }
    if epoch == 0:
        none: list[TaskIds] = []
        fields |= {"rebalance_timeout_ms": 60_000, "process_id": member, "client_tags": [], "topology": COUNTING}
        fields |= {"active_tasks": none, "standby_tasks": none, "warmup_tasks": none}
    return StreamsGroupHeartbeatRequest(**(fields | more))


def owned_tasks(*tasks: tuple[str, list[int]]) -> dict[str, Any]:
    """Return the heartbeat fields that report these active tasks as owned."""
    ids = [TaskIds(subtopology_id=name, partitions=partitions) for name, partitions in tasks]
    return {"active_tasks": ids, "standby_tasks": [], "warmup_tasks": []}


def invalid_streams_heartbeats(script: Script) -> None:
    """Send heartbeats that are invalid in any group state."""

    def beat(step: str, request: StreamsGroupHeartbeatRequest) -> None:
        script.record(f"streams group/{step}", request, 0)

    def running(*parts: Any) -> StreamsGroupHeartbeatRequest:
        return heartbeat_request(group_id="refused", topology=topology(*parts))

    beat("no group", heartbeat_request(group_id=""))
    beat("no member id", heartbeat_request(""))
    beat("an instance", heartbeat_request(instance_id="one"))
    beat("empty rack", heartbeat_request(rack_id=" "))
    beat("no timeout", heartbeat_request(rebalance_timeout_ms=-1))
    beat("no topology", heartbeat_request(topology=None))
    beat("has tasks already", heartbeat_request(**owned_tasks(("0", [0]))))
    beat("warm-up tasks", heartbeat_request(warmup_tasks=[TaskIds(subtopology_id="0", partitions=[0])]))
    beat("one kind of tasks alone", heartbeat_request(epoch=3, active_tasks=[]))
    beat("a topology later", heartbeat_request(epoch=3, topology=COUNTING))
    beat("epoch -2", heartbeat_request(epoch=-2))
    beat("epoch -3", heartbeat_request(epoch=-3))
    beat("unknown group", heartbeat_request(epoch=3))
    beat("leaving an unknown group", heartbeat_request(epoch=-1))
    beat("an internal topic", running(subtopology("0", "__consumer_offsets")))
    beat("a name that is none", running(subtopology("0", "a b")))
    beat("a circle", running(subtopology("0", repartition=("r",), sinks=("r",))))
    pattern = subtopology("0")
    pattern.source_topic_regex = ["o.*"]
    beat("a pattern", running(pattern))
    changelog = subtopology("0", "streamed", changelogs=("changes",), counts={"changes": 3})
    beat("a changelog that says its size", running(changelog))


def streams_group(script: Script) -> None:
    create_topics(script, "streamed", partitions=2)
    wait_for_metadata(script)

    def beat(step: str, request: StreamsGroupHeartbeatRequest) -> Any:
        return script.record(f"streams group/{step}", request, 0)

    def describe(step: str, *groups: str) -> None:
        asking = StreamsGroupDescribeRequest(group_ids=list(groups), include_authorized_operations=True)
        script.record(f"streams group/describe: {step}", asking, 0)

    missing = topology(subtopology("0", "nowhere"))
    beat("a source that is missing", heartbeat_request(group_id="without", topology=missing))
    describe("without a source", "without")
    beat("joins", heartbeat_request())
    wait_until(lambda: has_leaders(script, ("streams-again", "streams-changes")))
    wait_until(lambda: not script.send_unrecorded(heartbeat_request(), 0).status)
    epoch = beat("joins again", heartbeat_request()).member_epoch
    beat("says what it has", heartbeat_request(epoch=epoch, **owned_tasks(("0", [0, 1]), ("1", [0, 1]))))
    beat("goes on", heartbeat_request(epoch=epoch))
    beat("epoch too high", heartbeat_request(epoch=epoch + 1))
    beat("epoch too low", heartbeat_request(epoch=epoch - 2))
    beat("unknown member", heartbeat_request("nobody", epoch))
    beat("a task that there is not", heartbeat_request(epoch=epoch, **owned_tasks(("0", [2]))))
    beat("a part that there is not", heartbeat_request(epoch=epoch, **owned_tasks(("7", [0]))))
    beat("another topology", heartbeat_request("bob", topology=missing))
    describe("stable", GROUP, "unheard of", "")
    listing = ListGroupsRequest(states_filter=["stable"], types_filter=["Streams"])
    script.record("streams group/listed", listing, 5)
    script.record("streams group/as a classic one", DescribeGroupsRequest(groups=[GROUP]), 6)
    script.record("streams group/a classic member", join_request(GROUP), 9)
    for step, member, at, version in (
        ("good", "ada", epoch, 9),
        ("old version", "ada", epoch, 8),
        ("too new", "ada", epoch + 1, 9),
        ("too old", "ada", epoch - 1, 9),
        ("unknown", "nobody", epoch, 9),
        ("nobody", "", -1, 9),
    ):
        script.record(f"streams group/commit: {step}", commit_request(GROUP, member, at, "streamed"), version)
    for step, member, at in (("good", "ada", epoch), ("too new", "ada", epoch + 1), ("unknown", "nobody", epoch)):
        topic = OffsetFetchRequest.Group.Topic(name="streamed", partition_indexes=[0])
        group = OffsetFetchRequest.Group(group_id=GROUP, member_id=member, member_epoch=at, topics=[topic])
        script.record(f"streams group/fetch offsets: {step}", OffsetFetchRequest(groups=[group]), 9)
    tags = [KeyValue(key="zone", value="a"), KeyValue(key="cluster", value="k")]
    second = heartbeat_request("bob", user_endpoint=Endpoint(host="host", port=7), client_tags=tags, rack_id="r1")
    bobs = beat("a second one", second).member_epoch
    describe("reconciling", GROUP)
    beat("is to give up a half", heartbeat_request(epoch=epoch))
    epoch = beat("has given it up", heartbeat_request(epoch=epoch, **owned_tasks(("0", [0]), ("1", [0])))).member_epoch
    beat("the second has the rest", heartbeat_request("bob", bobs))
    describe("both have theirs", GROUP)
    script.record("streams group/deleted with members", DeleteGroupsRequest(groups_names=[GROUP]), 2)
    beat("asks that all end", heartbeat_request(epoch=epoch, shutdown_application=True))
    beat("the second is told", heartbeat_request("bob", bobs))
    beat("leaves", heartbeat_request(epoch=-1))
    beat("leaves again", heartbeat_request(epoch=-1))
    beat("the second leaves, too", heartbeat_request("bob", -1))
    describe("empty", GROUP)
    script.record("streams group/deleted", DeleteGroupsRequest(groups_names=[GROUP]), 2)
    describe("deleted", GROUP)


SECTIONS = (invalid_streams_heartbeats, streams_group)
