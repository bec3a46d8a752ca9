"""Set and remove the replication throttle of a reassignment (KIP-73), without changing standing throttles.

A throttle consists of a topic's two lists of throttled replicas and a broker's two rates. The command that removes it
is often not the one that set it, so the configs themselves show what belongs to a reassignment. Apache Kafka accepts
all of these values:

- In a list, the reassignment's entries come first and end with `_END`, which names no replica. A list that is `*`
  already covers the reassignment and is not changed.
- Each rate is set together with a note, a broker config that records the new and the replaced rate. The note has them
  in its name, because brokers hide the values of unknown configs.

`kafka-reassign-partitions` and earlier releases leave no such marks. Their lists are recognized by their shape: they
name a partition's old replicas as leaders and only its new replicas as followers. Their rates are those of the brokers
in these lists. A standing throttle can have that shape too, so this applies only if the caller passes `unmarked`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.admin.reassignments import Move, list_reassignments
from blumfeld.client.admin.topology import TopicPartition, by_topic, describe_brokers
from blumfeld.client.errors import RequestFailed, naming_changes
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.client.cluster import ClusterClient

_LISTS: Final = ("leader.replication.throttled.replicas", "follower.replication.throttled.replicas")
_RATES: Final = {side: f"{side}.replication.throttled.rate" for side in ("leader", "follower")}
_ALL: Final = "*"
_END: Final = "2147483647:2147483647"
_NO_RATE: Final = "none"
_NOTE: Final = "blumfeld.reassignment.{}.rate.{}.replaces.{}"
_NOTE_PATTERN: Final = _NOTE.replace(".", r"\.").format("(leader|follower)", "([0-9]+)", f"([0-9]+|{_NO_RATE})")


class Removed(NamedTuple):
    """A part of a reassignment's throttle that was removed from a topic or broker config."""

    resource_type: ConfigResourceType
    resource: str
    config: str
    value: str
    standing: str | None
    """The value that the config has now."""


class _ReplicaList(NamedTuple):
    """The entries of one list of throttled replicas, by owner."""

    reassigned: list[str]
    standing: list[str]
    is_from_another_tool: bool = False


class _Rate(NamedTuple):
    """One rate of one broker."""

    value: str | None
    standing: str | None
    """The rate that the broker has when no reassignment is throttled."""
    notes: list[str]


async def set_throttle(
    cluster: ClusterClient, moves: Mapping[TopicPartition, Move], bytes_per_s: int, *, unmarked: bool = False
) -> None:
    """Throttle the replication traffic of the reassignments in `moves` to `bytes_per_s` on each broker.

    This replaces the entries of earlier reassignments in each affected topic's config. `moves` must therefore also
    include the reassignments that are already in progress for those topics.
    """
    copying = {partition: move for partition, move in moves.items() if move.adding}
    if not copying:
        return
    configs, topics = Configs(cluster), by_topic(copying)
    lists = await _read_lists(configs, topics, unmarked)
    if unreadable := topics.keys() - lists.keys():
        await configs.describe(ConfigResourceType.TOPIC, min(unreadable))  # raises the reason
        lists = await _read_lists(configs, topics, unmarked)
    involved = {broker for move in copying.values() for broker in (*move.source, *move.target)}
    with naming_changes("set the throttle of") as done:
        for broker, rates in (await _read_rates(cluster, lists.values())).items():
            if broker in involved:
                changes: dict[str, str | None] = {}
                for side, rate in rates.items():
                    changes |= dict.fromkeys(rate.notes)
                    changes[_NOTE.format(side, bytes_per_s, rate.standing or _NO_RATE)] = "true"
                    changes[_RATES[side]] = str(bytes_per_s)
                await configs.change(ConfigResourceType.BROKER, str(broker), changes)
                done.append(f"broker {broker}")
        for topic, old in lists.items():
            topic_moves = [(index, copying[TopicPartition(topic, index)]) for index in topics[topic]]
            senders = [f"{index}:{broker}" for index, move in topic_moves for broker in move.source]
            receivers = [f"{index}:{broker}" for index, move in topic_moves for broker in move.adding]
            values = {
                name: ",".join([*entries, _END, *old[name].standing])
                for name, entries in zip(_LISTS, (senders, receivers), strict=True)
                if _ALL not in old[name].standing
            }
            if values:
                await configs.change(ConfigResourceType.TOPIC, topic, values)
                done.append(f"topic {topic}")


