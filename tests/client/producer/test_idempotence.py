"""Idempotent producer state of one partition: fixed cases, and a model broker behind a lossy network."""

from __future__ import annotations

from collections import deque
from random import Random

import pytest

from blumfeld.client.producer.idempotence import (
    MAX_EPOCH,
    MAX_IN_FLIGHT,
    MAX_SEQUENCE,
    NO_PRODUCER_ID,
    Batch,
    DeliveryStatus,
    PartitionQueue,
    ProducerIdAndEpoch,
)
from blumfeld.protocol.errors import ErrorCode as E

ME = ProducerIdAndEpoch(7, 0)


def lane_with(count: int, identity: ProducerIdAndEpoch = ME, **arguments: bool) -> PartitionQueue[Batch]:
    lane: PartitionQueue[Batch] = PartitionQueue(identity, **arguments)
    lane.waiting.extend(Batch(count=10) for _ in range(count))
    return lane


def sendable(lane: PartitionQueue[Batch]) -> list[Batch]:
    """Return all batches that can be sent now."""
    return list(iter(lane.next_to_send, None))


def known(count: int) -> PartitionQueue[Batch]:
    """Return partition state with one acknowledged batch and `count` queued batches."""
    lane = lane_with(count + 1)
    (first,) = sendable(lane)
    assert lane.on_response(first, E.NONE) is DeliveryStatus.ACKNOWLEDGED
    return lane


def test_one_batch_is_in_flight_until_the_first_acknowledgement() -> None:
    lane = known(8)
    in_flight = sendable(lane)
    assert [batch.sequence for batch in in_flight] == [10, 20, 30, 40, 50]
    assert len(in_flight) == MAX_IN_FLIGHT


def test_retried_batch_keeps_its_sequence_and_is_sent_first() -> None:
    lane = known(5)
    a, b, c, *_ = sendable(lane)
    assert lane.on_response(a, E.NOT_LEADER_OR_FOLLOWER) is None
    assert sendable(lane) == [a]
    assert a.sequence == 10
    assert lane.on_response(b, E.OUT_OF_ORDER_SEQUENCE_NUMBER) is None  # caused by the failure of batch a
    assert sendable(lane) == []
    assert lane.on_response(a, E.NONE) is DeliveryStatus.ACKNOWLEDGED
    assert sendable(lane) == [b]
    assert lane.on_response(c, E.OUT_OF_ORDER_SEQUENCE_NUMBER) is None
    assert lane.bump_epoch_if_needed() == []


@pytest.mark.parametrize(
    ("codes", "fate"),
    [
        ([E.NONE], DeliveryStatus.ACKNOWLEDGED),
        ([E.REQUEST_TIMED_OUT, E.DUPLICATE_SEQUENCE_NUMBER], DeliveryStatus.ACKNOWLEDGED),
        ([E.MESSAGE_TOO_LARGE], DeliveryStatus.REJECTED),
        ([E.NOT_ENOUGH_REPLICAS, E.MESSAGE_TOO_LARGE], DeliveryStatus.REJECTED),
        ([E.NOT_ENOUGH_REPLICAS_AFTER_APPEND, E.TOPIC_AUTHORIZATION_FAILED], DeliveryStatus.UNKNOWN),
        ([E.NOT_LEADER_OR_FOLLOWER, E.INVALID_TOPIC_EXCEPTION], DeliveryStatus.UNKNOWN),
        ([E.UNKNOWN_SERVER_ERROR], DeliveryStatus.UNKNOWN),
    ],
)
@pytest.mark.parametrize("identity", [ME, NO_PRODUCER_ID], ids=["numbered", "plain"])
def test_error_codes_determine_the_delivery_outcome(
    codes: list[E], fate: DeliveryStatus, identity: ProducerIdAndEpoch
) -> None:
    lane = lane_with(1, identity)
    for code in codes[:-1]:
        (batch,) = sendable(lane)
        assert lane.on_response(batch, code) is None
    (batch,) = sendable(lane)
    assert lane.on_response(batch, codes[-1]) is fate
    assert not lane.is_busy


