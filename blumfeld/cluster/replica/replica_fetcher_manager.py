"""Starts and stops the replica fetchers, one for each leader that this broker follows.

The fetcher is imported when the first partition is followed, so a single broker never loads it.

Invariant: a leader with no followed partitions has no connection, task or timer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from concurrent.futures import Future

    from blumfeld.cluster.replica.follower_state import Membership
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_fetcher import ReplicaFetcher
    from blumfeld.cluster.replica.replication_throttle import ReplicationThrottle
    from blumfeld.config.kafka_config import Config
    from blumfeld.env.environment import Env

Flush = Callable[["Partition", int], "Future[int]"]

IDLE_WAIT_MS: Final = 4000


class FetchOptions:
    """The replica.fetch.* settings of a follower.

    `idle_wait_ms` is the longest fetch wait time, which is reached while all partitions are idle.
    """

    __slots__ = ("backoff_s", "idle_wait_ms", "max_bytes", "max_wait_ms", "min_bytes", "response_max_bytes", "throttle")

    def __init__(
        self,
        *,
        max_wait_ms: int = 500,
        idle_wait_ms: int = 0,
        min_bytes: int = 1,
        max_bytes: int = 1 << 20,
        response_max_bytes: int = 10 << 20,
        backoff_s: float = 1.0,
    ) -> None:
        self.max_wait_ms = max_wait_ms
        self.idle_wait_ms = max(idle_wait_ms, max_wait_ms)
        self.min_bytes = min_bytes
        self.max_bytes = max_bytes
        self.response_max_bytes = response_max_bytes
        self.backoff_s = backoff_s
        self.throttle: ReplicationThrottle | None = None
        """The follower replication throttle, which can be replaced at any time."""


class ReplicaFetcherManager:
    """The replica fetchers of this broker, one per leader.

    Args:
        env: Provides the clock and the network.
        config: The broker's configuration, for the replica.fetch.* properties.
        membership: This broker's identity and the other brokers' endpoints.
        listener: The name of the inter-broker listener.
        notify_waiters: Called with each partition whose log offsets changed.
        flush: Flushes a partition's log up to an offset.
    """

    def __init__(
        self,
        env: Env,
        config: Config,
        membership: Membership,
        listener: str,
        notify_waiters: Callable[[Partition], None],
        flush: Flush,
    ) -> None:
        self._env = env
        self._membership = membership
        self._listener = listener
        self._notify_waiters = notify_waiters
        self._flush = flush
        self._discard_lock = asyncio.Lock()
        self._timeout_ms = config.int("replica.socket.timeout.ms")
        self._options = FetchOptions(
            max_wait_ms=config.int("replica.fetch.wait.max.ms"),
            idle_wait_ms=_idle_wait_ms(config),
            min_bytes=config.int("replica.fetch.min.bytes"),
            max_bytes=config.int("replica.fetch.max.bytes"),
            response_max_bytes=config.int("replica.fetch.response.max.bytes"),
            backoff_s=config.int("replica.fetch.backoff.ms") / 1000,
        )
        self._fetchers: dict[int, ReplicaFetcher] = {}
        self._leaders: dict[Partition, int] = {}
        self._stopping: dict[asyncio.Task[None], None] = {}
        self._unfenced_epoch = -1
        """The broker epoch in which this broker was last unfenced."""
        self._stopped = False

    def throttle(self, throttle: ReplicationThrottle | None) -> None:
        """Set or remove the follower replication throttle."""
        self._options.throttle = throttle

    def follow(self, partition: Partition) -> None:
        """Start or restart fetching a partition from its leader. This has no effect after `stop`."""
        self.unfollow(partition)
        if self._stopped:
            return  # Metadata still arrives during shutdown, but the logs are about to be closed.
        leader = partition.leader_id
        assert not partition.is_leader, "a leader does not fetch"
        fetcher = self._fetchers.get(leader)
        if fetcher is None:
            from blumfeld.cluster.replica.replica_fetcher import ReplicaFetcher

            fetcher = self._fetchers[leader] = ReplicaFetcher(
                self._env,
                leader,
                self._membership,
                self._address_of,
                self._options,
                self._timeout_ms,
                self._notify_waiters,
                self._flush,
                self._discard_lock,
            )
        self._leaders[partition] = leader
        fetcher.follow(partition)

    def unfollow(self, partition: Partition) -> None:
        """Stop fetching a partition, if it is being fetched."""
        leader = self._leaders.pop(partition, None)
        if leader is not None:
            self._fetchers[leader].unfollow(partition)

    def brokers_changed(self, broker_ids: Iterable[int]) -> None:
        """Resume fetching from each leader whose broker registration has changed.

        If this broker itself was fenced and then unfenced in the same broker epoch, all fetchers reconnect, because the
        fencing suggests a network outage. After an outage, TCP retransmission backoff can keep the old connections
        stalled for a further period as long as the outage itself. That stall would also block acks=all produce
        requests.
        """
        changed = set(broker_ids)
        own = self._membership.cluster.brokers.get(self._membership.node_id)
        if own is not None and own.id in changed and not own.fenced:
            if self._unfenced_epoch == own.epoch:
                self.on_registered()
            self._unfenced_epoch = own.epoch
        for broker_id in changed:
            fetcher = self._fetchers.get(broker_id)
            if fetcher is not None:
                fetcher.resume()

    def drop_idle(self) -> None:
        """Stop the fetchers that have no partitions left. Called after each metadata delta.

        In addition, each fetcher that has newly added partitions sends its next Fetch request early.
        """
        for fetcher in self._fetchers.values():
            fetcher.send_changes_soon()
        for leader in [leader for leader, fetcher in self._fetchers.items() if not len(fetcher)]:
            task = asyncio.get_running_loop().create_task(self._fetchers.pop(leader).stop())
            self._stopping[task] = None
            task.add_done_callback(self._stopping.pop)

    def on_registered(self) -> None:
        """Reconnect all fetchers and restart their sessions, for example after a new registration."""
        for fetcher in self._fetchers.values():
            fetcher.restart()

    async def stop(self) -> None:
        """Stop all fetchers permanently."""
        self._stopped = True
        fetchers, self._fetchers = self._fetchers, {}
        self._leaders.clear()
        await asyncio.gather(*(fetcher.stop() for fetcher in fetchers.values()), *self._stopping)

    def _address_of(self, broker_id: int) -> tuple[str, int] | None:
        broker = self._membership.cluster.brokers.get(broker_id)
        endpoint = None if broker is None else broker.listeners.get(self._listener)
        return None if endpoint is None else (endpoint.host, endpoint.port)


def _idle_wait_ms(config: Config) -> int:
    """Return the longest fetch wait time to use while all partitions are idle.

    It is replica.fetch.wait.max.ms if the user set that, and otherwise a default well below replica.lag.time.max.ms.
    """
    if config.is_given("replica.fetch.wait.max.ms"):
        return config.int("replica.fetch.wait.max.ms")
    return min(IDLE_WAIT_MS, config.int("replica.lag.time.max.ms") // 5)
