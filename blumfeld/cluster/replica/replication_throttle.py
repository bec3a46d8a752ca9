"""How fast replicas that are far behind may be caught up (KIP-73): what a leader sends, and what a follower fetches.

Owns which replicas a topic's configs name, and what was replicated of them lately. Replicas that are in sync count, and
are never held up. `kafka-reassign-partitions --throttle` sets all of this, and takes it back.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.security.quotas.rates import MS, SimpleRate, Window

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.config.sources import Config

LEADER: Final = "leader.replication.throttled.rate"
FOLLOWER: Final = "follower.replication.throttled.rate"
EVERY: Final = "*"


class Throttles(NamedTuple):
    """Of one broker; None: as fast as possible."""

    sending: ReplicationThrottle | None
    fetching: ReplicationThrottle | None


class ReplicationThrottle:
    """One direction of one broker's replication.

    Args:
        node_id: this broker.
        limit: LEADER or FOLLOWER: the config of brokers that says how fast.
        rate: what it says, in bytes a second.
        config: says over which window.
        of_topic: a topic's configs.
    """

    def __init__(
        self, node_id: int, limit: str, rate: int, config: Config, of_topic: Callable[[str], Mapping[str, str]]
    ) -> None:
        self._suffix = f":{node_id}"
        self._replicas = limit.removesuffix("rate") + "replicas"
        self._rate = max(rate, 1)
        self._of_topic = of_topic
        seconds = config.int("replication.quota.window.size.seconds")
        self._used = SimpleRate(Window(config.int("replication.quota.window.num"), seconds * MS))

    def covers(self, partition: Partition) -> bool:
        """Whether this broker's replica is among those that are throttled."""
        named = _listed(self._of_topic(partition.topic).get(self._replicas, ""))
        return EVERY in named or f"{partition.index}{self._suffix}" in named

    def record(self, size: int, now: float) -> None:
        """So much of a replica that is covered was replicated."""
        self._used.record(size, int(now * MS))

    def wait_s(self, now: float) -> float:
        """How long until covered replicas may go on."""
        return self._used.throttle_ms(self._rate, int(now * MS)) / MS


@lru_cache(maxsize=100)
def _listed(replicas: str) -> frozenset[str]:
    """What a config lists. Asked for each partition of a topic, and as long as there are many."""
    return frozenset(replicas.replace(" ", "").split(","))


def throttles(node_id: int, config: Config, image: MetadataImage) -> Throttles:
    """What the dynamic configs of brokers say."""
    said = {**image.configs.cluster_defaults, **image.configs.of_broker(node_id)}

    def made(limit: str) -> ReplicationThrottle | None:
        rate = said.get(limit)
        return None if rate is None else ReplicationThrottle(node_id, limit, int(rate), config, image.configs.of_topic)

    return Throttles(made(LEADER), made(FOLLOWER))
