"""The endpoints that make subscribed consumers start again at offset 0 after a test has removed their topics.

A consumer keeps its position when a topic is recreated, and would skip the new records below that position. An ordinary
rebalance does not help: the consumer first commits the old position, and kafka-python also keeps it in memory. Every
client discards its positions without committing them if it gets UNKNOWN_MEMBER_ID, so the members are removed from
their groups. A member gets that error at its next heartbeat, but fetches until it rejoins. It would receive a record of
that time twice, so `StaleMembers` tracks it.

A classic member that rejoins while one of its topics is missing would not look for that topic again for minutes. Its
group is rebalanced once the topic exists. The coordinator already does that for the consumer protocol. A rebalance does
not help librdkafka if it has rejoined with only some of its topics, because it then keeps that subscription until its
periodic metadata refresh.

Invariant: clients receive only responses that Apache Kafka sends after a session timeout or during a rebalance.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, cast

from blumfeld.control.injection.stale_members import StaleMember, StaleMembers
from blumfeld.control.node import BadRequest
from blumfeld.coordinator.group.consumer.protocol import assigned_topics
from blumfeld.coordinator.group.state import GroupState

if TYPE_CHECKING:
    from collections.abc import Iterator

    from blumfeld.broker.context import Broker
    from blumfeld.control.node import Node
    from blumfeld.coordinator.group.group_metadata_manager import GroupMachine

CLASSIC_WAIT_S: Final = 5.0
"""How long to wait for a classic member's next heartbeat. Clients send one every 3 seconds by default."""
HEARTBEAT_SLACK_S: Final = 1.5
CHECK_INTERVAL_S: Final = 0.1


