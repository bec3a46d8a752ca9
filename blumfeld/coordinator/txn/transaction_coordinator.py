"""The transaction coordinator service of a broker, which connects API handlers to the transaction state machines.

The service owns the runtime and the creation of `__transaction_state`, the marker sender and writer, and the
transaction verifier. It is created, and its modules are imported, only when a transactional ID is first used or the
broker hosts a partition of that topic.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import TYPE_CHECKING, TypeAlias, TypeVar

from blumfeld.cluster.metadata.features import TRANSACTION_VERSION
from blumfeld.config.topics import internal_segment_bytes
from blumfeld.coordinator.patterns import matcher
from blumfeld.coordinator.runtime.coordinator_runtime import CoordinatorRuntime
from blumfeld.coordinator.runtime.internal_topic import InternalTopic, replication_of
from blumfeld.coordinator.runtime.lazy_response import Later
from blumfeld.coordinator.runtime.replica_log import ReplicaLog
from blumfeld.coordinator.txn.config import TransactionConfig
from blumfeld.coordinator.txn.machine import TransactionMachine
from blumfeld.coordinator.txn.marker_sender import MarkerSender
from blumfeld.coordinator.txn.marker_writer import MarkerWriter
from blumfeld.coordinator.txn.overview import STATES, Filters, describe, listed, undescribed
from blumfeld.coordinator.txn.partition_verifier import TransactionVerifier
from blumfeld.coordinator.txn.producer_ids import SpareProducerId
from blumfeld.coordinator.txn.state import EPOCH_RAISING_VERSION
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_transactions import DescribeTransactionsResponse
from blumfeld.protocol.messages.end_txn import EndTxnResponse
from blumfeld.protocol.messages.init_producer_id import InitProducerIdResponse
from blumfeld.protocol.messages.list_transactions import ListTransactionsResponse

if TYPE_CHECKING:
    from blumfeld.cluster.membership.controller_channel import ControllerChannel
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.purgatory import Purgatory
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.sources import Config
    from blumfeld.coordinator.group.group_coordinator import GroupCoordinator
    from blumfeld.coordinator.runtime.decision import Decision, Timers
    from blumfeld.coordinator.runtime.shard import RequestTicket
    from blumfeld.coordinator.runtime.shard_log import ShardLog
    from blumfeld.coordinator.txn.markers import Markers, TopicPartition
    from blumfeld.env.environment import Env
    from blumfeld.protocol.messages.end_txn import EndTxnRequest
    from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
    from blumfeld.protocol.messages.list_transactions import ListTransactionsRequest

R = TypeVar("R")
Reply: TypeAlias = R | Awaitable[R]
Errors: TypeAlias = "Mapping[TopicPartition, ErrorCode]"

TRANSACTIONS_TOPIC = "__transaction_state"

FIRST_RAISING_ADDITION = 4
"""The first AddPartitionsToTxn version that brokers send on behalf of transaction version 2 clients."""
FIRST_RAISING_END = 5
"""The first EndTxn version that indicates a transaction version 2 client."""

PATIENCE_S = 0.1
"""How long a request waits for the markers of the previous transaction.

