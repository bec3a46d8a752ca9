"""Finalized feature levels, and which levels there are (KIP-584, KIP-1022).

Owns the table of features: from which metadata.version on new clusters have a level, as Apache Kafka's `Feature` says.
Must never know of brokers. `metadata.version` is a feature like any other; level 0 means that a feature is off, and off
features are not kept.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from typing import Final, NamedTuple

from blumfeld.protocol.messages.metadata_log import FeatureLevelRecord, ZkMigrationStateRecord
from blumfeld.protocol.schema import Record

METADATA_VERSION: Final = "metadata.version"
KRAFT_VERSION: Final = "kraft.version"
ELIGIBLE_LEADER_REPLICAS_VERSION: Final = "eligible.leader.replicas.version"
"""KIP-966: who is out of sync and has all that is committed may lead."""
TRANSACTION_VERSION: Final = "transaction.version"
"""KIP-890: at 2 the producer's epoch rises with each transaction, and leaders add partitions to it."""
GROUP_VERSION: Final = "group.version"
"""KIP-848: consumer groups."""
SHARE_VERSION: Final = "share.version"
"""KIP-932: share groups."""
STREAMS_VERSION: Final = "streams.version"
"""KIP-1071: streams groups."""

MINIMUM_METADATA_VERSION: Final = 17
"""3.7-IV2: directories in registrations and partitions, which this project always writes."""
LATEST_METADATA_VERSION: Final = 30
"""4.3-IV0: the highest this project knows, and what new clusters have."""

CHANGED_RECORDS: Final = (17, 23, 30)
"""Metadata versions, from our lowest on, at which records changed: no way back past them."""

LEVELS: Final[Mapping[str, tuple[int, ...]]] = {
    ELIGIBLE_LEADER_REPLICAS_VERSION: (26,),
    GROUP_VERSION: (22,),
    SHARE_VERSION: (28,),
    STREAMS_VERSION: (29,),
    TRANSACTION_VERSION: (24, 24),
}
"""Each feature's levels from 1 on: the metadata.version from which new clusters have it."""
NEEDS: Final[Mapping[tuple[str, int], int]] = {(ELIGIBLE_LEADER_REPLICAS_VERSION, 1): 23}
"""The metadata.version without which a level cannot be."""


def first_levels(metadata_version: int = LATEST_METADATA_VERSION) -> dict[str, int]:
    """What a new cluster at `metadata_version` has, that one included: first, since it says how others are written."""
    since = {name: sum(first <= metadata_version for first in levels) for name, levels in LEVELS.items()}
    return {METADATA_VERSION: metadata_version, **{name: level for name, level in since.items() if level}}


class UnsupportedFeature(Exception):
    """A feature is finalized at a level that this version does not know. The text says what to do."""


def refuse_unsupported(record: FeatureLevelRecord, supported: Mapping[str, Container[object]]) -> None:
    """Raise UnsupportedFeature unless that level may be finalized here; 0 is "off" and always may."""
    name, level = record.name, record.feature_level
    if level == 0 or level in supported.get(name, ()):
        return
    if name == METADATA_VERSION:
        known = f"{MINIMUM_METADATA_VERSION} to {LATEST_METADATA_VERSION} (Apache Kafka 4.3)"
        lower = "--release-version 4.3"
    else:
        known = "other levels" if name in supported else "no level"
        lower = f"--feature {name}=0"
    raise UnsupportedFeature(
        f"this cluster has {name} at level {level}, and this version supports {known} of it. Lower it with the version"
        f" that wrote it (kafka-features.sh downgrade {lower}), or start a version that knows it"
    )


class FeaturesImage(NamedTuple):
    """Finalized levels by feature name; `zk_migration_state` only so that a record is not lost."""

    levels: Mapping[str, int] = {}
    zk_migration_state: int = 0

    def level(self, name: str) -> int:
        return self.levels.get(name, 0)

    @property
    def metadata_version(self) -> int:
        return self.levels.get(METADATA_VERSION, LATEST_METADATA_VERSION)

    @property
    def has_eligible_replicas(self) -> bool:
        """Whether replicas out of sync may be eligible leaders (KIP-966)."""
        return bool(self.level(ELIGIBLE_LEADER_REPLICAS_VERSION))

    @property
    def has_cordoned_directories(self) -> bool:
        """Whether the metadata can say which log directories take no new replicas (KIP-1066): since 4.3."""
        return self.metadata_version >= 30

    def to_records(self) -> Iterator[Record]:
        if METADATA_VERSION in self.levels:
            yield FeatureLevelRecord(name=METADATA_VERSION, feature_level=self.levels[METADATA_VERSION])
        for name, level in self.levels.items():
            if name != METADATA_VERSION:
                yield FeatureLevelRecord(name=name, feature_level=level)
        if self.zk_migration_state:
            yield ZkMigrationStateRecord(zk_migration_state=self.zk_migration_state)


class FeaturesDelta:
    """Replays feature levels over `image`. `changed` maps a feature to its new level."""

    __slots__ = ("changed", "image", "zk_migration_state")

    def __init__(self, image: FeaturesImage) -> None:
        self.image = image
        self.changed: dict[str, int] = {}
        self.zk_migration_state = image.zk_migration_state

    def replay_feature_level(self, record: FeatureLevelRecord) -> None:
        if record.name != KRAFT_VERSION:  # the quorum's own; some controllers of Apache Kafka 4.0 wrote it here, too
            self.changed[record.name] = record.feature_level

    def apply(self) -> FeaturesImage:
        levels = {**self.image.levels, **self.changed}
        return FeaturesImage({name: level for name, level in levels.items() if level}, self.zk_migration_state)
