"""Options for streams groups (KIP-1071)."""

from __future__ import annotations

from blumfeld.config.values import Between, Dynamic, Option, Type

OPTIONS = (
    Option(
        "group.streams.session.timeout.ms",
        Type.INT,
        45_000,
        "The session timeout of members of streams groups.",
        Between(1),
    ),
    Option(
        "group.streams.min.session.timeout.ms",
        Type.INT,
        45_000,
        "The minimum allowed value of a group's streams.session.timeout.ms.",
        Between(1),
    ),
    Option(
        "group.streams.max.session.timeout.ms",
        Type.INT,
        60_000,
        "The maximum allowed value of a group's streams.session.timeout.ms.",
        Between(1),
    ),
    Option(
        "group.streams.heartbeat.interval.ms",
        Type.INT,
        5_000,
        "The heartbeat interval of members of streams groups.",
        Between(1),
    ),
    Option(
        "group.streams.min.heartbeat.interval.ms",
        Type.INT,
        5_000,
        "The minimum allowed value of a group's streams.heartbeat.interval.ms.",
        Between(1),
    ),
    Option(
        "group.streams.max.heartbeat.interval.ms",
        Type.INT,
        15_000,
        "The maximum allowed value of a group's streams.heartbeat.interval.ms.",
        Between(1),
    ),
    Option(
        "group.streams.max.size",
        Type.INT,
        (1 << 31) - 1,
        "The maximum number of members in a streams group.",
        Between(1),
    ),
    Option(
        "group.streams.num.standby.replicas",
        Type.INT,
        0,
        "The number of standby replicas of each task in a streams group.",
        Between(0),
    ),
    Option(
        "group.streams.max.standby.replicas",
        Type.INT,
        2,
        "The maximum allowed value of a group's streams.num.standby.replicas.",
        Between(0),
    ),
    Option(
        "group.streams.initial.rebalance.delay.ms",
        Type.INT,
        3_000,
        "The time that an empty streams group waits for more members before its first assignment.",
        Between(0),
    ),
    Option(
        "group.streams.assignment.interval.ms",
        Type.INT,
        1_000,
        "The minimum time between two assignment updates of a streams group.",
        Between(0),
        Dynamic.CLUSTER_WIDE,
    ),
    Option(
        "group.streams.min.assignment.interval.ms",
        Type.INT,
        0,
        "The minimum allowed value of a group's streams.assignment.interval.ms.",
        Between(0),
    ),
    Option(
        "group.streams.max.assignment.interval.ms",
        Type.INT,
        15_000,
        "The maximum allowed value of a group's streams.assignment.interval.ms.",
        Between(0),
    ),
)
