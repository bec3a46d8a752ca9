"""Differential steps for classic groups and committed offsets, including the error cases."""

from __future__ import annotations

from typing import Any

from blumfeld.protocol.messages.delete_groups import DeleteGroupsRequest
from blumfeld.protocol.messages.describe_groups import DescribeGroupsRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
from blumfeld.protocol.messages.join_group import JoinGroupRequest
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
from blumfeld.protocol.messages.list_groups import ListGroupsRequest
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.offset_delete import OffsetDeleteRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from blumfeld.protocol.messages.sync_group import SyncGroupRequest
from blumfeld.protocol.partitioning import partition_for
from tests.helpers.waiting import wait_until
from tests.interop.differential.script import LOAD_TIMEOUT_S, Script
from tests.interop.differential.topics import UNKNOWN_ID, create_topics

OFFSETS_PARTITIONS = 50
MEMBER_TIMEOUT_MS = 600_000
"""Session and rebalance timeout, long enough that no member expires while the script runs."""
SUBSCRIPTION = bytes.fromhex("0001 00000001 0006") + b"groups" + bytes.fromhex("ffffffff 00000000")


def find_coordinator(script: Script) -> None:
    """Run the FindCoordinator steps, after creating the offsets topic and waiting for it to load."""

    def ask(step: str, keys: list[str], kind: int = 0, version: int = 4) -> None:
        fields: Any = {"coordinator_keys": keys} if version >= 4 else {"key": keys[0]}
        if version >= 1:
            fields["key_type"] = kind
        script.record(f"find coordinator/{step}", FindCoordinatorRequest(**fields), version)

    wait_until(lambda: is_loaded(script), timeout_s=LOAD_TIMEOUT_S)
    ask("of nothing", [])
    ask("of two", ["first", "second"])
    ask("of one twice", ["first", "first"])
    ask("of no name", [""])
    ask("of no kind", ["first"], 9)
    ask("of a share", ["first"], 2)
    ask("of a share, old", ["first"], 2, 5)
    for version in range(7):
        ask(f"version {version}", ["first"], version=version)


def is_loaded(script: Script) -> bool:
    """Return whether every partition of the offsets topic is loaded, by querying one group in each."""
    groups = list({partition_for(name, OFFSETS_PARTITIONS): name for name in map(str, range(1000))}.values())
    assert len(groups) == OFFSETS_PARTITIONS
    found = script.send_unrecorded(FindCoordinatorRequest(coordinator_keys=groups), 4)
    asked = [OffsetFetchRequest.Group(group_id=group, topics=[]) for group in groups]
    fetched = script.send_unrecorded(OffsetFetchRequest(groups=asked), 8)
    return not any(one.error_code for one in (*found.coordinators, *fetched.groups))


def join_request(group: str = "group", member: str = "", instance: str | None = None, **more: Any) -> JoinGroupRequest:
    protocols = more.pop("protocols", ["range"])
    fields: Any = {
        "session_timeout_ms": MEMBER_TIMEOUT_MS,
        "rebalance_timeout_ms": MEMBER_TIMEOUT_MS,
        "protocol_type": "consumer",
        **more,
        "protocols": [JoinGroupRequest.Protocol(name=name, metadata=SUBSCRIPTION) for name in protocols],
    }
    return JoinGroupRequest(group_id=group, member_id=member, group_instance_id=instance, **fields)


def sync_request(
    group: str, generation: int, member: str, instance: str | None = None, **more: Any
) -> SyncGroupRequest:
    assignments = [SyncGroupRequest.Assignment(member_id=m, assignment=b"work") for m in more.pop("assignments", [])]
    return SyncGroupRequest(
        group_id=group,
        generation_id=generation,
        member_id=member,
        group_instance_id=instance,
        assignments=assignments,
        **more,
    )


