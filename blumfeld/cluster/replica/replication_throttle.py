"""Throttles the replication of out-of-sync replicas, on the leader and on the follower (KIP-73).

Topic configs list the throttled replicas. The traffic of listed replicas that are in sync counts toward the rate, but
is never delayed. `kafka-reassign-partitions --throttle` sets these configs.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.security.quotas.rates import MS, SimpleRate, Window

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.config.kafka_config import Config

LEADER_RATE: Final = "leader.replication.throttled.rate"
FOLLOWER_RATE: Final = "follower.replication.throttled.rate"
ALL_REPLICAS: Final = "*"


class Throttles(NamedTuple):
    """The leader and follower throttles of one broker. None means that the direction is not throttled."""

    leader: ReplicationThrottle | None
    follower: ReplicationThrottle | None


class ReplicationThrottle:
    """The replication throttle of one broker in one direction.

    Args:
        node_id: This broker's ID.
        rate_config: The name of the rate config, `LEADER_RATE` or `FOLLOWER_RATE`.
        rate: The limit in bytes per second.
        config: The broker's configuration, for the quota window.
        of_topic: Returns a topic's dynamic configs.
    """

    def __init__(
        self, node_id: int, rate_config: str, rate: int, config: Config, of_topic: Callable[[str], Mapping[str, str]]
    ) -> None:
        self._suffix = f":{node_id}"
        self._replicas = rate_config.removesuffix("rate") + "replicas"
        self._rate = max(rate, 1)
        self._of_topic = of_topic
        seconds = config.int("replication.quota.window.size.seconds")
        self._used = SimpleRate(Window(config.int("replication.quota.window.num"), seconds * MS))

    def covers(self, partition: Partition) -> bool:
        """Return whether the topic's configs list this broker's replica of the partition as throttled."""
        throttled = _parse_replicas(self._of_topic(partition.topic).get(self._replicas, ""))
        return ALL_REPLICAS in throttled or f"{partition.index}{self._suffix}" in throttled

    def record(self, size: int, now: float) -> None:
        """Record that `size` bytes of a throttled replica were replicated."""
        self._used.record(size, int(now * MS))

    def wait_s(self, now: float) -> float:
        """Return the number of seconds until throttled replicas may be replicated again."""
        return self._used.throttle_ms(self._rate, int(now * MS)) / MS


@lru_cache(maxsize=100)
def _parse_replicas(replicas: str) -> frozenset[str]:
    """Parse a list of throttled replicas. The result is cached, because it is needed for every partition."""
    return frozenset(replicas.replace(" ", "").split(","))


def build_throttles(node_id: int, config: Config, image: MetadataImage) -> Throttles:
    """Build a broker's replication throttles from its dynamic configs."""
    dynamic_configs = {**image.configs.cluster_defaults, **image.configs.of_broker(node_id)}

    def build(rate_config: str) -> ReplicationThrottle | None:
        rate = dynamic_configs.get(rate_config)
        return (
            None
            if rate is None
            else ReplicationThrottle(node_id, rate_config, int(rate), config, image.configs.of_topic)
        )

    return Throttles(build(LEADER_RATE), build(FOLLOWER_RATE))