class Evictions:
    """The group members that this broker removed between two tests."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._broker = cast("Broker", node.member)
        self._loop = asyncio.get_running_loop()
        self.stale = StaleMembers(node)
        self._awaited: dict[tuple[str, int], dict[str, bytes | None]] = {}
        """The subscribed topics by group and connection, each with the last topic ID that needs no more rebalance."""
        self._timer: asyncio.TimerHandle | None = None
        node.on_stop.append(self._stop)

    def _stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def before_reset(self) -> bool:
        """Record the members of all groups, which a reset is about to remove. Return whether there are any."""
        self.stale.begin()
        groups = list(self._groups())
        for machine, group_id in groups:
            self._record(machine, group_id, None)
        return bool(groups or self.stale.members)

    def after_hold(self, held_s: float) -> None:
        """Stop tracking the members that are still in their groups, because the hold was not for a reset.

        The others get `held_s` more seconds for their heartbeats, which were held too.
        """
        for member in self.stale.members.values():
            member.heartbeat_deadline_s += held_s
        for machine, group_id in self._groups():
            for member_id in (machine.groups.get(group_id) or machine.modern[group_id]).members:
                self.stale.members.pop(member_id, None)

    def evict(self, topics: list[str]) -> list[str]:
        """Remove the members of the groups that subscribe to one of `topics`.

        Return the topics that a member may create again. A member whose connection has closed cannot.
        """
        self.stale.begin()
        subscribed: set[str] = set()
        wanted: set[str] = set()
        connections = self.stale.connections()
        evicted, stale = set(), self._broker.groups.config.groups_reset.stale_connections
        for machine, group_id in self._groups():
            group = machine.groups.get(group_id) or machine.modern[group_id]
            if names := set(filter(group.is_subscribed_to, topics)):
                self._record(machine, group_id, names)
                if classic := machine.groups.get(group_id):
                    stale.update((member.connection_id, group_id) for member in classic.members.values())
                if not classic or any(member.connection_id in connections for member in classic.members.values()):
                    wanted |= names
                subscribed |= names
                evicted.add(group_id)
        runtime, now_ms = self._broker.groups.runtime, self._broker.env.clock.time_ms()
        for machine, shard in list(runtime.machines()):
            for group_id in sorted(evicted.intersection([*machine.groups, *machine.modern])):
                shard.execute(machine.evict(group_id, "a subscribed topic was deleted after a test", now_ms))
                if classic := machine.groups.get(group_id):
                    for member_id in list(classic.pending_joins):  # the rejoin would wait for an abandoned one
                        self.stale.pending_ids.expire(group_id, member_id)
        # A member may have recreated a topic automatically, and committed its old position for the new topic.
        recreated = [(name, topic.id) for name in subscribed if (topic := self._broker.image.topics.get(name))]
        if recreated:
            runtime.execute_all(lambda machine, _: machine.on_topics_deleted(recreated))
        return sorted(wanted)

    def _groups(self) -> Iterator[tuple[GroupMachine, str]]:
        """Yield the classic and consumer groups that have consumers as members."""
        for machine, _ in self._broker.groups.runtime.machines():
            for group in machine.groups.values():
                if group.members and group.is_consumer_group:
                    yield machine, group.group_id
            for modern in machine.modern.values():
                if modern.members and modern.KIND == "consumer":
                    yield machine, modern.group_id

    def _record(self, machine: GroupMachine, group_id: str, topics: set[str] | None) -> None:
        """Track the members of a group that is about to lose `topics`, or all its topics."""
        now_s = self._broker.env.clock.monotonic()
        group = machine.groups.get(group_id)
        if group is None:
            interval_s = self._broker.groups.config.settings["consumer.heartbeat.interval.ms"] / 1000
            for member_id, modern in machine.modern[group_id].members.items():
                wait_s = CLASSIC_WAIT_S if modern.classic else interval_s + HEARTBEAT_SLACK_S
                self.stale.members[member_id] = StaleMember(now_s + wait_s)
            return
        for member in group.members.values():
            self.stale.pending_ids.watch(group_id, member.connection_id)
            if not member.is_awaiting_response and (assigned := assigned_topics(member.assignment)):
                self.stale.add_classic(member, topics or assigned, now_s + CLASSIC_WAIT_S)
            # librdkafka leaves missing topics out of its subscription, so earlier subscriptions still count.
            awaited = self._awaited.setdefault((group_id, member.connection_id), {})
            awaited.update(dict.fromkeys([*awaited, *(group.subscribed_topics() or ())]))
        if self._timer is None:
            self._timer = self._loop.call_later(CHECK_INTERVAL_S, self._rebalance_for_new_topics)

    def _rebalance_for_new_topics(self) -> None:
        """Rebalance each stable group that has not assigned a recreated topic, once for each topic ID."""
        connections = self.stale.connections()
        self._awaited = {key: topics for key, topics in self._awaited.items() if key[1] in connections}
        self._timer = self._loop.call_later(CHECK_INTERVAL_S, self._rebalance_for_new_topics) if self._awaited else None
        for machine, shard in list(self._broker.groups.runtime.machines()):
            for (group_id, _), awaited in self._awaited.items():
                group = machine.groups.get(group_id)
                if group is None or group.state is not GroupState.STABLE:
                    continue
                existing = filter(None, map(self._broker.image.topics.get, awaited))
                new = {topic.name: topic.id for topic in existing if awaited[topic.name] != topic.id}
                awaited.update(new)
                if new and set(new).difference(*(assigned_topics(m.assignment) for m in group.members.values())):
                    now_ms = self._broker.env.clock.time_ms()
                    shard.execute(machine.rebalance(group_id, "a subscribed topic was created again", now_ms))


def evict(node: Node, *, topics: list[Any]) -> list[str]:
    """Make the consumers that subscribe to these deleted topics rejoin, and delete the offsets of those topics.

    Return the topics that a connected consumer subscribes to or that exist again. Then call `state/evicted` on every
    broker.
    """
    if not all(isinstance(name, str) for name in topics):
        raise BadRequest("topics must be a list of topic names")
    subscribed = _evictions(node).evict(topics)
    return [name for name in topics if name in subscribed or node.member.image.topics.get(name) is not None]


def evicted(node: Node) -> dict[str, list[str]]:
    """List the consumers that `state/evict` or a reset has removed from their groups.

    An `expected` member is first `notified`, and has discarded its positions once it has `rejoined`. Either can happen
    on another broker. A single broker withholds records in between, so there the notification is enough.
    """
    return _evictions(node).stale.status()


def _evictions(node: Node) -> Evictions:
    if node.broker is None:
        raise BadRequest(f"node {node.member.node_id} is a controller-only node: send this request to a broker")
    return node.component(Evictions)