def classic_group(script: Script) -> None:
    def join(step: str, request: JoinGroupRequest, version: int = 9) -> Any:
        return script.record(f"join group/{step}", request, version)

    join("no group", join_request(""))
    join("session too short", join_request(session_timeout_ms=1))
    join("session too long", join_request(session_timeout_ms=2**31 - 1))
    join("unknown member", join_request(member="nobody"))
    join("unknown member of an unknown group", join_request("unheard of", member="nobody"))
    join("no protocols", join_request(protocols=[]))
    join("no protocol type", join_request(protocol_type=""))
    given = join("without an id", join_request())
    join("without an id, old", join_request("old"), 3)
    member = given.member_id
    joined = join("with the id given", join_request(member=member))
    generation = joined.generation_id
    join("another type", join_request(member=member, protocol_type="connect"))
    join("no common protocol", join_request(member=member, protocols=["other"]))
    join("another's type", join_request(protocol_type="connect"), 3)

    def sync(step: str, request: SyncGroupRequest, version: int = 5) -> None:
        script.record(f"sync group/{step}", request, version)

    kinds = {"protocol_type": "consumer", "protocol_name": "range"}
    sync("no group", sync_request("", 1, "m"))
    sync("unknown group", sync_request("unheard of", 1, "m"))
    sync("unknown member", sync_request("group", generation, "nobody", **kinds))
    sync("wrong generation", sync_request("group", generation + 1, member, **kinds))
    sync("another type", sync_request("group", generation, member, protocol_type="connect", protocol_name="range"))
    sync("another protocol", sync_request("group", generation, member, protocol_type="consumer", protocol_name="other"))
    heartbeats(script, "before sync", generation, member)
    sync("good", sync_request("group", generation, member, assignments=[member], **kinds))
    sync("again", sync_request("group", generation, member, **kinds))
    heartbeats(script, "stable", generation, member)
    join("as it is", join_request(member=member))
    script.record("describe groups/stable", DescribeGroupsRequest(groups=["group"]), 5)
    script.record("list groups/stable", ListGroupsRequest(states_filter=["Stable"], types_filter=["classic"]), 5)
    offsets_of_members(script, generation, member)
    script.record("delete groups/with members", DeleteGroupsRequest(groups_names=["group"]), 2)
    leave(script, member)


def heartbeats(script: Script, state: str, generation: int, member: str) -> None:
    def beat(step: str, group: str, generation: int, member: str, instance: str | None = None) -> None:
        request = HeartbeatRequest(
            group_id=group, generation_id=generation, member_id=member, group_instance_id=instance
        )
        script.record(f"heartbeat/{state}: {step}", request, 4)

    beat("good", "group", generation, member)
    beat("no group", "", generation, member)
    beat("unknown group", "unheard of", generation, member)
    beat("unknown member", "group", generation, "nobody")
    beat("wrong generation", "group", generation + 1, member)
    beat("negative generation", "group", -1, member)
    beat("unknown instance", "group", generation, member, "nobody")


def commit_request(group: str, member: str, generation: int, *names: str, **more: Any) -> OffsetCommitRequest:
    partitions = [
        OffsetCommitRequest.Topic.Partition(
            partition_index=index, committed_offset=offset, committed_metadata=more.get("metadata", "")
        )
        for index, offset in more.get("offsets", {0: 5}).items()
    ]
    topics = [
        OffsetCommitRequest.Topic(name=name, topic_id=more.get("topic_id", bytes(16)), partitions=partitions)
        for name in names
    ]
    return OffsetCommitRequest(
        group_id=group,
        generation_id_or_member_epoch=generation,
        member_id=member,
        group_instance_id=more.get("instance"),
        topics=topics,
    )


def offsets_of_members(script: Script, generation: int, member: str) -> None:
    def commit(step: str, request: OffsetCommitRequest, version: int = 8) -> None:
        script.record(f"offset commit/{step}", request, version)

    commit("by a member", commit_request("group", member, generation, "groups"))
    commit("by nobody", commit_request("group", "", -1, "groups"))
    commit("by an unknown member", commit_request("group", "nobody", generation, "groups"))
    commit("in a wrong generation", commit_request("group", member, generation + 1, "groups"))
    commit("by an unknown instance", commit_request("group", member, generation, "groups", instance="nobody"))
    commit("by a member without a group", commit_request("unheard of", member, generation, "groups"))
    for version in (8, 9):
        commit(f"into an unknown group, version {version}", commit_request("unheard", "m", 1, "groups"), version)
    deleting = OffsetDeleteRequest.Topic(
        name="groups", partitions=[OffsetDeleteRequest.Topic.Partition(partition_index=0)]
    )
    request = OffsetDeleteRequest(group_id="group", topics=[deleting])
    script.record("offset delete/of a topic subscribed to", request, 0)