Markers take a few milliseconds, while a client that gets CONCURRENT_TRANSACTIONS backs off for 20 to 100 ms.
"""
BATCH_PATIENCE_S = 0.02
"""The shorter marker wait for requests from brokers, which batch several transactions."""


class TransactionCoordinator:
    """The coordinator of the transactional IDs whose `__transaction_state` partitions this broker leads.

    Args:
        env: The clock and network to use.
        config: The broker configuration.
        replicas: The local replicas. The coordinator subscribes to their leadership changes.
        controller: The channel used to create the topic and to allocate producer IDs.
        groups: The group coordinator, which completes transactional offset commits.
        purgatory: Used to wait for the replication of markers.
        listener: The name of the inter-broker listener.
    """

    def __init__(
        self,
        env: Env,
        config: Config,
        replicas: ReplicaManager,
        controller: ControllerChannel,
        groups: GroupCoordinator,
        purgatory: Purgatory,
        listener: str,
    ) -> None:
        self._clock = env.clock
        self._replicas = replicas
        self.config = transaction_config = TransactionConfig.of(config)

        def make_machine(log: ShardLog, timers: Timers) -> TransactionMachine:
            return TransactionMachine(timers, transaction_config, _Surroundings(self, log))

        self.runtime: CoordinatorRuntime[TransactionMachine] = CoordinatorRuntime(
            TRANSACTIONS_TOPIC,
            env.clock,
            make_machine,
            write_timeout_ms=config.int("request.timeout.ms"),
            load_buffer_bytes=config.int("transaction.state.log.load.buffer.size"),
        )
        self.topic = _topic(config, replicas, controller)
        self.producer_ids = SpareProducerId(controller)
        self.marker_writer = MarkerWriter(replicas, groups, purgatory, env.clock, config)
        self._sender = MarkerSender(env, config, replicas, self.marker_writer, listener, self.partition_for)
        self.verifier = TransactionVerifier(env, config, replicas, self, listener)
        self._endings: dict[str, asyncio.Future[None]] = {}
        """A future for each transactional ID that has requests waiting for its markers."""
        self.topic.apply(replicas.image.topics)
        replicas.subscribe(self)
        for partition in replicas.partitions_of(TRANSACTIONS_TOPIC).values():
            if partition.is_leader:
                self.on_elected(partition)

    async def stop(self) -> None:
        """Fail all pending requests and stop background work. The next coordinator completes prepared transactions."""
        await self.topic.stop()
        await self.producer_ids.stop()
        await self.verifier.stop()
        await self._sender.stop()
        await self.runtime.stop()

    # --- Broker events ---

    def apply(self, delta: MetadataDelta, image: MetadataImage) -> None:
        """Pass a metadata change to the internal topic, the marker sender and the verifier."""
        if delta.topics is not None:
            self.topic.apply(image.topics)
        self._sender.apply(delta)
        self.verifier.apply(delta)

    def on_elected(self, partition: Partition) -> None:
        """Load a `__transaction_state` partition that this broker leads, or resend its markers in the new epoch."""
        if partition.topic == TRANSACTIONS_TOPIC:
            self.runtime.elected(partition.index, ReplicaLog(self._replicas, partition, self._clock))
            self.runtime.tell(partition.index, lambda machine, now_ms: machine.lead_on())

    def on_resigned(self, topic: str, index: int, leader_epoch: int | None) -> None:
        """Unload a `__transaction_state` partition that this broker no longer leads, and drop its pending markers."""
        if topic == TRANSACTIONS_TOPIC:
            self.runtime.resigned(index)
            self._sender.forget(index)
            for transactional_id in [known for known in self._endings if self.partition_for(known) == index]:
                self._endings.pop(transactional_id).set_result(None)

    @property
    def transaction_version(self) -> int:
        """The cluster's level of the `transaction.version` feature."""
        return self._replicas.image.features.level(TRANSACTION_VERSION)

    # --- Producer requests ---

    def partition_for(self, transactional_id: str) -> int:
        """Return the `__transaction_state` partition of a transactional ID."""
        return self.topic.partition_for(transactional_id)

    def init_producer_id(self, request: InitProducerIdRequest) -> Reply[InitProducerIdResponse]:
        """Handle InitProducerId for a transactional producer."""
        if not request.transactional_id:
            return _refused_producer(ErrorCode.INVALID_REQUEST)
        if not 0 < request.transaction_timeout_ms <= self.config.max_timeout_ms:
            return _refused_producer(ErrorCode.INVALID_TRANSACTION_TIMEOUT)
        transactional_id = request.transactional_id

        def ask() -> Reply[InitProducerIdResponse]:
            return self._ask_with_producer_id(
                transactional_id,
                lambda machine, ticket, now_ms: machine.initialize(request, ticket, now_ms),
                _refused_producer,
            )

        return self._after_ending(transactional_id, PATIENCE_S, ask)

    def add_partitions(
        self,
        transactional_id: str,
        producer_id: int,
        producer_epoch: int,
        partitions: Collection[TopicPartition],
        *,
        verify_only: bool,
        version: int,
    ) -> Reply[Errors]:
        """Add partitions to a transaction atomically or, with `verify_only`, check that they are part of it.

        Args:
            version: The AddPartitionsToTxn version. AddOffsetsToTxn is handled like version 3.
        """

        def refuse(error: ErrorCode) -> Errors:
            return dict.fromkeys(partitions, error)

        def decide(machine: TransactionMachine, ticket: RequestTicket[Errors], now_ms: int) -> Decision:
            if verify_only:
                return machine.verify_partitions(transactional_id, producer_id, producer_epoch, partitions, ticket)
            client_version = EPOCH_RAISING_VERSION if version >= FIRST_RAISING_ADDITION else 0
            return machine.add_partitions(
                transactional_id, producer_id, producer_epoch, partitions, client_version, ticket, now_ms
            )

        if not transactional_id:
            return refuse(ErrorCode.INVALID_REQUEST)
        index = self.partition_for(transactional_id)
        if verify_only:
            return self.runtime.request(index, decide, refuse)
        patience_s = PATIENCE_S if version < FIRST_RAISING_ADDITION else BATCH_PATIENCE_S
        return self._after_ending(transactional_id, patience_s, lambda: self.runtime.request(index, decide, refuse))

    def end(self, request: EndTxnRequest, version: int) -> Reply[EndTxnResponse]:
        """Handle EndTxn. The response is sent once the outcome is committed."""
        if not request.transactional_id:
            return _refused_end(ErrorCode.INVALID_REQUEST)
        client_version = EPOCH_RAISING_VERSION if version >= FIRST_RAISING_END else 0
        return self._ask_with_producer_id(
            request.transactional_id,
            lambda machine, ticket, now_ms: machine.end(request, client_version, ticket, now_ms),
            _refused_end,
        )

    # --- Administration ---

    def describe(self, transactional_id: str) -> DescribeTransactionsResponse.TransactionState:
        """Return the DescribeTransactions result for one transactional ID."""
        if not transactional_id:
            return undescribed(transactional_id, ErrorCode.INVALID_REQUEST)
        return self.runtime.look(
            self.partition_for(transactional_id),
            lambda machine: describe(transactional_id, machine.transactions.get(transactional_id)),
            lambda error: undescribed(transactional_id, error),
        )

    def list(self, request: ListTransactionsRequest) -> ListTransactionsResponse:
        """Handle ListTransactions. Return COORDINATOR_LOAD_IN_PROGRESS while any shard is loading."""
        response = ListTransactionsResponse(error_code=ErrorCode.NONE, unknown_state_filters=[], transaction_states=[])
        if self.runtime.is_loading:
            response.error_code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
            return response
        matches = matcher(request.transactional_id_pattern) if request.transactional_id_pattern else lambda _: True
        if matches is None:
            response.error_code = ErrorCode.INVALID_REGULAR_EXPRESSION
            return response
        asked = dict.fromkeys(request.state_filters)
        filters = Filters(
            {STATES[name] for name in asked if name in STATES} if asked else None,
            frozenset(request.producer_id_filters),
            request.duration_filter,
        )
        response.unknown_state_filters = [name for name in asked if name not in STATES]
        now_ms = self._clock.time_ms()
        response.transaction_states = [
            found
            for machine, _ in self.runtime.machines()
            for found in listed(machine.transactions, filters, now_ms)
            if matches(found.transactional_id)
        ]
        return response

    # --- Access to the runtime ---

    def _ask_with_producer_id(
        self,
        transactional_id: str,
        decide: Callable[[TransactionMachine, RequestTicket[R], int], Decision],
        refuse: Callable[[ErrorCode], R],
    ) -> R | Awaitable[R]:
        """Run a request that may need a new producer ID, after fetching a spare ID if there is none."""
        if self.producer_ids.is_there:
            return self.runtime.request(self.partition_for(transactional_id), decide, refuse)

        async def ask_later() -> R:
            await self.producer_ids.fetch()
            reply = self.runtime.request(self.partition_for(transactional_id), decide, refuse)
            return await reply if isinstance(reply, asyncio.Future) else reply

        return Later(ask_later)

    def _after_ending(self, transactional_id: str, patience_s: float, ask: Callable[[], Reply[R]]) -> Reply[R]:
        """Run a request, first waiting up to `timeout_s` if the previous transaction is still completing."""

        def is_ending(machine: TransactionMachine) -> bool:
            found = machine.transactions.get(transactional_id)
            return found is not None and found.is_prepared

        if not self.runtime.look(self.partition_for(transactional_id), is_ending, lambda _: False):
            return ask()

        async def ask_later() -> R:
            ending = self._endings.setdefault(transactional_id, asyncio.get_running_loop().create_future())
            await asyncio.wait([ending], timeout=patience_s)
            reply = ask()
            return await reply if isinstance(reply, Awaitable) else reply

        return Later(ask_later)

    def send_markers(self, markers: Markers) -> None:
        """Send a transaction's markers, and complete the transaction once they are written."""
        transactional_id = markers.transactional_id
        index = self.partition_for(transactional_id)

        def done() -> None:
            self.runtime.tell(index, lambda machine, now_ms: machine.marked(markers, now_ms))
            ending = self._endings.pop(transactional_id, None)
            if ending is not None:
                ending.set_result(None)

        self._sender.send(markers, done)


