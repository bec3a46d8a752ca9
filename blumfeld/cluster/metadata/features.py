"""Finalized feature levels and the table of known features (KIP-584, KIP-1022).

Like Apache Kafka's `Feature`, the table lists a metadata.version for each feature level. A new cluster enables that
level by default if it starts at that metadata.version or a later one. `metadata.version` is itself a feature. Level 0
means that a feature is disabled, and disabled features are not stored.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.protocol.messages.metadata_log import FeatureLevelRecord, ZkMigrationStateRecord
from blumfeld.protocol.schema import Record

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import VersionRange

METADATA_VERSION: Final = "metadata.version"
KRAFT_VERSION: Final = "kraft.version"
ELIGIBLE_LEADER_REPLICAS_VERSION: Final = "eligible.leader.replicas.version"
"""The feature that allows electing a replica outside the ISR if it has all committed records (KIP-966)."""
TRANSACTION_VERSION: Final = "transaction.version"
"""The transaction protocol feature (KIP-890).

At level 2, the producer epoch is bumped with every transaction and leaders add partitions to transactions.
"""
GROUP_VERSION: Final = "group.version"
"""The feature that enables the consumer group protocol of KIP-848."""
SHARE_VERSION: Final = "share.version"
"""The feature that enables share groups (KIP-932). Level 2 adds dead letter queues (KIP-1191)."""
STREAMS_VERSION: Final = "streams.version"
"""The feature that enables streams groups (KIP-1071)."""

MINIMUM_METADATA_VERSION: Final = 17
"""The lowest supported metadata.version, 3.7-IV2. It added the directory ids that Blumfeld always writes."""
OLDEST_UPGRADABLE_METADATA_VERSION: Final = 7
"""The lowest metadata.version that `blumfeld recover upgrade` accepts, 3.3-IV3. Apache Kafka 4 has the same minimum."""
LATEST_METADATA_VERSION: Final = 33
"""The highest supported metadata.version, 4.4-IV2, which is the default for new clusters."""

FORMAT_CHANGE_VERSIONS: Final = (17, 23, 30, 32, 33)
"""The supported metadata versions that changed a record format. A downgrade to below one of them is rejected."""

LEVELS: Final[Mapping[str, tuple[int, ...]]] = {
    ELIGIBLE_LEADER_REPLICAS_VERSION: (26,),
    GROUP_VERSION: (22,),
    SHARE_VERSION: (28, 31),
    STREAMS_VERSION: (29,),
    TRANSACTION_VERSION: (24, 24),
}
"""The default feature levels of new clusters.