def leave(script: Script, member: str) -> None:
    def ask(step: str, group: str, *members: tuple[str, str | None], version: int = 5) -> None:
        leaving = [LeaveGroupRequest.Member(member_id=m, group_instance_id=i) for m, i in members]
        script.record(f"leave group/{step}", LeaveGroupRequest(group_id=group, members=leaving), version)

    ask("no group", "", ("m", None))
    ask("unknown group", "unheard of", ("m", None))
    ask("nobody", "group")
    ask("unknown", "group", ("nobody", None), ("", "nobody"), ("nobody", "nobody"))
    request = LeaveGroupRequest(group_id="group", member_id="nobody")
    script.record("leave group/unknown, old", request, 2)
    ask("good and bad", "group", (member, None), ("nobody", None))
    ask("again", "group", (member, None))
    script.record("describe groups/empty", DescribeGroupsRequest(groups=["group"]), 6)


def static_members(script: Script) -> None:
    def join(step: str, request: JoinGroupRequest) -> Any:
        return script.record(f"static members/{step}", request, 9)

    first = join("joins", join_request("static", "", "one"))
    kinds = {"protocol_type": "consumer", "protocol_name": "range"}
    member, generation = first.member_id, first.generation_id
    request = sync_request("static", generation, member, "one", assignments=[member], **kinds)
    script.record("static members/syncs", request, 5)
    second = join("comes back", join_request("static", "", "one"))
    request = sync_request("static", second.generation_id, member, "one", **kinds)
    script.record("static members/the old one syncs", request, 5)
    heartbeat_request = HeartbeatRequest(
        group_id="static", generation_id=generation, member_id=member, group_instance_id="one"
    )
    script.record("static members/the old one's heartbeat", heartbeat_request, 4)
    join("the old one joins", join_request("static", member, "one"))
    join("an instance that is not known", join_request("static", member, "two"))
    commit = commit_request("static", member, generation, "groups", instance="one")
    script.record("static members/the old one commits", commit, 8)
    script.record("static members/described", DescribeGroupsRequest(groups=["static"]), 5)
    leaving = LeaveGroupRequest.Member(member_id="", group_instance_id="one")
    script.record("static members/leaves", LeaveGroupRequest(group_id="static", members=[leaving]), 5)


