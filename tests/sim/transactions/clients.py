"""Simulates transactional producers of both the old protocol and the new one (KIP-890).

A client is a generator that yields requests and delays. It retries requests that time out, aborts failed transactions,
and restarts when it is fenced. It sometimes crashes, or sleeps beyond its transaction timeout and continues as a
zombie.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.end_txn import EndTxnRequest
from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
from tests.sim.transactions.partitions import OFFSETS, Reply, Write

if TYPE_CHECKING:
    from blumfeld.coordinator.runtime.decision import Decision
    from blumfeld.coordinator.txn.markers import TopicPartition
    from blumfeld.coordinator.txn.transaction_state_manager import TransactionMachine
    from tests.sim.transactions.coordinator import Asked
    from tests.sim.transactions.world import World

E = ErrorCode
RETRIABLE_ERRORS = {
    None,
    E.NOT_COORDINATOR,
    E.COORDINATOR_NOT_AVAILABLE,
    E.COORDINATOR_LOAD_IN_PROGRESS,
    E.CONCURRENT_TRANSACTIONS,
    E.NOT_LEADER_OR_FOLLOWER,
    E.NETWORK_EXCEPTION,
}
FENCED = {E.PRODUCER_FENCED, E.INVALID_PRODUCER_EPOCH, E.INVALID_PRODUCER_ID_MAPPING}


class Request(NamedTuple):
    """A request whose response the client waits for."""

    send: Callable[[Reply], None]
    may_repeat: bool
    timeout_ms: int = 2_000


Steps = Generator["Request | int", Any, Any]
"""A generator that yields requests, and delays in milliseconds."""


class Client:
    """A transactional producer, across all its restarts."""

    def __init__(self, world: World, transactional_id: str, number: int) -> None:
        self.world = world
        self.transactional_id = transactional_id
        self.number = number
        self.is_modern = world.random.random() < 0.6
        self.timeout_ms = world.random.choice((1_000, 2_000, 4_000))
        self.producer_id = self.epoch = -1
        self.raises_epoch = False
        self.has_committed = False
        self._has_fresh_epoch = False
        self._coordinator_epoch = 0
        """The highest coordinator epoch from which the client has received a response."""
        self._sequences: dict[TopicPartition, int] = {}
        self._steps: Steps

    def __repr__(self) -> str:
        return f"client {self.number} of {self.transactional_id}"

    def start(self, *, trial: bool = False) -> None:
        self._steps = self._try_once() if trial else self._live()
        self._resume(None)

    def _resume(self, response: Any) -> None:
        try:
            wanted = self._steps.send(response)
        except StopIteration:
            return
        if isinstance(wanted, int):
            self.world.after(wanted, lambda: self._resume(None))
        else:
            self.world.send(wanted.send, self._resume, may_repeat=wanted.may_repeat, timeout_ms=wanted.timeout_ms)

    def _live(self) -> Steps:
        random = self.world.random
        while not self.world.is_healed:
            if (yield from self._initialize()):
                while not self.world.is_healed and (yield from self._transact()):
                    yield random.randrange(1_000)
            yield random.randrange(6_000)

    def _try_once(self) -> Steps:
        while not self.has_committed:
            if (yield from self._initialize()):
                yield from self._transact()

    # Requests

    def _ask(self, decide: Callable[[TransactionMachine, Asked, int], Decision]) -> Steps:
        """Send a request to the coordinator, retrying on retriable errors, and return the response."""
        while True:
            epoch = 0

            def send(reply: Reply) -> None:
                nonlocal epoch
                least = 0 if self.raises_epoch else self._coordinator_epoch
                epoch = self.world.leader.coordinator_epoch
                self.world.ask_coordinator(decide, reply, least)

            response = yield Request(send, self.raises_epoch)
            error = error_of(response)
            self.world.note(
                self, "hears", "nothing" if error is None else error.name, "as", self.producer_id, self.epoch
            )
            if error not in RETRIABLE_ERRORS:
                self._coordinator_epoch = max(epoch, self._coordinator_epoch)
                return response
            if self.world.is_healed and self.number >= 0:
                return None
            yield 100

    def _initialize(self, *, bump_epoch: bool = False) -> Steps:
        """Send InitProducerId and return whether it succeeded. With `bump_epoch`, bump the current epoch (KIP-360)."""
        request = InitProducerIdRequest(transactional_id=self.transactional_id, transaction_timeout_ms=self.timeout_ms)
        if bump_epoch:
            request.producer_id, request.producer_epoch = self.producer_id, self.epoch
        response = yield from self._ask(lambda machine, ticket, now: machine.initialize(request, ticket, now))
        if error_of(response) is not E.NONE:
            return False
        self._set_producer(response.producer_id, response.producer_epoch)
        self._has_fresh_epoch = True
        return True

    def _set_producer(self, producer_id: int, epoch: int) -> None:
        if (producer_id, epoch) != (self.producer_id, self.epoch):
            self._sequences.clear()
            if self.producer_id not in (-1, producer_id) and self.epoch > 32_000:
                self.world.count("epochs exhausted")
        self.producer_id, self.epoch = producer_id, epoch
        self.world.checks.granted(self, producer_id, epoch)

    def _add(self, topic_partitions: list[TopicPartition]) -> Steps:
        who = self.transactional_id, self.producer_id, self.epoch
        response = yield from self._ask(
            lambda machine, ticket, now: machine.add_partitions(*who, topic_partitions, 0, ticket, now)
        )
        return error_of(response)

    def _write(self, transaction: int, topic_partition: TopicPartition) -> Steps:
        """Produce one record, or commit an offset."""
        sequence = -1 if topic_partition == OFFSETS else self._sequences.get(topic_partition, 0)
        who = self.transactional_id, self.producer_id, self.epoch
        write = Write(transaction, *who, sequence, self.raises_epoch)
        # An old-protocol offset commit has no sequence number or per-transaction epoch.
        may_repeat = self.raises_epoch or topic_partition != OFFSETS

        timeout_ms = self.world.random.choice((200, 2_000, 2_000, 2_000)) if may_repeat else 2_000
        for _ in range(self.world.random.choice((1, 5, 5))):
            partition = self.world.partitions.get(topic_partition)
            if partition is None:
                return E.UNKNOWN_TOPIC_OR_PARTITION
            error = yield Request(partial(partition.write, write), may_repeat, timeout_ms)
            if error is E.NONE:
                self._sequences[topic_partition] = sequence + 1
                self.world.checks.written[transaction].add(partition)
            if error not in RETRIABLE_ERRORS:
                return error
            yield 50
        return E.REQUEST_TIMED_OUT

    def _end(self, transaction: int, *, committed: bool) -> Steps:
        request = EndTxnRequest(
            transactional_id=self.transactional_id,
            producer_id=self.producer_id,
            producer_epoch=self.epoch,
            committed=committed,
        )
        if committed:
            self.world.checks.asked_to_commit.add(transaction)
        version = 2 if self.raises_epoch else 0
        response = yield from self._ask(lambda machine, ticket, now: machine.end(request, version, ticket, now))
        error = error_of(response)
        if error is E.NONE:
            self.world.checks.record_outcome(transaction, committed=committed)
            self.world.count("committed" if committed else "aborted")
            self.has_committed = self.has_committed or committed
            if self.raises_epoch:
                self._set_producer(response.producer_id, response.producer_epoch)
        return error

    # Transactions

    def _transact(self) -> Steps:
        """Run one transaction, and return whether the producer can continue."""
        world, random = self.world, self.world.random
        raises_epoch = self.is_modern and world.transaction_version >= 2
        if raises_epoch and not self.raises_epoch and not self._has_fresh_epoch:
            # Markers of the previous transaction may still be in flight with this epoch, so bump it as the Java client
            # does.
            may_go_on = yield from self._initialize(bump_epoch=True)
            if not may_go_on:
                return False
        self._has_fresh_epoch = False
        self.raises_epoch = raises_epoch
        world.count("new protocol" if self.raises_epoch else "old protocol")
        transaction = world.checks.begin()
        topic_partitions = random.sample(sorted(world.partitions), random.randint(1, min(3, len(world.partitions))))
        error = E.NONE
        if not self.raises_epoch:
            error = yield from self._add(topic_partitions)
        for topic_partition in topic_partitions:
            for _ in range(random.choice((1, 1, 2))):
                if error is E.NONE:
                    error = yield from self._write(transaction, topic_partition)
        if not world.is_healed:
            fate = random.random()
            if fate < 0.05:
                return False  # Simulates a crash.
            if fate < 0.12:
                world.count("zombie")
                yield random.randrange(2 * self.timeout_ms)
            elif fate < 0.16:
                return (yield from self._initialize(bump_epoch=True))  # Abandons the transaction.
        if error in FENCED:
            world.count("fenced")
            return False
        committed = error is E.NONE and (self.number < 0 or random.random() < 0.75)
        ended = yield from self._end(transaction, committed=committed)
        if ended is not E.NONE:
            if ended in FENCED:
                world.count("fenced")
            return False
        if error is not E.NONE and not self.raises_epoch:
            return (
                yield from self._initialize(bump_epoch=True)
            )  # A delayed record must not join the next transaction.
        return True


def error_of(response: Any) -> ErrorCode | None:
    """Return the error code of a response, or None if the request timed out."""
    if response is None or isinstance(response, ErrorCode):
        return response
    if isinstance(response, Mapping):
        (error,) = set(response.values())
        return ErrorCode(error)
    return ErrorCode(response.error_code)
