"""Options for streams groups (KIP-1071)."""

from __future__ import annotations

from blumfeld.config.values import Between, Dynamic, Option, Type

OPTIONS = (
    Option(
        "group.streams.session.timeout.ms", Type.INT, 45_000, "The session of a streams group's members.", Between(1)
    ),
    Option(
        "group.streams.min.session.timeout.ms",
        Type.INT,
        45_000,
        "The least that streams.session.timeout.ms of a group may be.",
        Between(1),
    ),
    Option(
        "group.streams.max.session.timeout.ms",
        Type.INT,
        60_000,
        "The most that streams.session.timeout.ms of a group may be.",
        Between(1),
    ),
    Option(
        "group.streams.heartbeat.interval.ms",
        Type.INT,
        5_000,
        "How often members of streams groups are told to send heartbeats.",
        Between(1),
    ),
    Option(
        "group.streams.min.heartbeat.interval.ms",
        Type.INT,
        5_000,
        "The least that streams.heartbeat.interval.ms of a group may be.",
        Between(1),
    ),
    Option(
        "group.streams.max.heartbeat.interval.ms",
        Type.INT,
        15_000,
        "The most that streams.heartbeat.interval.ms of a group may be.",
        Between(1),
    ),
    Option("group.streams.max.size", Type.INT, (1 << 31) - 1, "The most members of a streams group.", Between(1)),
    Option(
        "group.streams.num.standby.replicas",
        Type.INT,
        0,
        "How many copies of its state a task of a streams group has.",
        Between(0),
    ),
    Option(
        "group.streams.max.standby.replicas",
        Type.INT,
        2,
        "The most that streams.num.standby.replicas of a group may be.",
        Between(0),
    ),
    Option(
        "group.streams.initial.rebalance.delay.ms",
        Type.INT,
        3_000,
        "How long a streams group without members waits for others after the first, before it is assigned.",
        Between(0),
    ),
    Option(
        "group.streams.assignment.interval.ms",
        Type.INT,
        1_000,
        "The least time between two assignments of a streams group.",
        Between(0),
        Dynamic.CLUSTER_WIDE,
    ),
    Option(
        "group.streams.min.assignment.interval.ms",
        Type.INT,
        0,
        "The least that streams.assignment.interval.ms of a group may be.",
        Between(0),
    ),
    Option(
        "group.streams.max.assignment.interval.ms",
        Type.INT,
        15_000,
        "The most that streams.assignment.interval.ms of a group may be.",
        Between(0),
    ),
)
