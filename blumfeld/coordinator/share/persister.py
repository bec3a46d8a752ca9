"""The client for share coordinators, which routes each request to the local or a remote coordinator and retries.

Partition leaders use the persister to read and write share state. Group coordinators use it to initialize, summarize
and delete share state.

Invariant: the caller gets a result for every requested partition, even if the coordinator is unavailable.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, TypeAlias, TypeVar, cast

from blumfeld.concurrency import budgets
from blumfeld.concurrency.backoff import Backoff
from blumfeld.concurrency.time_slicing import unhurried
from blumfeld.coordinator.broker_pool import OtherBrokers
from blumfeld.coordinator.share.machine import Deleted, Initialized, Read, Summary, Written, refused
from blumfeld.coordinator.share.share_coordinator import SHARES_TOPIC, ShareCoordinator
from blumfeld.coordinator.share.state import ShareKey
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.delete_share_group_state import DeleteShareGroupStateRequest
from blumfeld.protocol.messages.initialize_share_group_state import InitializeShareGroupStateRequest
from blumfeld.protocol.messages.read_share_group_state import ReadShareGroupStateRequest
from blumfeld.protocol.messages.read_share_group_state_summary import ReadShareGroupStateSummaryRequest
from blumfeld.protocol.messages.write_share_group_state import WriteShareGroupStateRequest
from blumfeld.rpc.errors import LinkError

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.sources import Config
    from blumfeld.env.environment import Env

_log = logging.getLogger("blumfeld.coordinator.share_states")

R = TypeVar("R", Written, Read, Summary, Initialized, Deleted)
Reply: TypeAlias = R | asyncio.Future[R]

PATIENCE_S: Final = 15.0
FIRST_PAUSE_S: Final = 0.02
LONGEST_PAUSE_S: Final = 1.0
CREATION_WAIT_MS: Final = 5_000
NOT_YET: Final = frozenset(
    {
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.NETWORK_EXCEPTION,
    }
)
"""The errors after which a retry may reach an available coordinator."""


class _Question(NamedTuple, Generic[R]):
    """One of the five share state APIs: its request type, result type and local handler."""

    request: type[Any]
    answer: type[R]
    ask_here: Callable[[ShareCoordinator, ShareKey, Any], Reply[R]]


_WRITE = _Question(WriteShareGroupStateRequest, Written, ShareCoordinator.write)
_READ = _Question(ReadShareGroupStateRequest, Read, ShareCoordinator.read)
_SUMMARIZE = _Question(ReadShareGroupStateSummaryRequest, Summary, ShareCoordinator.summarize)
_INITIALIZE = _Question(InitializeShareGroupStateRequest, Initialized, ShareCoordinator.initialize)
_DELETE = _Question(DeleteShareGroupStateRequest, Deleted, ShareCoordinator.delete)


class ShareStates:
    """One broker's access to the share state of the whole cluster (Kafka's Persister).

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
        self._brokers = OtherBrokers(env, replicas.membership, listener, "share-states")
        self._tasks: set[asyncio.Task[Any]] = set()

    def apply(self, delta: MetadataDelta) -> None:
        """Close the connections to brokers that have moved or become unavailable."""
        if delta.cluster is not None:
            self._brokers.brokers_changed()

    async def stop(self) -> None:
        """Cancel the pending requests and close the connections."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        self._brokers.close()

    # --- For partition leaders ---

    def read(self, key: ShareKey, leader_epoch: int) -> Reply[Read]:
        """Read the state of a share partition."""
        asked = ReadShareGroupStateRequest.Topic.Partition(partition=key.partition, leader_epoch=leader_epoch)
        return self._ask(_READ, key, asked)

    def write(self, key: ShareKey, change: WriteShareGroupStateRequest.Topic.Partition) -> Reply[Written]:
        """Persist a change to the state of a share partition."""
        return self._ask(_WRITE, key, change)

    # --- For group coordinators ---

    async def summarize(self, keys: list[ShareKey]) -> dict[ShareKey, Summary]:
        """Read the state summary of each share partition."""
        asked = ReadShareGroupStateSummaryRequest.Topic.Partition
        return await self._ask_all(_SUMMARIZE, {k: asked(partition=k.partition, leader_epoch=-1) for k in keys})

    async def initialize(self, starts: Mapping[ShareKey, int], state_epoch: int) -> dict[ShareKey, Initialized]:
        """Initialize share partitions at the given start offsets. With -1, the partition leader picks the offset."""
        asked = InitializeShareGroupStateRequest.Topic.Partition
        parts = {
            key: asked(partition=key.partition, state_epoch=state_epoch, start_offset=start)
            for key, start in starts.items()
        }
        return await self._ask_all(_INITIALIZE, parts)

    async def delete(self, keys: list[ShareKey]) -> dict[ShareKey, Deleted]:
        """Delete the state of share partitions."""
        asked = DeleteShareGroupStateRequest.Topic.Partition
        return await self._ask_all(_DELETE, {key: asked(partition=key.partition) for key in keys})

    # --- Routing and retries ---

    def _ask(self, question: _Question[R], key: ShareKey, part: Any) -> Reply[R]:
        """Send a request for one partition. The result is immediate if the local coordinator can respond directly."""
        if self._leader_of(key) == self._replicas.membership.node_id:
            reply = question.ask_here(self._coordinator, key, part)
            if not isinstance(reply, asyncio.Future) and reply.error_code not in NOT_YET:
                return reply
            if isinstance(reply, asyncio.Future):
                return self._task(self._after(question, key, part, reply))
        return self._task(self._ask_one(question, key, part))

    def _task(self, work: Any) -> asyncio.Task[Any]:
        task: asyncio.Task[Any] = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _after(self, question: _Question[R], key: ShareKey, part: Any, reply: asyncio.Future[R]) -> R:
        answer = await reply
        return await self._ask_one(question, key, part) if answer.error_code in NOT_YET else answer

    async def _ask_one(self, question: _Question[R], key: ShareKey, part: Any) -> R:
        return (await self._ask_all(question, {key: part}))[key]

    async def _ask_all(self, question: _Question[R], parts: Mapping[ShareKey, Any]) -> dict[ShareKey, R]:
        """Send a request for all partitions, retrying unavailable coordinators for up to RETRY_TIMEOUT_S."""
        answers: dict[ShareKey, R] = {}
        left = dict(parts)
        ends, backoff = self._clock.monotonic() + PATIENCE_S, Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)
        if left and not self._coordinator.topic.exists:
            await self._coordinator.topic.ensure(CREATION_WAIT_MS)
        while left:
            for found in await asyncio.gather(*await self._ask_once(question, left)):
                answers.update(found)
            left = {key: part for key, part in left.items() if answers[key].error_code in NOT_YET}
            if not left or self._clock.monotonic() >= ends:
                break
            await asyncio.sleep(backoff.next_delay_s())
        return answers

    async def _ask_once(self, question: _Question[R], parts: Mapping[ShareKey, Any]) -> list[Any]:
        """Return one coroutine for each broker that coordinates some of the partitions."""
        by_broker: dict[int, dict[ShareKey, Any]] = {}
        async for key, part in unhurried(parts.items(), budgets.SHARE_STATE_LOOKUPS):
            by_broker.setdefault(self._leader_of(key), {})[key] = part
        me = self._replicas.membership.node_id
        return [
            self._ask_here(question, some) if broker == me else self._ask_there(question, broker, some)
            for broker, some in by_broker.items()
        ]

    async def _ask_here(self, question: _Question[R], parts: Mapping[ShareKey, Any]) -> dict[ShareKey, R]:
        replies = {}
        async for key, part in unhurried(parts.items(), budgets.SHARE_STATE_CALLS):
            replies[key] = question.ask_here(self._coordinator, key, part)
        return {key: await reply if isinstance(reply, asyncio.Future) else reply for key, reply in replies.items()}

    async def _ask_there(self, question: _Question[R], broker: int, parts: Mapping[ShareKey, Any]) -> dict[ShareKey, R]:
        answers = {key: refused(question.answer, key.partition, ErrorCode.COORDINATOR_NOT_AVAILABLE) for key in parts}
        if broker < 0:
            return answers
        by_group: dict[str, dict[bytes, list[Any]]] = {}
        for key, part in parts.items():
            by_group.setdefault(key.group_id, {}).setdefault(key.topic_id, []).append(part)
        for group_id, topics in by_group.items():
            request = question.request(
                group_id=group_id,
                topics=[question.request.Topic(topic_id=t, partitions=asked) for t, asked in topics.items()],
            )
            try:
                response = await self._brokers.ask(broker, request, self._timeout_ms)
            except (LinkError, ProtocolError) as failure:
                _log.debug("Request to broker %d for %d share partition(s) failed: %s", broker, len(parts), failure)
                continue
            for topic in response.results:
                for answer in topic.partitions:
                    key = ShareKey(group_id, topic.topic_id, answer.partition)
                    if key in answers:
                        answers[key] = cast("R", answer)
        return answers

    def _leader_of(self, key: ShareKey) -> int:
        """Return the ID of the broker that coordinates a share partition, or -1 if there is none."""
        index = self._coordinator.partition_for(key)
        registration = self._replicas.image.topics.partition_by_name(SHARES_TOPIC, index)
        return -1 if registration is None else registration.leader
