"""The effective settings of a share group, from its own configs and the broker's defaults."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

MIN_HALVING_DELIVERIES: Final = 2
"""The lowest delivery count at which the broker may start to redeliver fewer records at a time.

Redelivering fewer records isolates a poison record.
"""


class ShareGroupLimits(NamedTuple):
    """The settings of a share group. The defaults are Apache Kafka's."""

    lock_duration_ms: int = 30_000
    max_deliveries: int = 5
    max_in_flight: int = 2_000
    """The maximum number of in-flight records per partition."""
    may_renew: bool = True
    committed_only: bool = False
    reset: str = "latest"
    """The initial offset strategy: `latest`, `earliest` or `by_duration:<duration>`."""

    @classmethod
    def of(cls, config: Config, configs: Mapping[str, str]) -> ShareGroupLimits:
        """Build the settings from the broker's `config` and the group's own `configs`."""

        def number(name: str, default: str) -> int:
            override = configs.get(name)
            return config.int(default) if override is None else int(override)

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
        """The delivery count at which the broker starts to redeliver fewer records at a time."""
        return max(MIN_HALVING_DELIVERIES, -(-self.max_deliveries // 2))
