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
from tests.interop.differential.groups import committing, joining
from tests.interop.differential.script import Script
from tests.interop.differential.topics import has_leaders, make

GROUP = "streams"
COUNTING = topology(
    subtopology("0", "streamed", sinks=("streams-again",)),
    subtopology("1", repartition=("streams-again",), changelogs=("streams-changes",)),
)


def beating(member: str = "ada", epoch: int = 0, **more: Any) -> StreamsGroupHeartbeatRequest:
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


def holding(*tasks: tuple[str, list[int]]) -> dict[str, Any]:
    """Return the heartbeat fields that report these active tasks as owned."""
    ids = [TaskIds(subtopology_id=name, partitions=partitions) for name, partitions in tasks]
    return {"active_tasks": ids, "standby_tasks": [], "warmup_tasks": []}


def refused_by_streams_groups(script: Script) -> None:
    """Send heartbeats that are invalid in any group state."""

    def beat(step: str, request: StreamsGroupHeartbeatRequest) -> None:
        script.ask(f"streams group/{step}", request, 0)

    def running(*parts: Any) -> StreamsGroupHeartbeatRequest:
        return beating(group_id="refused", topology=topology(*parts))

    beat("no group", beating(group_id=""))
    beat("no member id", beating(""))
    beat("an instance", beating(instance_id="one"))
    beat("empty rack", beating(rack_id=" "))
    beat("no timeout", beating(rebalance_timeout_ms=-1))
    beat("no topology", beating(topology=None))
    beat("has tasks already", beating(**holding(("0", [0]))))
    beat("warm-up tasks", beating(warmup_tasks=[TaskIds(subtopology_id="0", partitions=[0])]))
    beat("one kind of tasks alone", beating(epoch=3, active_tasks=[]))
    beat("a topology later", beating(epoch=3, topology=COUNTING))
    beat("epoch -2", beating(epoch=-2))
    beat("epoch -3", beating(epoch=-3))
    beat("unknown group", beating(epoch=3))
    beat("leaving an unknown group", beating(epoch=-1))
    beat("an internal topic", running(subtopology("0", "__consumer_offsets")))
    beat("a name that is none", running(subtopology("0", "a b")))
    beat("a circle", running(subtopology("0", repartition=("r",), sinks=("r",))))
    pattern = subtopology("0")
    pattern.source_topic_regex = ["o.*"]
    beat("a pattern", running(pattern))
    changelog = subtopology("0", "streamed", changelogs=("changes",), counts={"changes": 3})
    beat("a changelog that says its size", running(changelog))


def streams_group(script: Script) -> None:
    make(script, "streamed", partitions=2)

    def beat(step: str, request: StreamsGroupHeartbeatRequest) -> Any:
        return script.ask(f"streams group/{step}", request, 0)

    def describe(step: str, *groups: str) -> None:
        asking = StreamsGroupDescribeRequest(group_ids=list(groups), include_authorized_operations=True)
        script.ask(f"streams group/describe: {step}", asking, 0)

    missing = topology(subtopology("0", "nowhere"))
    beat("a source that is missing", beating(group_id="without", topology=missing))
    describe("without a source", "without")
    beat("joins", beating())
    script.until(lambda: has_leaders(script, ("streams-again", "streams-changes")))
    script.until(lambda: not script.quietly(beating(), 0).status)
    epoch = beat("joins again", beating()).member_epoch
    beat("says what it has", beating(epoch=epoch, **holding(("0", [0, 1]), ("1", [0, 1]))))
    beat("goes on", beating(epoch=epoch))
    beat("epoch too high", beating(epoch=epoch + 1))
    beat("epoch too low", beating(epoch=epoch - 2))
    beat("unknown member", beating("nobody", epoch))
    beat("a task that there is not", beating(epoch=epoch, **holding(("0", [2]))))
    beat("a part that there is not", beating(epoch=epoch, **holding(("7", [0]))))
    beat("another topology", beating("bob", topology=missing))
    describe("stable", GROUP, "unheard of", "")
    listing = ListGroupsRequest(states_filter=["stable"], types_filter=["Streams"])
    script.ask("streams group/listed", listing, 5)
    script.ask("streams group/as a classic one", DescribeGroupsRequest(groups=[GROUP]), 6)
    script.ask("streams group/a classic member", joining(GROUP), 9)
    for step, member, at, version in (
        ("good", "ada", epoch, 9),
        ("old version", "ada", epoch, 8),
        ("too new", "ada", epoch + 1, 9),
        ("too old", "ada", epoch - 1, 9),
        ("unknown", "nobody", epoch, 9),
        ("nobody", "", -1, 9),
    ):
        script.ask(f"streams group/commit: {step}", committing(GROUP, member, at, "streamed"), version)
    for step, member, at in (("good", "ada", epoch), ("too new", "ada", epoch + 1), ("unknown", "nobody", epoch)):
        topic = OffsetFetchRequest.Group.Topic(name="streamed", partition_indexes=[0])
        group = OffsetFetchRequest.Group(group_id=GROUP, member_id=member, member_epoch=at, topics=[topic])
        script.ask(f"streams group/fetch offsets: {step}", OffsetFetchRequest(groups=[group]), 9)
    tags = [KeyValue(key="zone", value="a"), KeyValue(key="cluster", value="k")]
    second = beating("bob", user_endpoint=Endpoint(host="host", port=7), client_tags=tags, rack_id="r1")
    bobs = beat("a second one", second).member_epoch
    describe("reconciling", GROUP)
    beat("is to give up a half", beating(epoch=epoch))
    epoch = beat("has given it up", beating(epoch=epoch, **holding(("0", [0]), ("1", [0])))).member_epoch
    beat("the second has the rest", beating("bob", bobs))
    describe("both have theirs", GROUP)
    script.ask("streams group/deleted with members", DeleteGroupsRequest(groups_names=[GROUP]), 2)
    beat("asks that all end", beating(epoch=epoch, shutdown_application=True))
    beat("the second is told", beating("bob", bobs))
    beat("leaves", beating(epoch=-1))
    beat("leaves again", beating(epoch=-1))
    beat("the second leaves, too", beating("bob", -1))
    describe("empty", GROUP)
    script.ask("streams group/deleted", DeleteGroupsRequest(groups_names=[GROUP]), 2)
    describe("deleted", GROUP)


SECTIONS = (refused_by_streams_groups, streams_group)
