"""Checks that a partition's leader has its log, before a damaged replica sets its own log aside.

The metadata does not prove this: the leader may not have noticed or reported its own loss yet. The check is an
OffsetForLeaderEpoch request with this broker's replica ID, which makes the leader look for its segment files.

Invariants:
- A successful check is valid only for its leader epoch, and only while `retry` runs.
- Each leader has at most one request in flight. No task runs while no check is pending.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Final

from blumfeld.concurrency.time_slicing import yield_to_loop
from blumfeld.protocol.errors import ErrorCode, ProtocolError

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.cluster.metadata.topics import PartitionRegistration
    from blumfeld.cluster.replica.follower_state import Membership
    from blumfeld.env.environment import Env

_log = logging.getLogger("blumfeld.cluster.replica_logs")

REQUEST_TIMEOUT_MS: Final = 10_000.0
RETRY_BACKOFF_S: Final = 0.5

_Check = tuple[str, int, int]
"""A topic name, a partition index and a leader epoch."""


class LeaderCheck:
    """Checks the leaders of this broker's damaged replicas.

    Args:
        env: Provides the network.
        membership: This broker's identity and the other brokers' endpoints.
        listener: The name of the inter-broker listener.
        retry: Opens a replica again, given its topic and partition. It is called after every check, even a failed one.
    """

    def __init__(self, env: Env, membership: Membership, listener: str, retry: Callable[[str, int], None]) -> None:
        self._env = env
        self._membership = membership
        self._listener = listener
        self._retry = retry
        self._pending: dict[int, set[_Check]] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._passed: set[_Check] = set()
        self._stopped = False

    def is_intact(self, topic: str, index: int, registration: PartitionRegistration) -> bool:
        """Return whether the leader has just confirmed that it has its log. If it has not, start a check."""
        check, leader = (topic, index, registration.leader_epoch), registration.leader
        if check in self._passed:
            return True
        self._pending.setdefault(leader, set()).add(check)
        if leader not in self._tasks and not self._stopped:
            self._tasks[leader] = asyncio.get_running_loop().create_task(self._run(leader))
        return False

    async def stop(self) -> None:
        """Cancel the checks in flight, and start no more."""
        self._stopped = True
        for task in self._tasks.values():
            task.cancel()
        if self._tasks:
            await asyncio.wait(list(self._tasks.values()))

    async def _run(self, leader: int) -> None:
        try:
            while leader in self._pending:
                # A response does not name the leader epoch, so ask only about each partition's latest one.
                epochs = {(topic, index): epoch for topic, index, epoch in sorted(self._pending.pop(leader))}
                intact = await self._ask(leader, epochs)
                for key, epoch in epochs.items():
                    self._passed = {(*key, epoch)} if key in intact else set()
                    self._retry(*key)
                    self._passed = set()
                    await yield_to_loop()
                if leader in self._pending:
                    await asyncio.sleep(RETRY_BACKOFF_S)
        finally:
            del self._tasks[leader]

    async def _ask(self, leader: int, epochs: dict[tuple[str, int], int]) -> set[tuple[str, int]]:
        """Return the partitions that `leader` leads in the given epochs with all of its segments."""
        from blumfeld.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochRequest as Request
        from blumfeld.rpc.node_client import NodeClient, NodeConnectionError

        membership = self._membership
        broker = membership.cluster.brokers.get(leader)
        endpoint = None if broker is None else broker.listeners.get(self._listener)
        if endpoint is None:
            return set()
        by_topic: dict[str, list[Request.Topic.Partition]] = {}
        for (topic, index), epoch in epochs.items():
            partition = Request.Topic.Partition(partition=index, current_leader_epoch=epoch, leader_epoch=epoch)
            by_topic.setdefault(topic, []).append(partition)
        topics = [Request.Topic(topic=topic, partitions=partitions) for topic, partitions in by_topic.items()]
        client_id = f"broker-{membership.node_id}-fetcher"
        client = NodeClient(self._env, endpoint.host, endpoint.port, client_id=client_id, access=membership.access)
        try:
            request = Request(replica_id=membership.node_id, topics=topics)
            response = await client.send(request, timeout_ms=REQUEST_TIMEOUT_MS)
        except (NodeConnectionError, ProtocolError) as error:
            _log.debug("Cannot check the logs of broker %d: %s", leader, error)
            return set()
        finally:
            client.close()
        return {
            (topic.topic, result.partition)
            for topic in response.topics
            for result in topic.partitions
            if result.error_code == ErrorCode.NONE
        }