def test_permanent_sequence_gap_bumps_the_epoch() -> None:
    lane = known(3)
    a, b, c = sendable(lane)
    assert lane.on_response(a, E.MESSAGE_TOO_LARGE) is DeliveryStatus.REJECTED
    lane.on_response(b, E.OUT_OF_ORDER_SEQUENCE_NUMBER)
    lane.on_response(c, E.OUT_OF_ORDER_SEQUENCE_NUMBER)
    assert sendable(lane) == [b]
    lane.on_response(b, E.OUT_OF_ORDER_SEQUENCE_NUMBER)
    assert sendable(lane) == []
    assert lane.bump_epoch_if_needed() == []
    assert sendable(lane) == [b]
    assert (b.identity, b.sequence) == (ProducerIdAndEpoch(7, 1), 0)
    lane.on_response(b, E.NONE)
    assert sendable(lane) == [c]
    assert c.sequence == 10


def test_possibly_written_batch_is_not_resequenced() -> None:
    lane = known(2)
    a, b = sendable(lane)
    assert lane.drop(a) is DeliveryStatus.UNKNOWN  # delivery timeout
    lane.on_no_response(b, never_sent=False)
    assert sendable(lane) == [b]
    lane.on_response(b, E.OUT_OF_ORDER_SEQUENCE_NUMBER)
    assert lane.bump_epoch_if_needed() == [(b, DeliveryStatus.UNKNOWN)]


def test_later_acknowledgement_closes_a_sequence_gap() -> None:
    lane = known(4)
    a, b, *_ = sendable(lane)
    lane.drop(a)
    lane.waiting.append(Batch(count=1))
    assert sendable(lane) == []
    assert lane.on_response(b, E.NONE) is DeliveryStatus.ACKNOWLEDGED
    (following,) = sendable(lane)
    assert (following.identity, following.sequence) == (ME, 50)
    assert lane.bump_epoch_if_needed() == []


def test_sequence_gap_fails_a_transaction() -> None:
    lane = lane_with(2, may_bump_epoch=False)
    (first,) = sendable(lane)
    assert lane.on_response(first, E.INVALID_RECORD) is DeliveryStatus.REJECTED
    assert sendable(lane) == []
    assert [fate for _, fate in lane.bump_epoch_if_needed()] == [DeliveryStatus.REJECTED]
    assert not lane.is_busy


def test_sequence_wraps_and_exhausted_epoch_needs_a_new_producer_id() -> None:
    lane = known(2)
    lane._next_sequence = MAX_SEQUENCE - 4
    assert [batch.sequence for batch in sendable(lane)] == [MAX_SEQUENCE - 4, 5]
    lane = lane_with(2, ProducerIdAndEpoch(7, MAX_EPOCH))
    (first,) = sendable(lane)
    lane.on_response(first, E.INVALID_RECORD)
    lane.bump_epoch_if_needed()
    assert lane.identity is None
    assert sendable(lane) == []
    lane.begin(ProducerIdAndEpoch(8, 0))
    assert [batch.sequence for batch in sendable(lane)] == [0]


class Broker:
    """A partition log with Apache Kafka's checks of epochs, sequences and duplicates of the last five batches."""

    def __init__(self) -> None:
        self.log: list[int] = []
        self.epoch = -1
        self.last = -1
        self.recent: deque[tuple[int, int]] = deque(maxlen=5)

    def append(self, name: int, epoch: int, sequence: int, count: int) -> E:
        if epoch < self.epoch:
            return E.INVALID_PRODUCER_EPOCH
        if epoch > self.epoch:
            if sequence and self.epoch >= 0:
                return E.OUT_OF_ORDER_SEQUENCE_NUMBER
            self.epoch = epoch
            self.recent.clear()
        elif (epoch, sequence) in self.recent:
            return E.NONE
        elif sequence != self.last + 1:
            return E.OUT_OF_ORDER_SEQUENCE_NUMBER
        self.last = sequence + count - 1
        self.recent.append((epoch, sequence))
        self.log.append(name)
        return E.NONE


class Named(Batch):
    """A batch with an identifier to look for in the log."""

    name = -1


RETRIABLE_ERRORS = (E.NOT_ENOUGH_REPLICAS, E.NOT_LEADER_OR_FOLLOWER)


