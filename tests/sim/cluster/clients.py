"""Simulates the producers of a cluster and checks their delivery guarantees.

One producer sends each value once, with acks=1 or acks=all. Some partitions also have an idempotent producer that
retries each batch until it is acknowledged.

Invariants:
- No value appears in a log twice.
- Every batch acknowledged with acks=all is committed at its acknowledged offset.
- All values acknowledged to an idempotent producer are committed, in order.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.replica.partition import ACKS_ALL, Partition
from blumfeld.protocol.batch import iterate_batches
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.records import Record, build_batch, read_records
from tests.sim.cluster.checks import Key, require

if TYPE_CHECKING:
    from tests.sim.cluster.broker import SimBroker
    from tests.sim.cluster.world import World

REQUEST_TIMEOUT_S = 0.3
DUPLICATE = ErrorCode.DUPLICATE_SEQUENCE_NUMBER


def _values(data: bytes) -> list[str]:
    return [(record.value or b"").decode() for batch in iterate_batches(data) for record in read_records(batch)]


class Clients:
    """The producers of one simulation."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.acknowledged: dict[Key, list[tuple[int, list[str]]]] = {}
        """The base offset and values of each batch acknowledged with acks=all, by partition."""
        self._next = 0
        self._idempotent: dict[Key, Idempotent] = {}

    def produce(self) -> None:
        """Send one small batch to a random partition, without retries."""
        random = self.world.random
        partitions = self.world.partitions()
        found = self.world.find_leader(random.choice(partitions)) if partitions else None
        if found is None:
            return
        broker, partition = found
        values = []
        for _ in range(random.randrange(1, 4)):
            self._next += 1
            values.append(f"v{self._next}")
        acks = random.choice([1, ACKS_ALL])
        self.append(broker, partition, values, acks, lambda error, base: self._count_response(error))

    def append(
        self,
        broker: SimBroker,
        partition: Partition,
        values: list[str],
        acks: int,
        done: object,
        *,
        producer_id: int = -1,
        sequence: int = -1,
    ) -> ErrorCode:
        """Append as the Produce handler does. With acks=all, call `done(error, base_offset)` on completion."""
        assert callable(done)
        now_ms = broker.clock.time_ms()
        records = [Record(i, now_ms, None, value.encode(), ()) for i, value in enumerate(values)]
        epoch = 0 if producer_id >= 0 else -1
        data = build_batch(records, producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence)
        result = partition.append_as_leader(bytearray(data), acks=acks, now=broker.clock.monotonic(), now_ms=now_ms)
        broker.replicas.notify_waiters(partition)
        if result.error is ErrorCode.NONE and acks == ACKS_ALL:
            end, base = result.last_offset + 1, result.base_offset

            def attempt() -> bool:
                state = partition.commit_state(end)
                if state is None:
                    return False
                if state is ErrorCode.NONE:
                    self.acknowledged.setdefault((partition.topic_id, partition.index), []).append((base, values))
                done(state, base)
                return True

            if not attempt():
                broker.waiting.setdefault(partition.committed, []).append(attempt)
        return result.error

    def _count_response(self, error: ErrorCode) -> None:
        if error is ErrorCode.NONE:
            self.world.counts["ack"] += 1

    def start_idempotent(self, key: Key) -> None:
        """Start an idempotent producer for a partition."""
        self._idempotent[key] = Idempotent(self, key, len(self._idempotent) + 1)

    def finish(self) -> None:
        """Make the idempotent producers finish their current batch and stop."""
        for producer in self._idempotent.values():
            producer.finishing = True

    @property
    def is_done(self) -> bool:
        exempt = self.world.checks.exempt
        return all(p.sent is None or p.is_topic_deleted or p.key in exempt for p in self._idempotent.values())

    def check(self) -> None:
        """Check that the committed logs have no duplicates and contain all acknowledged writes in place."""
        for key in dict.fromkeys([*self.world.checks.committed_logs, *self.acknowledged]):
            truth = self.world.checks.truth(key)
            if self.world.controller.image.topics.partition(*key) is None or key in self.world.checks.exempt:
                continue
            seen = [value for data in truth.batches for value in _values(data)]
            require(len(seen) == len(set(seen)), f"duplicate values: {sorted(v for v in seen if seen.count(v) > 1)}")
            for base, values in self.acknowledged.get(key, ()):
                found = _values(truth.at(base) or b"")
                require(found == values, f"{values} were acknowledged at offset {base}, but the log has {found}")
            producer = self._idempotent.get(key)
            if producer is not None:
                mine = [value for value in seen if value.startswith(f"p{producer.id}.")]
                require(
                    mine == producer.acknowledged,
                    f"the idempotent producer's {len(producer.acknowledged)} acknowledged values differ "
                    f"from its {len(mine)} values in the log",
                )


class Idempotent:
    """An idempotent acks=all producer of one partition that retries one batch at a time."""

    def __init__(self, clients: Clients, key: Key, producer_id: int) -> None:
        self.clients = clients
        self.key = key
        self.id = producer_id
        self.sequence = 0
        self.sent: list[str] | None = None
        self.acknowledged: list[str] = []
        self.finishing = False
        self._attempt = 0
        self._step()

    @property
    def is_topic_deleted(self) -> bool:
        """Whether the producer's topic was deleted."""
        return self.clients.world.controller.committed_image.topics.partition(*self.key) is None

    def _step(self) -> None:
        world = self.clients.world
        if self.is_topic_deleted:
            return
        world.after(world.random.uniform(0.01, 0.06), self._step)
        if self._attempt and world.now - self._since < REQUEST_TIMEOUT_S:
            return
        if self.sent is None:
            if self.finishing:
                return
            count = world.random.randrange(1, 4)
            self.sent = [f"p{self.id}.{self.sequence + i}" for i in range(count)]
        self._send()

    def _send(self) -> None:
        world = self.clients.world
        found = world.find_leader(self.key)
        if found is None or self.sent is None:
            return
        self._attempt += 1
        self._since = world.now
        attempt, values, sequence = self._attempt, self.sent, self.sequence

        def done(error: ErrorCode, base: int) -> None:
            if attempt == self._attempt and error is ErrorCode.NONE:
                self.acknowledged += values
                self.sequence = sequence + len(values)
                self.sent = None
                world.counts["idempotent ack"] += 1
            if attempt == self._attempt:
                self._attempt_over()

        error = self.clients.append(*found, values, ACKS_ALL, done, producer_id=1000 + self.id, sequence=sequence)
        if error is not ErrorCode.NONE:
            known = world.controller.image.topics.partition(*self.key)
            is_deposed = known is None or known.leader_epoch != found[1].leader_epoch
            require(
                error is not ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER or is_deposed or self.key in world.checks.exempt,
                f"producer {self.id} lost sequences before {sequence}",
            )
            self._attempt_over()

    def _attempt_over(self) -> None:
        self._since = -REQUEST_TIMEOUT_S
