"""The effective settings of a share group, from its own configs and the broker's defaults."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.config.group_options import DEAD_LETTER_TOPIC, within_bounds

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

MIN_HALVING_DELIVERIES: Final = 2
"""The lowest delivery count at which the broker may start to redeliver fewer records at a time.

Redelivering fewer records isolates a poison record.
"""


def is_true(text: str | None) -> bool:
    """Return whether a boolean group or topic config is set to true."""
    return text is not None and text.strip().lower() == "true"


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
    has_dead_letter_queue: bool = False

    @classmethod
    def of(cls, config: Config, configs: Mapping[str, str], *, has_queues: bool = False) -> ShareGroupLimits:
        """Build the settings from the broker's `config` and the group's own `configs`.

        `has_queues` is True if the cluster's share.version supports dead letter queues.
        """
        configs = within_bounds(config, configs)

        def number(name: str, default: str) -> int:
            override = configs.get(name)
            return config.int(default) if override is None else int(override)

        return cls(
            lock_duration_ms=number("share.record.lock.duration.ms", "group.share.record.lock.duration.ms"),
            max_deliveries=number("share.delivery.count.limit", "group.share.delivery.count.limit"),
            max_in_flight=number("share.partition.max.record.locks", "group.share.partition.max.record.locks"),
            may_renew=is_true(configs.get("share.renew.acknowledge.enable", "true")),
            committed_only=configs.get("share.isolation.level", "").strip() == "read_committed",
            reset=configs.get("share.auto.offset.reset", "latest").strip(),
            has_dead_letter_queue=has_queues and bool(configs.get(DEAD_LETTER_TOPIC, "").strip()),
        )

    @property
    def halving_from(self) -> int:
        """The delivery count at which the broker starts to redeliver fewer records at a time."""
        return max(MIN_HALVING_DELIVERIES, -(-self.max_deliveries // 2))