def offsets(script: Script) -> None:
    (topic_id,) = create_topics(script, "groups", partitions=3)

    def commit(step: str, request: OffsetCommitRequest, version: int = 8) -> None:
        script.record(f"offset commit/{step}", request, version)

    commit("no group", commit_request("", "", -1, "groups"))
    commit("outside a group", commit_request("first", "", -1, "groups", offsets={0: 5, 1: 7}))
    commit("of nothing", commit_request("first", "", -1))
    commit("unknown topic", commit_request("first", "", -1, "nothing"))
    commit("bad topic name", commit_request("first", "", -1, "bad/name"))
    commit("unknown partition", commit_request("first", "", -1, "groups", offsets={7: 1, -1: 1}))
    commit("good and bad", commit_request("first", "", -1, "groups", "nothing"))
    commit("negative offset", commit_request("first", "", -1, "groups", offsets={2: -5}))
    commit("too much metadata", commit_request("first", "", -1, "groups", metadata="x" * 4097))
    commit("just so much metadata", commit_request("first", "", -1, "groups", metadata="x" * 4096))
    commit("no metadata", commit_request("first", "", -1, "groups", metadata=None))
    commit("unknown id", commit_request("first", "", -1, "", topic_id=UNKNOWN_ID), 10)
    commit("by id", commit_request("first", "", -1, "", topic_id=topic_id), 10)
    for version in range(2, 11):
        commit(f"version {version}", commit_request("first", "", -1, "groups", topic_id=topic_id), version)

    def fetch(step: str, *groups: tuple[str, dict[str, list[int]] | None], version: int = 9, **more: Any) -> None:
        wanted: Any = OffsetFetchRequest.Group
        asked = []
        for group, topics in groups:
            named = [wanted.Topic(name=name, partition_indexes=p) for name, p in (topics or {}).items()]
            asked.append(wanted(group_id=group, topics=None if topics is None else named, **more))
        script.record(f"offset fetch/{step}", OffsetFetchRequest(groups=asked), version)

    fetch("nothing")
    fetch("all", ("first", None))
    fetch("some", ("first", {"groups": [0, 7], "nothing": [0]}))
    fetch("of an unknown group", ("unheard of", None), ("unheard of, too", {"groups": [0]}))
    fetch("of no group", ("", None))
    fetch("by an unknown member", ("first", None), member_id="nobody", member_epoch=3)
    fetch("two groups", ("first", {"groups": [0]}), ("unheard of", {"groups": [0]}))
    by_id = OffsetFetchRequest.Group.Topic(topic_id=UNKNOWN_ID, partition_indexes=[0])
    known = OffsetFetchRequest.Group.Topic(topic_id=topic_id, partition_indexes=[0])
    group = OffsetFetchRequest.Group(group_id="first", topics=[by_id, known])
    script.record("offset fetch/by id", OffsetFetchRequest(groups=[group]), 10)
    for version in range(1, 8):
        topics = [OffsetFetchRequest.Topic(name="groups", partition_indexes=[0, 7])]
        request = OffsetFetchRequest(group_id="first", topics=topics)
        script.record(f"offset fetch/version {version}", request, version)


def delete_offsets_and_groups(script: Script) -> None:
    """Delete offsets and groups."""
    script.send_unrecorded(commit_request("gone", "", -1, "groups", offsets={0: 1, 1: 1}), 8)

    def forget(step: str, group: str, *topics: tuple[str, list[int]]) -> None:
        wanted = [
            OffsetDeleteRequest.Topic(
                name=name, partitions=[OffsetDeleteRequest.Topic.Partition(partition_index=i) for i in indexes]
            )
            for name, indexes in topics
        ]
        script.record(f"offset delete/{step}", OffsetDeleteRequest(group_id=group, topics=wanted), 0)

    forget("of no group", "", ("groups", [0]))
    forget("of an unknown group", "unheard of", ("groups", [0]))
    forget("of nothing", "gone")
    forget("unknown topic", "gone", ("nothing", [0]))
    forget("unknown partition", "gone", ("groups", [7]))
    forget("not committed", "gone", ("groups", [2]))
    forget("good", "gone", ("groups", [0]))

    def delete(step: str, *groups: str, version: int = 2) -> None:
        script.record(f"delete groups/{step}", DeleteGroupsRequest(groups_names=list(groups)), version)

    delete("none")
    delete("unknown", "unheard of")
    delete("no name", "")
    delete("good and bad", "gone", "unheard of")
    delete("the same twice", "gone", "gone")
    for version in range(4):
        delete(f"version {version}", "unheard of", version=version)
    for version in range(7):
        request = DescribeGroupsRequest(groups=["unheard of", ""])
        script.record(f"describe groups/unknown, version {version}", request, version)
    for title, states, types in (
        ("unknown state", ["Lost"], []),
        ("unknown type", [], ["modern"]),
        ("empty", ["empty"], []),
        ("consumer", [], ["consumer"]),
    ):
        listing = ListGroupsRequest(states_filter=states, types_filter=types)
        script.record(f"list groups/{title}", listing, 5)
    for version in range(6):
        script.record(f"list groups/version {version}", ListGroupsRequest(), version)


SECTIONS = (find_coordinator, offsets, classic_group, static_members, delete_offsets_and_groups)