async def remove_throttle(
    cluster: ClusterClient, topics: Iterable[str], report: Callable[[Removed], None], *, unmarked: bool = False
) -> bool:
    """Remove what reassignments have throttled from `topics` and from all running brokers, and report each change.

    A topic keeps its throttle while it is being reassigned. The brokers keep theirs while any reassignment is in
    progress. Return whether a broker has kept a reassignment's rate for that reason.
    """
    configs = Configs(cluster)
    moving = by_topic(await list_reassignments(cluster))
    lists = await _read_lists(configs, (topic for topic in topics if topic not in moving), unmarked)
    for topic, found in lists.items():
        changes = {name: ",".join(each.standing) or None for name, each in found.items() if each.reassigned}
        try:
            if changes:
                await configs.change(ConfigResourceType.TOPIC, topic, changes)
        except RequestFailed as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            continue
        for name, standing in changes.items():
            report(Removed(ConfigResourceType.TOPIC, topic, name, ",".join(found[name].reassigned), standing))
    brokers = await _read_rates(cluster, lists.values())
    if moving:
        return any(rate.value != rate.standing for rates in brokers.values() for rate in rates.values())
    for broker, rates in brokers.items():
        changed = {_RATES[side]: rate for side, rate in rates.items() if rate.value != rate.standing}
        changes = {name: rate.standing for name, rate in changed.items()}
        changes |= {note: None for rate in rates.values() for note in rate.notes}
        if changes:
            await configs.change(ConfigResourceType.BROKER, str(broker), changes)
        for name, rate in changed.items():
            report(Removed(ConfigResourceType.BROKER, str(broker), name, rate.value or "", rate.standing))
    return False


async def _read_lists(configs: Configs, topics: Iterable[str], unmarked: bool) -> dict[str, dict[str, _ReplicaList]]:
    """Return both lists of throttled replicas of each topic that the client can describe."""
    described = await configs.describe_many(ConfigResourceType.TOPIC, topics, _LISTS)
    return {topic: _parse_lists(values, unmarked) for topic, values in described.items()}


def _parse_lists(values: Mapping[str, str | None], unmarked: bool) -> dict[str, _ReplicaList]:
    senders, receivers = (re.findall(r"[^,\s]+", values.get(name) or "") for name in _LISTS)
    has_reassignment_shape = (
        unmarked
        and bool(receivers)
        and {_ALL, _END}.isdisjoint([*senders, *receivers])
        and set(senders).isdisjoint(receivers)
        and {entry.partition(":")[0] for entry in receivers} <= {entry.partition(":")[0] for entry in senders}
    )

    def split(entries: list[str]) -> _ReplicaList:
        if _END in entries:
            return _ReplicaList(entries[: entries.index(_END)], entries[entries.index(_END) + 1 :])
        return _ReplicaList(entries, [], True) if has_reassignment_shape else _ReplicaList([], entries)

    return dict(zip(_LISTS, (split(senders), split(receivers)), strict=True))


async def _read_rates(
    cluster: ClusterClient, lists: Iterable[Mapping[str, _ReplicaList]]
) -> dict[int, dict[str, _Rate]]:
    """Return the leader and follower rate of each running broker. `lists` holds the topics' throttled replicas."""
    overrides: dict[int, dict[str, str | None]] = {}
    for broker in (await describe_brokers(cluster)).values():
        if not broker.is_fenced:
            entries = await Configs(cluster).describe(ConfigResourceType.BROKER, str(broker.id))
            overrides[broker.id] = {entry.name: entry.value for entry in entries if entry.is_own}
    foreign = (each for found in lists for each in found.values() if each.is_from_another_tool)
    listed = {entry.partition(":")[2] for each in foreign for entry in each.reassigned}
    return {
        broker: {side: _parse_rate(values, side, str(broker) in listed) for side in _RATES}
        for broker, values in overrides.items()
    }


def _parse_rate(values: Mapping[str, str | None], side: str, is_from_another_tool: bool) -> _Rate:
    value = (values.get(_RATES[side]) or "").strip() or None
    notes = [note for name in values if (note := re.fullmatch(_NOTE_PATTERN, name)) and note[1] == side]
    standing = None if is_from_another_tool else value
    for note in notes:
        # Any other rate was set after the note was written. It stays, unless it belongs to another tool's reassignment.
        if note[2] == value or (value and is_from_another_tool):
            standing = None if note[3] == _NO_RATE else note[3]
    return _Rate(value, standing, [note[0] for note in notes])