def run_seed(seed: int) -> set[str]:
    """Simulate lost, late and rejected requests; check that the log is ordered, duplicate-free and matches the
    outcomes.
    """
    rng, broker = Random(seed), Broker()
    lane: PartitionQueue[Named] = PartitionQueue(ProducerIdAndEpoch(1, 0))
    in_flight: deque[tuple[Named, int, int]] = deque()  # the broker handles requests in order
    late: list[tuple[Named, int, int]] = []  # requests of broken connections arrive out of order
    fates: dict[int, DeliveryStatus] = {}
    seen: set[str] = set()
    given = 0
    fault_rate = rng.choice([0.0, 0.1, 0.4])
    for step in range(400):
        is_calm = step > 300
        if given < 60 and rng.random() < 0.5:
            batch = Named(count=rng.randrange(1, 4))
            batch.name = given
            lane.waiting.append(batch)
            given += 1
        for dropped, fate in lane.bump_epoch_if_needed():
            fates[dropped.name] = fate
            seen.add("dropped by an epoch bump")
        while (sent := lane.next_to_send()) is not None:
            in_flight.append((sent, sent.identity.epoch, sent.sequence))
        if late and rng.random() < 0.2:
            old, epoch, sequence = late.pop(0)
            broker.append(old.name, epoch, sequence, old.count)
            seen.add("late request")
        if not in_flight or rng.random() < 0.3:
            continue
        if not is_calm and rng.random() < fault_rate / 4:  # the connection breaks, but sent requests may still arrive
            for lost, epoch, sequence in in_flight:
                if lost.name not in fates:
                    lane.on_no_response(lost, never_sent=False)
                if rng.random() < 0.7:
                    late.append((lost, epoch, sequence))
            in_flight.clear()
            continue
        answered, epoch, sequence = in_flight.popleft()
        draw = rng.random()
        if is_calm or draw > fault_rate:
            code = broker.append(answered.name, epoch, sequence, answered.count)
        elif draw > fault_rate / 10:
            code = rng.choice(RETRIABLE_ERRORS)
            if code == E.NOT_LEADER_OR_FOLLOWER and rng.random() < 0.5:
                broker.append(answered.name, epoch, sequence, answered.count)  # appended, but possibly not replicated
        else:
            code = E.MESSAGE_TOO_LARGE
        if answered.name in fates:
            continue
        fate = lane.on_response(answered, code)
        if fate is None and not is_calm and rng.random() < fault_rate / 5:
            fate = lane.drop(answered)
            seen.add("given up")
        if fate is not None:
            fates[answered.name] = fate
    assert len(fates) == given, f"seed {seed}: {given - len(fates)} batches have no outcome"
    for old, epoch, sequence in late:
        broker.append(old.name, epoch, sequence, old.count)
    assert len(set(broker.log)) == len(broker.log), f"seed {seed}: duplicate batch in the log"
    acknowledged = [name for name in broker.log if fates[name] is DeliveryStatus.ACKNOWLEDGED]
    assert acknowledged == sorted(acknowledged), f"seed {seed}: out of order"
    for name, fate in fates.items():
        assert fate is DeliveryStatus.UNKNOWN or (name in broker.log) == (fate is DeliveryStatus.ACKNOWLEDGED), (
            f"seed {seed}: {name} {fate}"
        )
    return seen | {fate.name for fate in fates.values()}


@pytest.mark.slow
def test_log_has_no_duplicates_and_matches_delivery_outcomes() -> None:
    seen = [run_seed(seed) for seed in range(600)]
    for what in ("dropped by an epoch bump", "late request", "given up", *DeliveryStatus.__members__):
        assert sum(what in events for events in seen) > 10, what


@pytest.mark.parametrize("code", [E.MESSAGE_TOO_LARGE, E.RECORD_LIST_TOO_LARGE])
def test_sequence_of_the_last_batch_is_reused_if_it_is_too_large(code: E) -> None:
    lane = known(2)
    a, b = sendable(lane)
    assert lane.on_response(b, code) is DeliveryStatus.REJECTED
    assert lane.on_response(a, E.NONE) is DeliveryStatus.ACKNOWLEDGED
    lane.waiting.append(Batch(count=5))
    assert lane.bump_epoch_if_needed() == []
    assert [(batch.identity, batch.sequence) for batch in sendable(lane)] == [(ME, b.sequence)]


def test_sequence_of_a_large_batch_that_may_be_written_is_not_reused() -> None:
    lane = known(1)
    (batch,) = sendable(lane)
    lane.on_no_response(batch, never_sent=False)
    assert sendable(lane) == [batch]
    assert lane.on_response(batch, E.MESSAGE_TOO_LARGE) is DeliveryStatus.UNKNOWN
    lane.bump_epoch_if_needed()
    assert lane.identity == ProducerIdAndEpoch(7, 1)
