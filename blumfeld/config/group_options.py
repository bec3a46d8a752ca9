"""The table of per-group configs, in the order in which DescribeConfigs returns them.

The synonym of each row is the broker property that supplies its default.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.config.values import Between, Members, OneOf, Option, Type

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

OFFSET_RESET: Final = "share.auto.offset.reset"
DEAD_LETTER_TOPIC: Final = "errors.deadletterqueue.topic.name"


class Bounds(NamedTuple):
    """The names of the broker properties that hold the minimum and maximum of a group config."""

    minimum: str | None
    maximum: str | None


def _number(name: str, text: str, minimum: int, default: str) -> Option:
    return Option(name, Type.INT, None, text, Between(minimum), synonyms=((default, 1),))


def _offload(kind: str) -> Option:
    text = "Whether assignments are computed in a background thread."
    return Option(f"{kind}.assignor.offload.enable", Type.BOOLEAN, True, text, effect=False)


_INTERNAL_ROWS: Final = (
    *map(_offload, ("consumer", "share", "streams")),
    Option(
        "streams.acceptable.recovery.lag",
        Type.LONG,
        None,
        "The changelog lag up to which a member considers a task to be caught up.",
        Between(0),
        synonyms=(("group.streams.acceptable.recovery.lag", 1),),
    ),
    Option(
        "streams.num.warmup.replicas",
        Type.INT,
        None,
        "The maximum number of warm-up tasks.",
        Between(0),
        synonyms=(("group.streams.num.warmup.replicas", 1),),
        effect=False,
    ),
    _number(
        "streams.task.offset.interval.ms",
        "The interval at which members report the changelog offsets of their tasks.",
        1,
        "group.streams.task.offset.interval.ms",
    ),
)

INTERNAL_GROUP_CONFIGS: Final = frozenset(option.name for option in _INTERNAL_ROWS)
"""The group configs that DescribeConfigs lists only if they are set, as in Apache Kafka."""

_ROWS: Final = (
    _number(
        "consumer.assignment.interval.ms",
        "The minimum time between two assignment updates of the consumer group.",
        0,
        "group.consumer.assignment.interval.ms",
    ),
    _number(
        "consumer.heartbeat.interval.ms",
        "The heartbeat interval of the consumer group's members.",
        1,
        "group.consumer.heartbeat.interval.ms",
    ),
    _number(
        "consumer.session.timeout.ms",
        "The time without a heartbeat after which a member is removed from the consumer group.",
        1,
        "group.consumer.session.timeout.ms",
    ),
    Option(
        "errors.deadletterqueue.copy.record.enable",
        Type.BOOLEAN,
        False,
        "Whether a record in the share group's dead letter queue has the key and value of the original record.",
    ),
    Option(DEAD_LETTER_TOPIC, Type.STRING, "", "The share group's dead letter queue topic, or empty for none."),
    _number(
        "share.assignment.interval.ms",
        "The minimum time between two assignment updates of the share group.",
        0,
        "group.share.assignment.interval.ms",
    ),
    Option(
        OFFSET_RESET,
        Type.STRING,
        "latest",
        "The position at which the share group starts to consume a partition for which it has no offset: earliest, "
        "latest or by_duration:PnDTnHnMn.nS.",
    ),
    _number(
        "share.delivery.count.limit",
        "The maximum number of delivery attempts for a record.",
        2,
        "group.share.delivery.count.limit",
    ),
    _number(
        "share.heartbeat.interval.ms",
        "The heartbeat interval of the share group's members.",
        1,
        "group.share.heartbeat.interval.ms",
    ),
    Option(
        "share.isolation.level",
        Type.STRING,
        "read_uncommitted",
        "Whether the share group reads only committed records, or also the records of open and aborted transactions.",
        OneOf(("read_committed", "read_uncommitted")),
    ),
    _number(
        "share.partition.max.record.locks",
        "The maximum number of in-flight records per partition.",
        100,
        "group.share.partition.max.record.locks",
    ),
    _number(
        "share.record.lock.duration.ms",
        "The time for which a member holds the lock on a record before the record can be redelivered.",
        1_000,
        "group.share.record.lock.duration.ms",
    ),
    Option("share.renew.acknowledge.enable", Type.BOOLEAN, True, "Whether members may renew the lock on a record."),
    _number(
        "share.session.timeout.ms",
        "The time without a heartbeat after which a member is removed from the share group.",
        1,
        "group.share.session.timeout.ms",
    ),
    _number(
        "streams.assignment.interval.ms",
        "The minimum time between two assignment updates of the streams group.",
        0,
        "group.streams.assignment.interval.ms",
    ),
    Option(
        "streams.assignor.name",
        Type.STRING,
        None,
        "The task assignor of the streams group.",
        OneOf(("sticky",)),
        synonyms=(("group.streams.assignors", 1),),
    ),
    _number(
        "streams.heartbeat.interval.ms",
        "The heartbeat interval of the streams group's members.",
        1,
        "group.streams.heartbeat.interval.ms",
    ),
    _number(
        "streams.initial.rebalance.delay.ms",
        "The time that an empty streams group waits for more members after the first one joins.",
        0,
        "group.streams.initial.rebalance.delay.ms",
    ),
    _number(
        "streams.num.standby.replicas",
        "The number of standby replicas of each task.",
        0,
        "group.streams.num.standby.replicas",
    ),
    Option(
        "streams.rack.aware.assignment.tags",
        Type.LIST,
        None,
        "The client tags that the streams group's members should have.",
        Members(),
        synonyms=(("group.streams.rack.aware.assignment.tags", 1),),
    ),
    _number(
        "streams.session.timeout.ms",
        "The time without a heartbeat after which a member is removed from the streams group.",
        1,
        "group.streams.session.timeout.ms",
    ),
)

GROUP_OPTIONS = MappingProxyType({option.name: option for option in (*_ROWS, *_INTERNAL_ROWS)})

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
        "streams.num.warmup.replicas": Bounds(None, "group.streams.max.warmup.replicas"),
        "streams.session.timeout.ms": Bounds(
            "group.streams.min.session.timeout.ms", "group.streams.max.session.timeout.ms"
        ),
        "streams.task.offset.interval.ms": Bounds("group.streams.min.task.offset.interval.ms", None),
    }
)
"""The broker properties that limit each numeric group config."""


def exceeded_bounds(config: Config, configs: Mapping[str, str]) -> dict[str, str]:
    """Return the names of a group's configs that are out of bounds, each with the broker property that it violates."""
    exceeded = {}
    for name, text in configs.items():
        minimum, maximum = BOUNDS.get(name, (None, None))
        if minimum is not None and int(text) < config.int(minimum):
            exceeded[name] = minimum
        elif maximum is not None and int(text) > config.int(maximum):
            exceeded[name] = maximum
    return exceeded


def overriding_properties(config: Config, configs: Mapping[str, str]) -> dict[str, str]:
    """Return the names of a group's configs that cannot apply, each with the broker property that replaces it.

    Besides those out of bounds, that is a heartbeat interval that reaches a capped session timeout. Members would
    expire between their heartbeats.
    """
    overriding = exceeded_bounds(config, configs)
    for kind in ("consumer", "share", "streams"):
        session, heartbeat = f"{kind}.session.timeout.ms", f"{kind}.heartbeat.interval.ms"
        if session in overriding and heartbeat in configs:
            interval_ms = config.int(overriding[heartbeat]) if heartbeat in overriding else int(configs[heartbeat])
            if interval_ms >= config.int(overriding[session]):
                overriding[heartbeat] = f"group.{heartbeat}"
    return overriding


def within_bounds(config: Config, configs: Mapping[str, str]) -> dict[str, str]:
    """Return a group's configs as they apply. The broker's bounds may have narrowed since they were stored."""
    capped = {name: str(config.int(bound)) for name, bound in overriding_properties(config, configs).items()}
    return {**configs, **capped}
