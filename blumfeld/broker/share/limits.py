"""What a share group may do, by its own configs and the broker's."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from blumfeld.config.sources import Config

MOST_TO_HALVE: Final = 2
"""From so many deliveries on, records may come in smaller parts, so that the bad one among them is found."""


class Limits(NamedTuple):
    """Kafka's defaults."""

    lock_duration_ms: int = 30_000
    max_deliveries: int = 5
    max_in_flight: int = 2_000
    """Of one partition."""
    may_renew: bool = True
    committed_only: bool = False
    reset: str = "latest"
    """Where a group begins: latest, earliest, or by_duration:… before now."""

    @classmethod
    def of(cls, config: Config, configs: Mapping[str, str]) -> Limits:
        """`configs`: the group's own."""

        def number(name: str, default: str) -> int:
            own = configs.get(name)
            return config.int(default) if own is None else int(own)

        return cls(
            lock_duration_ms=number("share.record.lock.duration.ms", "group.share.record.lock.duration.ms"),
            max_deliveries=number("share.delivery.count.limit", "group.share.delivery.count.limit"),
            max_in_flight=number("share.partition.max.record.locks", "group.share.partition.max.record.locks"),
            may_renew=configs.get("share.renew.acknowledge.enable", "true").strip().lower() == "true",
            committed_only=configs.get("share.isolation.level", "").strip() == "read_committed",
            reset=configs.get("share.auto.offset.reset", "latest").strip(),
        )

    @property
    def halving_from(self) -> int:
        """After so many deliveries records come in smaller parts, and the last time one by one."""
        return max(MOST_TO_HALVE, -(-self.max_deliveries // 2))
