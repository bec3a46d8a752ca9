"""The share coordinator's settings, read once from the broker configuration."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config


class ShareStateConfig(NamedTuple):
    """The share coordinator's settings, with Apache Kafka's defaults."""

    updates_per_snapshot: int = 500
    prune_interval_ms: int = 300_000
    snapshot_interval_ms: int = 300_000
    """The age at which the snapshot of an idle share partition is rewritten."""

    @classmethod
    def of(cls, config: Config) -> ShareStateConfig:
        return cls(
            updates_per_snapshot=config.int("share.coordinator.snapshot.update.records.per.snapshot"),
            prune_interval_ms=config.int("share.coordinator.state.topic.prune.interval.ms"),
            snapshot_interval_ms=config.int("share.coordinator.cold.partition.snapshot.interval.ms"),
        )
