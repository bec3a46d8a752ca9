"""Generations and member epochs in each state of the group coordinator. Renewing a session counts as a change.

Apache Kafka: `GroupMetadataManager`, `OffsetMetadataManager`, `ClassicGroup`, `ConsumerGroup` and `StreamsGroup`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from blumfeld.coordinator.group.config import SETTINGS
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from tests.coordinator.group.consumer import members as consumer
from tests.coordinator.group.consumer.classic import ClassicConsumer
from tests.coordinator.group.harness import CapturedResponse, GroupHarness
from tests.coordinator.group.streams import members as streams
from tests.epochs.table import Probe, relative, table

NO_DELAYS = {name: 0 if name.endswith(("assignment.interval.ms", "delay.ms")) else ms for name, ms in SETTINGS.items()}


def probe(world: GroupHarness, epoch: int, send: Callable[[int], Any]) -> Probe:
    def snapshot() -> object:
        timers = {key: deadline.due_ms for key, deadline in world.timers.queue._deadlines.items()}
        return len(world.log), repr(world.machine.durable_state()), world.state(), timers

    world.advance(1)  # A renewed session now gets a later deadline.
    return Probe(epoch, send, snapshot)


def send_request(world: GroupHarness, api: str, member_id: str, epoch: int, topic: str = "orders") -> Any:
    """Send a request and return its error code. A commit covers all partitions of the topic."""
    if api == "heartbeat":
        return world.heartbeat(member_id, epoch).error
    if api == "sync":
        return world.sync(member_id, epoch).error
    if api == "fetch":
        ticket = CapturedResponse()
        group = OffsetFetchRequest.Group(group_id="g", member_id=member_id or None, member_epoch=epoch, topics=None)
        world.apply_decision(world.machine.fetch(group, ticket, require_stable=False), ticket)
        return ticket.response.groups[0].error_code
    known = world.topics.topics[topic]
    offsets = {(topic, partition): 1 for partition in range(known.partition_count)}
    producer_id = {"commit": -1, "txn_commit": 7}[api]
    return world.commit_error(
        offsets, member_id=member_id, generation=epoch, topic_id=known.id, producer_id=producer_id
    )


def classic_member(state: str) -> Any:
    """Return the leader of a classic group in the given state."""
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    world.rebalance(ada)
    if state == "preparing":
        world.consumer("bob").join()
    elif state == "completing":
        ada.join()
        ada.apply_join_response()
    elif state in ("empty", "deleted"):
        ada.remove().ok()
    if state == "deleted":
        world.delete("g")
    return ada


def modern_member(kind: str, state: str) -> Any:
    """Return a member of a consumer or streams group. It got all partitions of `orders` in its previous epoch, `n-2`.

    The member is `behind` when another one has joined, and `revoking` when it has been asked to give up partitions. It
    is `revoked` when it has done so, and its previous epoch is then `n-1`. It is `away` after leaving with epoch -2.
    """
    world = GroupHarness(settings=NO_DELAYS)
    member_type: Any = {"consumer": consumer.Member, "streams": streams.Member}[kind]
    ada, bob = (
        member_type(world, "ada", instance_id="ada" if state in ("static", "away") else None),
        member_type(world, "bob"),
    )
    steps = {
        "stable": [],
        "behind": [bob.join],
        "revoking": [bob.join, ada.heartbeat],
        "revoked": [bob.join, ada.heartbeat, ada.heartbeat],
    }
    for step in [bob.join, bob.leave, ada.join, bob.join, bob.leave, ada.heartbeat, *steps.get(state, [])]:
        step().ok()
    if state in ("empty", "away"):
        last_epoch = ada.epoch
        ada.heartbeat(member_epoch=-1 if state == "empty" else -2).ok()
        ada.epoch = last_epoch
    return ada


@table(
    """
    api                state                             | -1         0          n-1        n           n+1
    heartbeat          stable,completing                 | ILLEGAL    ILLEGAL    ILLEGAL    ok*         ILLEGAL
    sync               stable                            | ILLEGAL    ILLEGAL    ILLEGAL    ok          ILLEGAL
    sync               completing                        | ILLEGAL    ILLEGAL    ILLEGAL    ok*         ILLEGAL
    heartbeat          preparing                         | ILLEGAL    ILLEGAL    ILLEGAL    REBALANCE*  ILLEGAL
    sync               preparing                         | ILLEGAL    ILLEGAL    ILLEGAL    REBALANCE   ILLEGAL
    heartbeat,sync     empty,deleted                     | NO_MEMBER  NO_MEMBER  NO_MEMBER  NO_MEMBER   NO_MEMBER
    commit,txn_commit  stable,preparing                  | ILLEGAL    ILLEGAL    ILLEGAL    ok*         ILLEGAL
    commit             completing                        | ILLEGAL    ILLEGAL    ILLEGAL    REBALANCE   ILLEGAL
    txn_commit         completing                        | ILLEGAL    ILLEGAL    ILLEGAL    ok*         ILLEGAL
    commit,txn_commit  empty                             | ok*        NO_MEMBER  NO_MEMBER  NO_MEMBER   NO_MEMBER
    commit             deleted                           | ok*        NO_GROUP   NO_GROUP   NO_GROUP    NO_GROUP
    txn_commit         deleted                           | ok*        ILLEGAL    ILLEGAL    ILLEGAL     ILLEGAL
    fetch              stable,preparing,completing,empty | ok         ok         ok         ok          ok
    """,
    "Heartbeat.generation_id",
    "SyncGroup.generation_id",
)
def classic_group(api: str, state: str) -> Probe:
    ada = classic_member(state)
    return probe(ada.world, ada.generation, partial(send_request, ada.world, api, ada.member_id))


@table(
    """
    api                state         | -1       n-1      n           n+1
    heartbeat,sync     stable        | ILLEGAL  ILLEGAL  ok*         ILLEGAL
    heartbeat,sync     behind        | ILLEGAL  ILLEGAL  REBALANCE*  ILLEGAL
    commit,txn_commit  stable,behind | ILLEGAL  ILLEGAL  ok*         ILLEGAL
    fetch              stable,behind | ILLEGAL  ILLEGAL  ok          ILLEGAL
    """,
    "Heartbeat.generation_id",
    "SyncGroup.generation_id",
)
def classic_member_of_consumer_group(api: str, state: str) -> Probe:
    world = GroupHarness(settings=NO_DELAYS)
    consumer.Member(world, "bob", "users").join().ok()
    ada = ClassicConsumer(world, "ada")
    for _ in range(4):
        ada.step()
    if state == "behind":
        consumer.Member(world, "eve", "users").join().ok()
    return probe(world, ada.generation, partial(send_request, world, api, ada.member_id))


@table(
    """
    kind              state          reports          | n-3        n-2        n-1        n          n+1
    consumer,streams  stable,behind  assigned         | REJOIN     n*         REJOIN     n*         REJOIN
    consumer,streams  stable,behind  nothing          | REJOIN     REJOIN     REJOIN     n*         REJOIN
    consumer,streams  revoking       assigned         | REJOIN     REJOIN     REJOIN     n+1*       REJOIN
    consumer,streams  revoking       all,nothing      | REJOIN     REJOIN     REJOIN     n*         REJOIN
    consumer,streams  revoked        assigned         | REJOIN     REJOIN     n*         n*         REJOIN
    consumer,streams  revoked        all,nothing      | REJOIN     REJOIN     REJOIN     n*         REJOIN
    consumer,streams  away           assigned,nothing | REJOIN     REJOIN     REJOIN     REJOIN     REJOIN
    consumer,streams  empty          nothing          | NO_MEMBER  NO_MEMBER  NO_MEMBER  NO_MEMBER  NO_MEMBER
    """,
    "ConsumerGroupHeartbeat.member_epoch",
    "StreamsGroupHeartbeat.member_epoch",
)
def member_heartbeat(kind: str, state: str, reports: str) -> Probe:
    """The previous epoch is accepted only from a member that reports no more than its assigned partitions."""
    ada = modern_member(kind, state)
    current, attribute = ada.epoch, "owned" if kind == "consumer" else "tasks"
    reported = getattr(modern_member(kind, "stable") if reports == "all" else ada, attribute)

    def send(epoch: int) -> Any:
        setattr(ada, attribute, reported)
        return ada.heartbeat(member_epoch=epoch, report_owned=reports != "nothing").error or relative(
            ada.epoch, current
        )

    return probe(ada.world, current, send)


@table(
    """
    kind              api         state                   topic        | n-3      n-2      n-1      n      n+1
    consumer,streams  commit      stable,behind,revoking  orders       | STALE    ok*      ok*      ok*    STALE
    consumer,streams  commit      revoked                 orders,users | STALE    STALE    STALE    ok*    STALE
    consumer,streams  commit      away                    orders       | STALE    STALE    STALE    STALE  STALE
    consumer,streams  txn_commit  stable,behind,revoking  orders       | ILLEGAL  ok*      ok*      ok*    ILLEGAL
    consumer,streams  txn_commit  revoked                 orders,users | ILLEGAL  ILLEGAL  ILLEGAL  ok*    ILLEGAL
    consumer,streams  fetch       stable,behind,revoking  orders       | STALE    STALE    STALE    ok     STALE
    """,
    "OffsetCommit.generation_id_or_member_epoch",
    "OffsetFetch.groups.member_epoch",
    "TxnOffsetCommit.generation_id_or_member_epoch",
)
def member_offsets(kind: str, api: str, state: str, topic: str) -> Probe:
    """A commit may have an older epoch if the member has owned every partition since that epoch (KIP-1251)."""
    ada = modern_member(kind, state)
    return probe(ada.world, ada.epoch, partial(send_request, ada.world, api, "ada", topic=topic))


@table(
    """
    kind                      api                state        | -2         -1         0          n
    classic,consumer,streams  commit,txn_commit  empty        | ok*        ok*        NO_MEMBER  NO_MEMBER
    classic,consumer,streams  commit             stable       | NO_MEMBER  NO_MEMBER  NO_MEMBER  NO_MEMBER
    classic                   txn_commit         stable       | ok*        ok*        NO_MEMBER  NO_MEMBER
    consumer,streams          txn_commit         stable       | NO_MEMBER  ok*        NO_MEMBER  NO_MEMBER
    consumer,streams          fetch              empty,stable | ok         ok         NO_MEMBER  NO_MEMBER
    """,
    "OffsetCommit.generation_id_or_member_epoch",
)
def offsets_without_member_id(kind: str, api: str, state: str) -> Probe:
    ada = classic_member(state) if kind == "classic" else modern_member(kind, state)
    return probe(
        ada.world, ada.generation if kind == "classic" else ada.epoch, partial(send_request, ada.world, api, "")
    )


@table(
    """
    topic  | n-1              n        n+1
    orders | stale_topology*  ok*      INVALID
    users  | stale_topology*  INVALID  INVALID
    """,
    "StreamsGroupHeartbeat.topology.epoch",
)
def streams_topology(topic: str) -> Probe:
    """A member joins a group whose topology reads `orders`. Its status must also appear in later heartbeats."""
    world = GroupHarness(settings=NO_DELAYS)
    ada = streams.Member(world, "ada", streams.topology(streams.subtopology("0", "orders"), epoch=5))
    ada.join().ok()

    def send(epoch: int) -> Any:
        bob = streams.Member(world, "bob", streams.topology(streams.subtopology("0", topic), epoch=epoch))
        if bob.join().error:
            return bob.error
        statuses = bob.statuses
        streams.settle(ada, bob)
        bob.heartbeat(report_owned=False).ok()
        assert bob.statuses == statuses
        return ",".join(status.name.lower() for status in statuses) or "ok"

    return probe(world, 5, send)


@table(
    """
    reports          | n-1         n    n+1
    assigned,nothing | endpoints*  ok*  endpoints*
    """,
    "StreamsGroupHeartbeat.endpoint_information_epoch",
)
def streams_endpoints(reports: str) -> Probe:
    ada = streams.Member(GroupHarness(settings=NO_DELAYS), "ada", endpoint=("ada", 8080))
    ada.join().ok()
    streams.settle(ada)

    def send(epoch: int) -> str:
        response = ada.heartbeat(endpoint_information_epoch=epoch, report_owned=reports != "nothing").ok()
        return "ok" if response.partitions_by_user_endpoint is None else "endpoints"

    return probe(ada.world, ada.endpoint_epoch, send)


@table(
    """
    kind              state   sender | 0                       -1                  -2
    consumer,streams  static  ada    | UNRELEASED_INSTANCE_ID  left*               away*
    consumer,streams  static  other  | UNRELEASED_INSTANCE_ID  FENCED_INSTANCE_ID  FENCED_INSTANCE_ID
    consumer,streams  away    other  | n*                      FENCED_INSTANCE_ID  FENCED_INSTANCE_ID
    """
)
def static_member(kind: str, state: str, sender: str) -> Probe:
    """Another member can take over an instance ID only after its owner has left with epoch -2."""
    member = modern_member(kind, state)
    member.member_id, current = sender, member.epoch

    def send(epoch: int) -> Any:
        if epoch == 0:
            return member.join().error or relative(member.epoch, current)
        error = member.heartbeat(member_epoch=epoch).error
        return error or ("away" if member.world.machine.modern["g"].members else "left")

    return probe(member.world, current, send)
