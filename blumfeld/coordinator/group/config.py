"""The group coordinator's settings, read from the broker configuration."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.coordinator.group.causes import RebalanceHistory
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

NEW_MEMBER_JOIN_TIMEOUT_MS = 5 * 60 * 1000
"""How long a new member may wait for its first JoinGroup response. Kafka has no config for this."""

MAX_PENDING_JOINS = 10_000
"""The maximum number of issued but unused member IDs per group. Kafka has no such limit."""

MEMBER_ID_PREFIX_CHARACTERS = 8_000
"""The maximum length of the client ID or instance ID that becomes part of a member ID.

The member ID must fit in the group metadata record. Apache Kafka has no such limit.
"""


SETTINGS: Mapping[str, int] = {
    "consumer.session.timeout.ms": 45_000,
    "consumer.heartbeat.interval.ms": 5_000,
    "consumer.assignment.interval.ms": 1_000,
    "share.session.timeout.ms": 45_000,
    "share.heartbeat.interval.ms": 5_000,
    "share.assignment.interval.ms": 1_000,
    "streams.session.timeout.ms": 45_000,
    "streams.heartbeat.interval.ms": 5_000,
    "streams.assignment.interval.ms": 1_000,
    "streams.initial.rebalance.delay.ms": 3_000,
    "streams.num.standby.replicas": 0,
    "streams.task.offset.interval.ms": 60_000,
    "streams.acceptable.recovery.lag": 10_000,
}
"""The group-level configs and their defaults. Without an override, the broker's `group.<name>` applies."""


def settings_of(config: Config) -> dict[str, int]:
    """Return the broker's default for each group-level config."""
    return {name: config.int(f"group.{name}") for name in SETTINGS}


class GroupsResetFlag:
    """A flag that records whether a test has removed groups by resetting or restoring the cluster.

    If the flag is set, members of a missing group get UNKNOWN_MEMBER_ID and rejoin. Otherwise they get
    GROUP_ID_NOT_FOUND, as in Apache Kafka. Some clients treat GROUP_ID_NOT_FOUND as fatal.
    """

    __slots__ = ("happened", "notified", "stale_connections")

    def __init__(self) -> None:
        self.happened = False
        self.notified: deque[str] = deque(maxlen=1_000)
        """The IDs of the latest members whose requests were rejected because they are no longer in their group."""
        self.stale_connections: dict[int, str] = {}
        """The group ID of each connection whose member a test has removed, until that client joins again."""

    def on_response(self, member_id: str, error: ErrorCode) -> None:
        """Record a member as notified if the error of its response makes it give up its partitions."""
        if self.happened and error in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION):
            self.notified.append(member_id)


class GroupConfig(NamedTuple):
    """The group coordinator's settings, with Apache Kafka's defaults."""

    min_session_timeout_ms: int = 6_000
    max_session_timeout_ms: int = 1_800_000
    initial_rebalance_delay_ms: int = 3_000
    max_size: int = 2**31 - 1
    offset_metadata_max_bytes: int = 4_096
    offsets_retention_ms: int = 7 * 24 * 60 * 60 * 1000
    retention_check_interval_ms: int = 600_000
    settings: Mapping[str, int] = SETTINGS
    consumer_max_size: int = 2**31 - 1
    consumer_assignors: Sequence[str] = ("uniform", "range")
    consumer_migration_policy: str = "bidirectional"
    regex_refresh_interval_ms: int = 600_000
    share_max_size: int = 200
    streams_max_size: int = 2**31 - 1
    streams_rack_aware_tags: Sequence[str] = ()
    groups_reset: GroupsResetFlag = GroupsResetFlag()
    causes: RebalanceHistory = RebalanceHistory()

    @property
    def can_upgrade(self) -> bool:
        """Whether a classic group with members may become a consumer group."""
        return self.consumer_migration_policy in ("bidirectional", "upgrade")

    @property
    def can_downgrade(self) -> bool:
        """Whether a consumer group may become a classic group when its last consumer-protocol member leaves."""
        return self.consumer_migration_policy in ("bidirectional", "downgrade")

    @classmethod
    def of(cls, config: Config) -> GroupConfig:
        return cls(
            min_session_timeout_ms=config.int("group.min.session.timeout.ms"),
            max_session_timeout_ms=config.int("group.max.session.timeout.ms"),
            initial_rebalance_delay_ms=config.int("group.initial.rebalance.delay.ms"),
            max_size=config.int("group.max.size"),
            offset_metadata_max_bytes=config.int("offset.metadata.max.bytes"),
            offsets_retention_ms=config.int("offsets.retention.minutes") * 60_000,
            retention_check_interval_ms=config.int("offsets.retention.check.interval.ms"),
            settings=settings_of(config),
            consumer_max_size=config.int("group.consumer.max.size"),
            consumer_assignors=config.list("group.consumer.assignors"),
            consumer_migration_policy=config.str("group.consumer.migration.policy").lower(),
            regex_refresh_interval_ms=config.int("group.consumer.regex.refresh.interval.ms"),
            share_max_size=config.int("group.share.max.size"),
            streams_max_size=config.int("group.streams.max.size"),
            streams_rack_aware_tags=config.list("group.streams.rack.aware.assignment.tags"),
        )
