"""The client that routes share state requests to the local or a remote share coordinator, with retries.

Partition leaders use the persister to read and write share state. Group coordinators use it to initialize, summarize
and delete share state.

Invariant: the caller gets a result for every requested partition, even if the coordinator is unavailable.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, TypeVar, cast

from blumfeld.concurrency import budgets
from blumfeld.concurrency.backoff import Backoff
from blumfeld.concurrency.task_set import TaskSet
from blumfeld.concurrency.time_slicing import yield_every
from blumfeld.coordinator.broker_pool import BrokerPool
from blumfeld.coordinator.share.machine import (
    DeleteResult,
    InitializeResult,
    ReadResult,
    SummaryResult,
    WriteResult,
    error_result,
)
from blumfeld.coordinator.share.share_coordinator import Reply, ShareCoordinator
from blumfeld.coordinator.share.state import ShareKey
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.internal_topics import SHARES_TOPIC
from blumfeld.protocol.messages.delete_share_group_state import DeleteShareGroupStateRequest
from blumfeld.protocol.messages.initialize_share_group_state import InitializeShareGroupStateRequest
from blumfeld.protocol.messages.read_share_group_state import ReadShareGroupStateRequest
from blumfeld.protocol.messages.read_share_group_state_summary import ReadShareGroupStateSummaryRequest
from blumfeld.protocol.messages.write_share_group_state import WriteShareGroupStateRequest
from blumfeld.rpc.errors import NodeConnectionError

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.kafka_config import Config
    from blumfeld.env.environment import Env

_log = logging.getLogger("blumfeld.coordinator.share_states")

R = TypeVar("R", WriteResult, ReadResult, SummaryResult, InitializeResult, DeleteResult)

RETRY_TIMEOUT_S: Final = 15.0
INITIAL_BACKOFF_S: Final = 0.02
MAX_BACKOFF_S: Final = 1.0
CREATION_WAIT_MS: Final = 5_000
RETRIABLE_ERRORS: Final = frozenset(
    {
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.NETWORK_EXCEPTION,
    }
)
"""The errors after which a retry may reach an available coordinator."""


class _Api(NamedTuple, Generic[R]):
    """One of the five share state APIs: its request type, result type and local handler."""

    request: type[Any]
    result_type: type[R]
    handle_locally: Callable[[ShareCoordinator, ShareKey, Any], Reply[R]]


_WRITE = _Api(WriteShareGroupStateRequest, WriteResult, ShareCoordinator.write)
_READ = _Api(ReadShareGroupStateRequest, ReadResult, ShareCoordinator.read)
_SUMMARIZE = _Api(ReadShareGroupStateSummaryRequest, SummaryResult, ShareCoordinator.summarize)
_INITIALIZE = _Api(InitializeShareGroupStateRequest, InitializeResult, ShareCoordinator.initialize)
_DELETE = _Api(DeleteShareGroupStateRequest, DeleteResult, ShareCoordinator.delete)


class SharePersister:
    """The client with which a broker reads and writes share state on any share coordinator.

    It corresponds to Kafka's Persister.

    Args:
        env: The network and clock to use.
        config: Provides request.timeout.ms for requests to remote coordinators.
        replicas: The source of this node's ID and the leaders of `__share_group_state`.
        coordinator: The local share coordinator.
        listener: The name of the inter-broker listener.
    """

    def __init__(
        self, env: Env, config: Config, replicas: ReplicaManager, coordinator: ShareCoordinator, listener: str
    ) -> None:
        self._clock = env.clock
        self._timeout_ms = config.int("request.timeout.ms")
        self._replicas = replicas
        self._coordinator = coordinator
        self._brokers = BrokerPool(env, replicas.membership, listener, "share-states")
        self._tasks = TaskSet()

    def apply(self, delta: MetadataDelta) -> None:
        """Close the connections to brokers that are no longer available or whose address has changed."""
        if delta.cluster is not None:
            self._brokers.brokers_changed()

    async def stop(self) -> None:
        """Cancel the pending requests and close the connections."""
        await self._tasks.stop()
        self._brokers.close()

    # --- For partition leaders ---

    def read(self, key: ShareKey, leader_epoch: int) -> Reply[ReadResult]:
        """Read the state of a share partition."""
        request = ReadShareGroupStateRequest.Topic.Partition(partition=key.partition, leader_epoch=leader_epoch)
        return self._send(_READ, key, request)

    def write(self, key: ShareKey, change: WriteShareGroupStateRequest.Topic.Partition) -> Reply[WriteResult]:
        """Persist a change to the state of a share partition."""
        return self._send(_WRITE, key, change)

    # --- For group coordinators ---

    async def summarize(self, keys: list[ShareKey]) -> dict[ShareKey, SummaryResult]:
        """Read the state summary of each share partition."""
        partition_type = ReadShareGroupStateSummaryRequest.Topic.Partition
        return await self._send_all(
            _SUMMARIZE, {k: partition_type(partition=k.partition, leader_epoch=-1) for k in keys}
        )

    async def initialize(self, starts: Mapping[ShareKey, int], state_epoch: int) -> dict[ShareKey, InitializeResult]:
        """Initialize share partitions at the given start offsets and return the result for each.

        A start offset of -1 lets the partition leader choose the offset.
        """
        partition_type = InitializeShareGroupStateRequest.Topic.Partition
        parts = {
            key: partition_type(partition=key.partition, state_epoch=state_epoch, start_offset=start)
            for key, start in starts.items()
        }
        return await self._send_all(_INITIALIZE, parts)

    async def delete(self, keys: list[ShareKey]) -> dict[ShareKey, DeleteResult]:
        """Delete the state of share partitions."""
        partition_type = DeleteShareGroupStateRequest.Topic.Partition
        return await self._send_all(_DELETE, {key: partition_type(partition=key.partition) for key in keys})

    # --- Routing and retries ---

    def _send(self, api: _Api[R], key: ShareKey, part: Any) -> Reply[R]:
        """Send a request to the coordinator of one share partition and return the result or a future.

        The result is immediate only if the coordinator is on this broker and does not have to wait.
        """
        if self._leader_of(key) == self._replicas.membership.node_id:
            reply = api.handle_locally(self._coordinator, key, part)
            if not isinstance(reply, asyncio.Future) and not self._is_retriable(key, reply):
                return reply
            if isinstance(reply, asyncio.Future):
                return self._tasks.start(self._retry_if_needed(api, key, part, reply))
        return self._tasks.start(self._send_one(api, key, part))

    def _is_retriable(self, key: ShareKey, result: R) -> bool:
        if result.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            # If this broker knows the partition, its metadata or the coordinator's is behind and will catch up.
            return self._replicas.image.topics.partition(key.topic_id, key.partition) is not None
        return result.error_code in RETRIABLE_ERRORS

    async def _retry_if_needed(self, api: _Api[R], key: ShareKey, part: Any, reply: asyncio.Future[R]) -> R:
        result = await reply
        return await self._send_one(api, key, part) if self._is_retriable(key, result) else result

    async def _send_one(self, api: _Api[R], key: ShareKey, part: Any) -> R:
        return (await self._send_all(api, {key: part}))[key]

    async def _send_all(self, api: _Api[R], parts: Mapping[ShareKey, Any]) -> dict[ShareKey, R]:
        """Send a request for each share partition to its coordinator, and return the results.

        Partitions that fail with a retriable error are retried for up to RETRY_TIMEOUT_S.
        """
        results: dict[ShareKey, R] = {}
        remaining = dict(parts)
        deadline, backoff = self._clock.monotonic() + RETRY_TIMEOUT_S, Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
        if remaining and not self._coordinator.topic.exists:
            await self._coordinator.topic.ensure(CREATION_WAIT_MS)
        while remaining:
            for broker_results in await asyncio.gather(*await self._route(api, remaining)):
                results.update(broker_results)
            remaining = {key: part for key, part in remaining.items() if self._is_retriable(key, results[key])}
            if not remaining or self._clock.monotonic() >= deadline:
                break
            await asyncio.sleep(backoff.next_delay_s())
        return results

    async def _route(self, api: _Api[R], parts: Mapping[ShareKey, Any]) -> list[Any]:
        """Group share partitions by coordinator, and return one coroutine per broker to send its requests."""
        by_broker: dict[int, dict[ShareKey, Any]] = {}
        async for key, part in yield_every(parts.items(), budgets.SHARE_STATE_LOOKUPS):
            by_broker.setdefault(self._leader_of(key), {})[key] = part
        local_id = self._replicas.membership.node_id
        return [
            self._send_local(api, broker_parts) if broker == local_id else self._send_remote(api, broker, broker_parts)
            for broker, broker_parts in by_broker.items()
        ]

    async def _send_local(self, api: _Api[R], parts: Mapping[ShareKey, Any]) -> dict[ShareKey, R]:
        replies = {}
        async for key, part in yield_every(parts.items(), budgets.SHARE_STATE_CALLS):
            replies[key] = api.handle_locally(self._coordinator, key, part)
        return {key: await reply if isinstance(reply, asyncio.Future) else reply for key, reply in replies.items()}

    async def _send_remote(self, api: _Api[R], broker: int, parts: Mapping[ShareKey, Any]) -> dict[ShareKey, R]:
        results = {
            key: error_result(api.result_type, key.partition, ErrorCode.COORDINATOR_NOT_AVAILABLE) for key in parts
        }
        if broker < 0:
            return results
        by_group: dict[str, dict[bytes, list[Any]]] = {}
        for key, part in parts.items():
            by_group.setdefault(key.group_id, {}).setdefault(key.topic_id, []).append(part)
        for group_id, topics in by_group.items():
            request = api.request(
                group_id=group_id,
                topics=[api.request.Topic(topic_id=t, partitions=entries) for t, entries in topics.items()],
            )
            try:
                response = await self._brokers.send(broker, request, self._timeout_ms)
            except (NodeConnectionError, ProtocolError) as failure:
                _log.debug(
                    "Share state request to broker %d for %d share partition(s) failed: %s", broker, len(parts), failure
                )
                continue
            for topic in response.results:
                for result in topic.partitions:
                    key = ShareKey(group_id, topic.topic_id, result.partition)
                    if key in results:
                        results[key] = cast("R", result)
        return results

    def _leader_of(self, key: ShareKey) -> int:
        """Return the ID of the broker that coordinates a share partition, or -1 if there is none."""
        index = self._coordinator.partition_for(key)
        registration = self._replicas.image.topics.partition_by_name(SHARES_TOPIC, index)
        return -1 if registration is None else registration.leader
