"""The table of per-group configs, in the order in which DescribeConfigs returns them.

The synonym of each row is the broker property that supplies its default.
"""

from __future__ import annotations

from types import MappingProxyType
from typing import Final, NamedTuple

from blumfeld.config.values import Between, OneOf, Option, Type

OFFSET_RESET: Final = "share.auto.offset.reset"


class Bounds(NamedTuple):
    """The names of the broker properties that hold the minimum and maximum of a group config."""

    least: str | None
    most: str


def _number(name: str, text: str, least: int, default: str) -> Option:
    return Option(name, Type.INT, None, text, Between(least), synonyms=((default, 1),))


_ROWS: Final = (
    _number(
        "consumer.assignment.interval.ms",
        "The least time between two assignments of the group.",
        0,
        "group.consumer.assignment.interval.ms",
    ),
    _number(
        "consumer.heartbeat.interval.ms",
        "How often members of the group send heartbeats.",
        1,
        "group.consumer.heartbeat.interval.ms",
    ),
    _number(
        "consumer.session.timeout.ms",
        "How long a member of the group may be silent.",
        1,
        "group.consumer.session.timeout.ms",
    ),
    _number(
        "share.assignment.interval.ms",
        "The least time between two assignments of the group.",
        0,
        "group.share.assignment.interval.ms",
    ),
    Option(
        OFFSET_RESET,
        Type.STRING,
        "latest",
        "Where the group begins in a partition: earliest, latest, or by_duration:PnDTnHnMn.nS before now.",
    ),
    _number(
        "share.delivery.count.limit",
        "How often a record is delivered at most.",
        2,
        "group.share.delivery.count.limit",
    ),
    _number(
        "share.heartbeat.interval.ms",
        "How often members of the group send heartbeats.",
        1,
        "group.share.heartbeat.interval.ms",
    ),
    Option(
        "share.isolation.level",
        Type.STRING,
        "read_uncommitted",
        "Whether the group gets records of transactions that are open or aborted.",
        OneOf(("read_committed", "read_uncommitted")),
    ),
    _number(
        "share.partition.max.record.locks",
        "How many records of a partition may be in delivery.",
        100,
        "group.share.partition.max.record.locks",
    ),
    _number(
        "share.record.lock.duration.ms",
        "How long a member may work on a record before others get it.",
        1_000,
        "group.share.record.lock.duration.ms",
    ),
    Option("share.renew.acknowledge.enable", Type.BOOLEAN, True, "Whether members may ask for more time for a record."),
    _number(
        "share.session.timeout.ms", "How long a member of the group may be silent.", 1, "group.share.session.timeout.ms"
    ),
    _number(
        "streams.assignment.interval.ms",
        "The least time between two assignments of the group.",
        0,
        "group.streams.assignment.interval.ms",
    ),
    _number(
        "streams.heartbeat.interval.ms",
        "How often members of the group send heartbeats.",
        1,
        "group.streams.heartbeat.interval.ms",
    ),
    _number(
        "streams.initial.rebalance.delay.ms",
        "How long the group, when it was empty, waits for others after its first member.",
        0,
        "group.streams.initial.rebalance.delay.ms",
    ),
    _number(
        "streams.num.standby.replicas",
        "How many copies of its state a task has.",
        0,
        "group.streams.num.standby.replicas",
    ),
    _number(
        "streams.session.timeout.ms",
        "How long a member of the group may be silent.",
        1,
        "group.streams.session.timeout.ms",
    ),
)

GROUP_OPTIONS = MappingProxyType({option.name: option for option in _ROWS})

BOUNDS = MappingProxyType(
    {
        "consumer.assignment.interval.ms": Bounds(
            "group.consumer.min.assignment.interval.ms", "group.consumer.max.assignment.interval.ms"
        ),
        "consumer.heartbeat.interval.ms": Bounds(
            "group.consumer.min.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms"
        ),
        "consumer.session.timeout.ms": Bounds(
            "group.consumer.min.session.timeout.ms", "group.consumer.max.session.timeout.ms"
        ),
        "share.assignment.interval.ms": Bounds(
            "group.share.min.assignment.interval.ms", "group.share.max.assignment.interval.ms"
        ),
        "share.delivery.count.limit": Bounds(
            "group.share.min.delivery.count.limit", "group.share.max.delivery.count.limit"
        ),
        "share.heartbeat.interval.ms": Bounds(
            "group.share.min.heartbeat.interval.ms", "group.share.max.heartbeat.interval.ms"
        ),
        "share.partition.max.record.locks": Bounds(
            "group.share.min.partition.max.record.locks", "group.share.max.partition.max.record.locks"
        ),
        "share.record.lock.duration.ms": Bounds(
            "group.share.min.record.lock.duration.ms", "group.share.max.record.lock.duration.ms"
        ),
        "share.session.timeout.ms": Bounds("group.share.min.session.timeout.ms", "group.share.max.session.timeout.ms"),
        "streams.assignment.interval.ms": Bounds(
            "group.streams.min.assignment.interval.ms", "group.streams.max.assignment.interval.ms"
        ),
        "streams.heartbeat.interval.ms": Bounds(
            "group.streams.min.heartbeat.interval.ms", "group.streams.max.heartbeat.interval.ms"
        ),
        "streams.num.standby.replicas": Bounds(None, "group.streams.max.standby.replicas"),
        "streams.session.timeout.ms": Bounds(
            "group.streams.min.session.timeout.ms", "group.streams.max.session.timeout.ms"
        ),
    }
)
"""The broker properties that limit each numeric group config."""