class _Surroundings:
    """The broker services for the state machine of one shard."""

    def __init__(self, coordinator: TransactionCoordinator, log: ShardLog) -> None:
        self._coordinator = coordinator
        self._log = log
        self.take_producer_id = coordinator.producer_ids.take
        self.send = coordinator.send_markers

    @property
    def transaction_version(self) -> int:
        return self._coordinator.transaction_version

    @property
    def coordinator_epoch(self) -> int:
        return self._log.leader_epoch


def _topic(config: Config, replicas: ReplicaManager, controller: ControllerChannel) -> InternalTopic:
    """Define `__transaction_state`. Its default replication adapts to the cluster size, so one broker is enough."""
    return InternalTopic(
        TRANSACTIONS_TOPIC,
        partitions=config.int("transaction.state.log.num.partitions"),
        replication=lambda: replication_of(config, replicas.image.cluster, "transaction.state.log"),
        configs={
            "cleanup.policy": "compact",
            "compression.type": "uncompressed",
            "segment.bytes": internal_segment_bytes(config, "transaction.state.log.segment.bytes"),
            "unclean.leader.election.enable": "false",
        },
        controller=controller,
    )


def _refused_producer(error: ErrorCode) -> InitProducerIdResponse:
    return InitProducerIdResponse(error_code=error, producer_epoch=-1)


def _refused_end(error: ErrorCode) -> EndTxnResponse:
    return EndTxnResponse(error_code=error)
