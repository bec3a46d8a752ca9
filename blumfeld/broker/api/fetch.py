"""Fetch (key 1), versions 4–18: record batches as they lie in the log, for consumers and followers.

KIP-98 isolation (4), KIP-227 sessions (7), KIP-320 epochs (9), KIP-392 reading from followers (11), KIP-595
divergence (12), KIP-516 topic ids (13), KIP-903 broker epochs of followers (15), KIP-951 leader hints (16). The
metadata log is fetched from controllers, not here.

A fetch with enough to tell is answered by plain return. Otherwise one waiter goes into the purgatory: under its
session, which its partitions wake, or under each of its partitions. Records that are not in memory are read in a
thread. A fetch that has many partitions, or that takes longer than one time slice to read, continues in a task that
yields to the event loop between slices.

Differences to Apache Kafka: of a session only partitions that moved are looked at (see
`broker/fetch/fetch_session_cache.py`); a fetch that is overtaken by the next one of its session is answered at once,
with the same error; a large answer is not filled up to its last bytes. A follower whose progress moves the high
watermark hears so in that answer, there in the next one. Where consumers read from followers, these hear of a new high
watermark at once; there they do with the next records, or after replica.fetch.wait.max.ms.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Generator, Hashable, Iterable
from itertools import islice
from typing import TYPE_CHECKING, Final

from blumfeld.broker.metadata.leader_hints import leader_of, node_endpoints
from blumfeld.broker.metadata.response_cache import awaited
from blumfeld.cluster.replica.purgatory import EXPIRED
from blumfeld.cluster.replica.read_result import refused
from blumfeld.concurrency import budgets
from blumfeld.concurrency.executor import run_in_thread
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.fetch import FetchRequest, FetchResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.fetch.fetch_session_cache import Entry, FetchSession, Plan
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.read_result import Reading
    from blumfeld.cluster.replica.replication_throttle import ReplicationThrottle
    from blumfeld.protocol.frame import EncodedResponse
    from blumfeld.security.authorizer import Access
    from blumfeld.storage.log.unified_log import Log

_Answer = FetchResponse.Topic.Partition

FOLLOWER_READS_VERSION: Final = 11
TOPIC_ID_VERSION: Final = 13
REPLICA_STATE_VERSION: Final = 15
HINTS_VERSION: Final = 16
READ_COMMITTED: Final = 1
LARGE_BYTES: Final = 1 << 20
LITTLE_SHIFT: Final = 6
"""A large answer is full when less than a 64th of it would still fit. Else we would look in each of the partitions that
are left for a batch so small; their records come with one of the next answers."""
INLINE_ENCODE_PARTITIONS: Final = 2000
INLINE_ENCODE_BYTES: Final = 256 << 10
"""Within both limits, encoding takes 1 to 2 ms on the event loop, which is less than waiting for a thread."""
SENT_ELSEWHERE: Final = frozenset({ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH})


def fetch(
    broker: Broker, context: Context, request: FetchRequest
) -> FetchResponse | Awaitable[FetchResponse | EncodedResponse]:
    """Answer at once when there is enough, an error, or no time to wait; otherwise when there is."""
    work = Fetching(broker, context, request)
    if work.plan.error is not ErrorCode.NONE:
        return FetchResponse(error_code=work.plan.error, responses=[])
    is_wide = len(work.plan.entries) > budgets.REQUEST_PARTITIONS
    # The first slice runs here, so that the scheduler charges it to this connection.
    pending = broker.pace.result_of(_read_steps(work, broker.env.clock.monotonic()))
    if pending is not None or is_wide:
        return _fetch_in_slices(broker, request, context.api_version, work, pending)
    if not work.bytes and work.has_moved:
        work.read_again()
    if work.cold:
        return _answer_cold(work)
    if work.is_due or request.max_wait_ms <= 0 or work.has_nothing_to_wait_for:
        return work.respond()
    return broker.purgatory.wait(work.keys(), request.max_wait_ms, work.attempt)


async def _fetch_in_slices(
    broker: Broker, request: FetchRequest, version: int, work: Fetching, pending: Awaitable[None] | None
) -> FetchResponse | EncodedResponse:
    """Finish a fetch in time slices. `pending` is the rest of its first read, if there is any."""
    monotonic = broker.env.clock.monotonic
    deadline = monotonic() + request.max_wait_ms / 1000
    await awaited(pending)
    if not work.bytes and not work.cold and work.has_moved:
        await awaited(broker.pace.result_of(_read_steps(work, None)))
    while not (work.cold or work.is_due or work.is_overtaken or work.has_nothing_to_wait_for):
        left_ms = (deadline - monotonic()) * 1000
        if left_ms <= 0:
            break
        # An append between two slices wakes no waiter, so read again instead of waiting.
        if not work.has_moved and await broker.purgatory.wait(work.keys(), left_ms, work.wake) is EXPIRED:
            deadline = monotonic()  # the control port can expire a fetch early
        await awaited(broker.pace.result_of(_read_steps(work, None)))
    await read_cold(work)
    response = await awaited(broker.pace.result_of(_response_steps(work)))
    partitions = len(work.readings)
    is_small = partitions <= INLINE_ENCODE_PARTITIONS and work.bytes <= INLINE_ENCODE_BYTES
    return (
        response
        if is_small or partitions <= budgets.REQUEST_PARTITIONS
        else await broker.answers.encode(response, version)
    )


def _read_steps(work: Fetching, now: float | None) -> Generator[None, None, None]:
    """Read the partitions of a fetch, and yield between groups. `now` is None if the fetch has been read before."""
    work.begin_reading(now)
    entries = list(work.plan.entries)
    for first in range(0, len(entries), budgets.FETCH_PARTITIONS):
        if first:
            yield
        if work.is_overtaken:
            break
        work.read_some(entries[first : first + budgets.FETCH_PARTITIONS], now)
    work.end_reading()


def _response_steps(work: Fetching) -> Generator[None, None, FetchResponse]:
    answers, readings = Answers(), iter(work.readings.items())
    while group := list(islice(readings, budgets.REQUEST_PARTITIONS)):
        work.answer_some(group, answers)
        yield
    return work.put_together(answers)


async def _answer_cold(work: Fetching) -> FetchResponse:
    await read_cold(work)
    return work.respond()


async def read_cold(work: Fetching) -> None:
    """Read what is not in memory, in threads, as far as there is room for it: the rest comes with the next answer."""
    all_cold, room = iter(work.cold), work.room
    while room > 0 and (some := list(islice(all_cold, budgets.FETCH_DISK_READS))):
        results = await asyncio.gather(*(run_in_thread(r.cold) for _, r in some if r.cold is not None))
        for (entry, reading), result in zip(some, results, strict=True):
            reading.cold = None
            reading.records, reading.next_offset = result.records, result.next_offset
            room -= len(result.records)
            if result.error is not ErrorCode.NONE:
                work.readings[entry] = refused(result.error)


class Answers:
    """What is to be told, by topic, and which partitions are to be asked for elsewhere."""

    __slots__ = ("sent_elsewhere", "topics")

    def __init__(self) -> None:
        self.topics: dict[str | bytes, FetchResponse.Topic] = {}
        self.sent_elsewhere: list[tuple[Entry, _Answer]] = []


class Fetching:
    """One request on its way: its plan, and what was read for it last."""

    __slots__ = (
        "_broker",
        "_broker_epoch",
        "_by_id",
        "_context",
        "_min_bytes",
        "_missing_bytes",
        "_remaining_bytes",
        "_replica_id",
        "_request",
        "_throttle",
        "_throttled",
        "bytes",
        "cold",
        "has_refused",
        "is_due",
        "plan",
        "readings",
        "room",
    )

    def __init__(self, broker: Broker, context: Context, request: FetchRequest) -> None:
        self._broker = broker
        self._context = context
        self._request = request
        version = context.api_version
        self._by_id = version >= TOPIC_ID_VERSION
        if version >= REPLICA_STATE_VERSION:
            self._replica_id = request.replica_state.replica_id
            self._broker_epoch = request.replica_state.replica_epoch
        else:
            self._replica_id, self._broker_epoch = request.replica_id, -1
        self.plan: Plan = broker.fetch_sessions.begin(
            request,
            version,
            replica_id=self._replica_id,
            broker_epoch=self._broker_epoch,
            replicas=broker.replicas,
            entropy=broker.env.entropy,
            now=broker.env.clock.monotonic(),
        )
        session, access = self.plan.session, context.access
        rules = None if access is None else access.rules
        if session is not None and session.rules is not rules:
            session.go_by(rules)
        self._throttle = broker.replicas.throttle if self._replica_id >= 0 else None
        self._throttled: dict[Entry, None] = {}
        self.readings: dict[Entry, Reading] = {}
        self.cold: list[tuple[Entry, Reading]] = []
        self.bytes = 0
        self.is_due = False
        self.has_refused = False
        """Whether a partition has an error, another history or another place to tell."""
        self.room = 0
        """For what is not in memory, beside what is."""
        self._min_bytes = self._missing_bytes = self._remaining_bytes = 0

    # --- reading -----------------------------------------------------------------------------------------------

    def read_again(self) -> None:
        """Read all partitions again without yielding."""
        for _ in _read_steps(self, None):
            pass

    def begin_reading(self, now: float | None) -> None:
        """Nothing is read yet."""
        replicas = self._broker.replicas
        if now is not None and self._replica_id in replicas.membership.cluster.brokers:  # who asks may say anything
            replicas.membership.last_fetch[self._replica_id] = now
        self._remaining_bytes = max(min(self._request.max_bytes, self._broker.config.int("fetch.max.bytes")), 0)
        self._min_bytes = min(self._request.min_bytes, self._remaining_bytes)
        self.room = max(self._remaining_bytes, 1)
        self.readings = {}
        self._throttled = {}
        self.cold = []
        self.bytes = 0
        self.is_due = self.has_refused = False
        if self.plan.session is not None and not self.is_overtaken:  # else it is the next one that wants to know
            self.plan.session.has_moved = False

    def read_some(self, entries: Iterable[Entry], now: float | None) -> None:
        """Read these of the partitions."""
        replicas, session, remaining = self._broker.replicas, self.plan.session, self._remaining_bytes
        access, is_follower = self._context.access, self._replica_id >= 0
        for entry in entries:
            partition = entry.locate(replicas, by_id=self._by_id)
            if access is not None and not self._may_read(access, entry):
                reading = refused(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
            elif partition is None:
                reading = refused(self._why_missing(entry))
            else:
                if session is None and is_follower:
                    entry.seen_bytes = partition.log.size
                reading = self._read_one(entry, partition, min(entry.max_bytes, remaining), now)
                if now is not None and is_follower:
                    replicas.settle(partition)
            self.readings[entry] = reading
            if session is not None and not _is_news(entry, reading) and not self._has_more(entry):
                session.ready.pop(entry, None)
            size = len(reading.records)
            if reading.cold is not None:
                self.cold.append((entry, reading))
                size = min(entry.max_bytes, remaining)
                if is_follower and partition is not None:
                    size = min(size, _expected_bytes(partition.log, entry.offset))
            else:
                self.room -= size
            self.bytes += size
            remaining = max(remaining - size, 0)
            if remaining < self.bytes >> LITTLE_SHIFT and self.bytes >= LARGE_BYTES:
                remaining = 0
            if reading.error is not ErrorCode.NONE or reading.diverging is not None or reading.elsewhere >= 0:
                self.has_refused = True
        self._remaining_bytes = remaining

    def end_reading(self) -> None:
        """Everything is read: is it enough?"""
        session = self.plan.session
        if session is not None and session.has_newcomers:
            self.is_due = True  # else each fetch that overtakes this one would look at all of them again
        self._missing_bytes = self._min_bytes - self.bytes
        self.is_due = (
            self.is_due or self.has_refused or self._missing_bytes <= 0 or self._is_enough() or self._has_more_committed
        )

    @property
    def _has_more_committed(self) -> bool:
        """Whether a follower that is to hear it at once does not know yet how far consumers may read, or from where."""
        session = self.plan.session
        return session is not None and session.wants_high_watermarks and any(map(_has_moved_on, self.readings))

    def _is_enough(self) -> bool:
        """Whether as much is there as the reader wants to wait for, counted as Apache Kafka does.

        What is there counts up to the partition's limit, though only whole batches are sent; and who reads an older
        segment than the last has a backlog, for which nobody waits.
        """
        there = 0
        for entry, reading in self.readings.items():
            if entry in self._throttled:
                continue
            partition = entry.partition
            if partition is None or reading.next_offset >= (end := self._end(partition)):
                there += len(reading.records)
            elif partition.log.has_segment_between(entry.offset, end):
                return True
            else:
                there += entry.max_bytes
        self._missing_bytes = self._min_bytes - there
        return self._missing_bytes <= 0

    def _read_one(self, entry: Entry, partition: Partition, max_bytes: int, now: float | None) -> Reading:
        if self._replica_id >= 0:
            is_held = self._throttle is not None and self._is_held(self._throttle, entry, partition)
            return partition.read_as_follower(
                self._replica_id,
                self._broker_epoch,
                entry.offset,
                0 if is_held else max_bytes,
                current_leader_epoch=entry.current_leader_epoch,
                last_fetched_epoch=entry.last_fetched_epoch,
                log_start_offset=entry.log_start_offset,
                at_least_one=not self.bytes and not is_held,
                now=now,
            )
        if self._broker.nearest is not None and self._context.api_version >= FOLLOWER_READS_VERSION:
            elsewhere = self._broker.nearest(partition, entry.offset, self._request.rack_id, self._context.listener)
            if elsewhere >= 0:
                reading = partition.look(entry.current_leader_epoch)
                reading.elsewhere = elsewhere if reading.error is ErrorCode.NONE else -1
                return reading
        return partition.read_as_consumer(
            entry.offset,
            max_bytes,
            current_leader_epoch=entry.current_leader_epoch,
            last_fetched_epoch=entry.last_fetched_epoch,
            committed_only=self._request.isolation_level == READ_COMMITTED,
            must_lead=self._context.api_version < FOLLOWER_READS_VERSION,
            at_least_one=not self.bytes,
        )

    def _may_read(self, access: Access, entry: Entry) -> bool:
        name = entry.topic
        if self._by_id:
            known = self._broker.replicas.image.topics.get_by_id(entry.topic_id)
            if known is None:
                return True  # that it is unknown is no secret
            name = known.name
        return access.may_read(name)

    def _is_held(self, throttle: ReplicationThrottle, entry: Entry, partition: Partition) -> bool:
        """Whether a follower that is behind has to wait for records, as there were enough for such lately."""
        if (
            self._replica_id in partition.leadership.isr.committed
            or not throttle.covers(partition)
            or not throttle.wait_s(self._broker.env.clock.monotonic())
        ):
            return False
        self._throttled[entry] = None
        return True

    def _count_sent(self, throttle: ReplicationThrottle, entry: Entry, reading: Reading) -> None:
        if len(reading.records) and entry.partition is not None and throttle.covers(entry.partition):
            throttle.record(len(reading.records), self._broker.env.clock.monotonic())

    def _why_missing(self, entry: Entry) -> ErrorCode:
        replicas = self._broker.replicas
        if not self._by_id:
            return replicas.why_missing(entry.topic, entry.index)
        known = replicas.image.topics.get_by_id(entry.topic_id)
        return ErrorCode.UNKNOWN_TOPIC_ID if known is None else replicas.why_missing(known.name, entry.index)

    # --- waiting -----------------------------------------------------------------------------------------------

    @property
    def has_nothing_to_wait_for(self) -> bool:
        """No partitions at all are asked for."""
        session = self.plan.session
        return not (session.entries if session is not None else self.readings)

    def keys(self) -> list[Hashable]:
        """What may move this fetch on."""
        session = self.plan.session
        if session is not None:
            session.has_moved = False
            return [session.signal]
        keys: list[Hashable] = []
        for entry in self.readings:
            partition = entry.partition
            if partition is not None:
                entry.seen_bytes = partition.log.size
                keys.append(partition.appended if self._replica_id >= 0 else partition.committed)
        return keys

    def attempt(self, key: Hashable) -> FetchResponse | None:
        """The purgatory's attempt: read again, and answer when that is enough."""
        if not self.is_worth_reading(key):
            return None
        if not self.is_overtaken:
            self.read_again()
            if key is not EXPIRED and not self.is_due:
                return None
        return self.respond()

    def wake(self, key: Hashable) -> Hashable | None:
        """Return `key` if a sliced fetch should read again. This is its purgatory callback."""
        return key if self.is_worth_reading(key) else None

    @property
    def has_moved(self) -> bool:
        """Whether there may be more for the reader than when its partitions were read: others were served between, and
        what a follower's progress commits may lead to appends."""
        if self.has_refused:
            return False  # who was refused asks again; read again, it would be told nothing, and not ask
        session = self.plan.session
        if session is not None:
            return session.has_moved or self._has_more_committed
        if self._replica_id >= 0:
            return any(entry.partition and entry.partition.log.size != entry.seen_bytes for entry in self.readings)
        return any(
            reading.error is ErrorCode.NONE
            and entry.partition
            and entry.partition.high_watermark != reading.high_watermark
            for entry, reading in self.readings.items()
        )

    def is_worth_reading(self, key: Hashable) -> bool:
        """Whether what has moved may be what was waited for."""
        in_session = self.plan.session is not None
        return key is EXPIRED or self._request.min_bytes <= 1 or in_session or self._may_be_enough(key)

    @property
    def is_overtaken(self) -> bool:
        """The session went on, or was closed, while this fetch waited."""
        session = self.plan.session
        return session is not None and session.epoch != self.plan.epoch

    def _may_be_enough(self, key: Hashable) -> bool:
        """Whether the logs have grown by what was missing; spares reading all partitions at each append."""
        for entry in self.readings:
            partition = entry.partition
            if partition is not None and key in (partition.appended, partition.committed):
                self._missing_bytes -= max(partition.log.size - entry.seen_bytes, 0)
                entry.seen_bytes = partition.log.size
                has_rolled = partition.log.active.base_offset > entry.offset
                return self._missing_bytes <= 0 or has_rolled or not partition.is_leader
        return True

    # --- answering ---------------------------------------------------------------------------------------------

    def respond(self) -> FetchResponse:
        """What was read; in a session that goes on, only what is news."""
        answers = Answers()
        self.answer_some(self.readings.items(), answers)
        return self.put_together(answers)

    def answer_some(self, readings: Iterable[tuple[Entry, Reading]], answers: Answers) -> None:
        """Add what is to be told of these partitions."""
        if self.is_overtaken:
            return
        session, topics = self.plan.session, answers.topics
        meter = self._broker.meter if self._replica_id < 0 else None
        for entry, reading in readings:
            if self.plan.incremental and not _is_news(entry, reading):
                continue
            answer = self._answer(entry, reading)
            key = entry.topic_id if self._by_id else entry.topic
            topic = topics.get(key)
            if topic is None:
                topic = topics[key] = FetchResponse.Topic(topic=entry.topic, topic_id=entry.topic_id, partitions=[])
            topic.partitions.append(answer)
            if reading.error in SENT_ELSEWHERE:
                answers.sent_elsewhere.append((entry, answer))
            if session is not None:
                self._note_told(session, entry, reading)
            if self._throttle is not None:
                self._count_sent(self._throttle, entry, reading)
            if meter is not None:
                meter.fetched(key, len(answer.records or b""), reading.error)

    def put_together(self, answers: Answers) -> FetchResponse:
        """The response, unless the session went on meanwhile."""
        if self.is_overtaken:
            return FetchResponse(error_code=ErrorCode.INVALID_FETCH_SESSION_EPOCH, responses=[])
        session_id = 0
        if self.plan.session is not None:
            session_id, self.plan.session.has_newcomers = self.plan.session.id, False
        response = FetchResponse(session_id=session_id, responses=list(answers.topics.values()))
        if answers.sent_elsewhere and self._context.api_version >= HINTS_VERSION:
            self._add_hints(response, answers.sent_elsewhere)
        return response

    def _note_told(self, session: FetchSession, entry: Entry, reading: Reading) -> None:
        """Remember what a reader of a session has heard.

        What has more to tell stays ready; after records, behind others.
        """
        entry.told_high_watermark = told = reading.high_watermark
        entry.told_log_start = reading.log_start_offset
        if told > entry.sent_high_watermark:
            entry.sent_high_watermark = told
        more = reading.error is not ErrorCode.NONE or reading.diverging is not None or self._has_more(entry)
        if not more or len(reading.records):
            session.ready.pop(entry, None)
        if more:
            session.ready[entry] = None

    def _has_more(self, entry: Entry) -> bool:
        """Whether there are records at the reader's offset, or a high watermark or log start that it was not told."""
        partition = entry.partition
        if partition is None:
            return False
        log = partition.log
        return (
            log.high_watermark != entry.told_high_watermark
            or log.log_start_offset != entry.told_log_start
            or self._end(partition) > entry.offset
        )

    def _end(self, partition: Partition) -> int:
        """The offset up to which this reader may read."""
        log = partition.log
        if self._replica_id >= 0:
            return log.log_end_offset
        return log.last_stable_offset if self._request.isolation_level == READ_COMMITTED else log.high_watermark

    def _answer(self, entry: Entry, reading: Reading) -> _Answer:
        answer = _Answer(
            partition_index=entry.index,
            error_code=reading.error,
            high_watermark=reading.high_watermark,
            last_stable_offset=reading.last_stable_offset,
            log_start_offset=reading.log_start_offset,
            aborted_transactions=[] if entry.partition is None else None,
            preferred_read_replica=reading.elsewhere,
            records=reading.records if reading.cold is None else b"",
        )
        if reading.diverging is not None:
            epoch, end = reading.diverging
            answer.diverging_epoch = _Answer.EpochEndOffset(epoch=epoch, end_offset=end)
        if self._request.isolation_level == READ_COMMITTED and self._replica_id < 0 and not reading.error:
            try:
                answer.aborted_transactions = self._aborted(entry, reading)
            except OSError as error:
                assert entry.partition is not None
                log = entry.partition.log
                log.home.fail(error, f"reading the aborted transactions of {log.topic_partition}")
                return self._answer(entry, refused(ErrorCode.KAFKA_STORAGE_ERROR))
        return answer

    def _aborted(self, entry: Entry, reading: Reading) -> list[_Answer.AbortedTransaction]:
        if not len(reading.records) or entry.partition is None:
            return []
        return [
            _Answer.AbortedTransaction(producer_id=aborted.producer_id, first_offset=aborted.first_offset)
            for aborted in entry.partition.log.aborted_transactions(entry.offset, reading.next_offset)
        ]

    def _add_hints(self, response: FetchResponse, sent_elsewhere: list[tuple[Entry, _Answer]]) -> None:
        leaders = set()
        for entry, answer in sent_elsewhere:
            leader, epoch = leader_of(self._broker, entry.topic, entry.topic_id, entry.index)
            answer.current_leader = _Answer.LeaderIdAndEpoch(leader_id=leader, leader_epoch=epoch)
            leaders.add(leader)
        response.node_endpoints = [
            FetchResponse.NodeEndpoint(node_id=n.node_id, host=n.host, port=n.port, rack=n.rack)
            for n in node_endpoints(self._broker, self._context, leaders)
        ]


def _expected_bytes(log: Log, offset: int) -> int:
    """What follows in the log, if its records are of equal size: nobody knows before they are read.

    A follower that comes back lacks one record of each of thousands of partitions, and should have them at once."""
    return log.size * (log.log_end_offset - offset) // max(log.log_end_offset - log.log_start_offset, 1) + 1


def _has_moved_on(entry: Entry) -> bool:
    """Whether more is committed than the reader was ever told, or less is there than it has and was told."""
    partition = entry.partition
    return partition is not None and (
        partition.high_watermark > entry.sent_high_watermark
        or partition.log_start_offset > max(entry.log_start_offset, entry.told_log_start)
    )


def _is_news(entry: Entry, reading: Reading) -> bool:
    """Whether a reader of a session must hear of it."""
    return (
        reading.high_watermark != entry.told_high_watermark
        or reading.log_start_offset != entry.told_log_start
        or len(reading.records) > 0
        or reading.cold is not None
        or reading.error is not ErrorCode.NONE
        or reading.diverging is not None
        or reading.elsewhere >= 0
    )