Each feature maps to the lowest metadata.version at which level 1, level 2 and so on is the default.
"""
REQUIRED_METADATA_VERSIONS: Final[Mapping[tuple[str, int], int]] = {(ELIGIBLE_LEADER_REPLICAS_VERSION, 1): 23}
"""The minimum metadata.version that a (feature, level) pair requires."""


def default_levels(metadata_version: int = LATEST_METADATA_VERSION) -> dict[str, int]:
    """Return the feature levels of a new cluster at `metadata_version`.

    metadata.version comes first in the result, because it determines how the other records are written.
    """
    defaults = {name: sum(first <= metadata_version for first in levels) for name, levels in LEVELS.items()}
    return {METADATA_VERSION: metadata_version, **{name: level for name, level in defaults.items() if level}}


class UnsupportedFeature(Exception):
    """A feature is finalized at a level that this version does not support. The message states the fix."""


def _online_steps(release: str, direction: str, name: str, level: int) -> str:
    # `--release-version` would also set kraft.version, which fails on a static quorum.
    return (
        f"start the cluster with {release}, run `kafka-features.sh --bootstrap-server HOST:PORT {direction} --feature "
        f"{name}={level}`, and wait for the next metadata snapshot (metadata.log.max.snapshot.interval.ms)"
    )


def cluster_upgrade_advice() -> str:
    """Return the instructions that raise the metadata.version of several nodes to the lowest supported level."""
    steps = _online_steps("Apache Kafka 3.7 or later", "upgrade", METADATA_VERSION, MINIMUM_METADATA_VERSION)
    return f"To upgrade several nodes, {steps}"


def check_supported(record: FeatureLevelRecord, supported: Mapping[str, VersionRange]) -> None:
    """Raise UnsupportedFeature if the record sets an unsupported feature level. Level 0 is always supported."""
    name, level = record.name, record.feature_level
    if level == 0 or level in supported.get(name, ()):
        return
    levels = supported.get(name)
    if levels is None:
        cause, target = "does not support that feature", 0
    else:
        cause, target = f"supports only levels {levels.low} to {levels.high}", min(max(level, levels.low), levels.high)
    if target < level:
        steps = _online_steps("the release that set this level", "downgrade", name, target)
        fix = f"Upgrade Blumfeld. Alternatively, {steps}"
        if name == METADATA_VERSION:
            fix += ". That downgrade is refused if the format of the metadata has changed in between"
    elif level < OLDEST_UPGRADABLE_METADATA_VERSION:
        fix = f"To upgrade it, {_online_steps('Apache Kafka 3.9', 'upgrade', name, target)}"
    else:
        fix = (
            "To upgrade a single node, run `blumfeld recover upgrade --execute` with the same --config, --data and "
            "--set options and KAFKA_* variables. It backs up the metadata first. With the container image, run "
            f"`docker compose run --rm SERVICE recover upgrade --execute`. {cluster_upgrade_advice()}"
        )
    raise UnsupportedFeature(
        f"The cluster has feature {name} at level {level}, but this Blumfeld version {cause}. {fix}"
    )


class FeaturesImage(NamedTuple):
    """The finalized feature levels, by feature name.

    `zk_migration_state` is stored only so that metadata snapshots preserve it.
    """

    levels: Mapping[str, int] = {}
    zk_migration_state: int = 0

    def level(self, name: str) -> int:
        return self.levels.get(name, 0)

    @property
    def metadata_version(self) -> int:
        return self.levels.get(METADATA_VERSION, LATEST_METADATA_VERSION)

    @property
    def has_eligible_replicas(self) -> bool:
        """Whether eligible leader replicas (KIP-966) are enabled."""
        return bool(self.level(ELIGIBLE_LEADER_REPLICAS_VERSION))

    @property
    def has_cordoned_directories(self) -> bool:
        """Whether the metadata version supports cordoned log directories (KIP-1066), which Kafka 4.3 added."""
        return self.metadata_version >= 30

    @property
    def has_cidr_acls(self) -> bool:
        """Whether the host of a new ACL may be a CIDR range, which 4.4-IV1 added."""
        return self.metadata_version >= 32

    @property
    def has_controller_unregistration(self) -> bool:
        """Whether the metadata version has UnregisterControllerRecord, which 4.4-IV2 added."""
        return self.metadata_version >= 33

    @property
    def has_dead_letter_queues(self) -> bool:
        """Whether share groups can have dead letter queues (KIP-1191)."""
        return self.level(SHARE_VERSION) >= 2

    def to_records(self) -> Iterator[Record]:
        if METADATA_VERSION in self.levels:
            yield FeatureLevelRecord(name=METADATA_VERSION, feature_level=self.levels[METADATA_VERSION])
        for name, level in self.levels.items():
            if name != METADATA_VERSION:
                yield FeatureLevelRecord(name=name, feature_level=level)
        if self.zk_migration_state:
            yield ZkMigrationStateRecord(zk_migration_state=self.zk_migration_state)


class FeaturesDelta:
    """The changes to feature levels, relative to a metadata image.

    `changed` maps each changed feature to its new level.
    """

    __slots__ = ("changed", "image", "zk_migration_state")

    def __init__(self, image: FeaturesImage) -> None:
        self.image = image
        self.changed: dict[str, int] = {}
        self.zk_migration_state = image.zk_migration_state

    def replay_feature_level(self, record: FeatureLevelRecord) -> None:
        # the Raft layer owns kraft.version, but some Kafka 4.0 controllers also wrote it here
        if record.name != KRAFT_VERSION:
            self.changed[record.name] = record.feature_level

    def apply(self) -> FeaturesImage:
        levels = {**self.image.levels, **self.changed}
        return FeaturesImage({name: level for name, level in levels.items() if level}, self.zk_migration_state)
