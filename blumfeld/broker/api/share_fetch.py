"""ShareFetch 1–2: acquire records for a share group member and acknowledge earlier ones (KIP-932).

Version 2 adds a strict record limit (KIP-1206) and the renewal of acquisition locks (KIP-1222).

A fetch that gets records or an error completes immediately. Otherwise it waits in the purgatory until a log grows, a
record is released, a lock expires or a partition's state is loaded. Fetches of many partitions are processed in time
slices (`broker/share/sliced_share_fetch.py`).

Unlike Apache Kafka, the broker reads at most `PARTITION_BYTES` per partition and omits partitions with nothing to
report.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Generator, Hashable, Iterable
from typing import TYPE_CHECKING, Final, TypeAlias, TypeVar, cast

from blumfeld.broker.metadata.leader_hints import leader_of, node_endpoints
from blumfeld.broker.share.acknowledgements import Answers, acknowledge, settled
from blumfeld.broker.share.acquisition import Acquired, Wanted, acquire
from blumfeld.broker.share.log_reader import batches_in
from blumfeld.broker.share.share_session_cache import FINAL_EPOCH, FIRST_EPOCH, MemberKey, ShareSession, change
from blumfeld.cluster.metadata.features import SHARE_VERSION
from blumfeld.cluster.replica.purgatory import EXPIRED
from blumfeld.cluster.replica.read_result import unchanged
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.share_fetch import ShareFetchRequest, ShareFetchResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.broker.share.share_partition import SharedPartition
    from blumfeld.broker.share.share_session_cache import TopicPartition
    from blumfeld.cluster.replica.read_result import Reading
    from blumfeld.protocol.frame import EncodedResponse
    from blumfeld.protocol.primitives import Buffer

_Answer: TypeAlias = ShareFetchResponse.Topic.Partition
News: TypeAlias = "dict[TopicPartition, _Answer]"
T = TypeVar("T")

PARTITION_BYTES: Final = 1 << 20
LONGEST_MEMBER_ID: Final = 36
STRICT: Final = 1
"""The `record_limit` acquire mode."""
FEW: Final = 50
"""The largest number of partitions that are processed without time slicing."""
TRIES: Final = 10
"""The maximum reads per partition when the records that were read all turn out to be aborted."""
SENT_ELSEWHERE: Final = frozenset({ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH})
KNOWN_TO_MEMBERS: Final = frozenset(
    {
        *SENT_ELSEWHERE,
        ErrorCode.REPLICA_NOT_AVAILABLE,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.OFFSET_NOT_AVAILABLE,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.UNKNOWN_SERVER_ERROR,
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    }
)
"""The partition errors that the Java share consumer handles. Any other error is fatal to it."""


def share_fetch(
    broker: Broker, context: Context, request: ShareFetchRequest
) -> Reply[ShareFetchResponse] | Awaitable[EncodedResponse]:
    """Apply the member's acknowledgements, then acquire new records for it."""
    error = why_not(broker, request.group_id, request.member_id)
    if error is not ErrorCode.NONE:
        return _refused(error)
    assert request.group_id is not None
    assert request.member_id is not None
    if request.is_renew_ack and (request.max_bytes or request.min_bytes or request.max_records or request.max_wait_ms):
        return _refused(
            ErrorCode.INVALID_REQUEST,
            "A request with IsRenewAck set cannot fetch records: MaxBytes, MinBytes, MaxRecords and "
            "MaxWaitMs must be 0.",
        )
    member = MemberKey(request.group_id, request.member_id)
    said = [((t.topic_id, p.partition_index), p.acknowledgement_batches) for t in request.topics for p in t.partitions]
    session = _session(broker, context, request, member, [partition for partition, _ in said])
    if session is ErrorCode.SHARE_SESSION_LIMIT_REACHED:
        return broker.purgatory.wait((), request.max_wait_ms, lambda _: _refused(session))
    if isinstance(session, ErrorCode):
        return _refused(session)
    passing = acknowledge(
        broker.sharing,
        member,
        said,
        version=context.api_version,
        may_renew=request.is_renew_ack,
        may_read=may_read(broker, context),
    )
    work = ShareFetching(broker, context, request, session)
    if len(said) > FEW or len(session.partitions) > FEW:
        from blumfeld.broker.share.sliced_share_fetch import share_fetch_in_turns

        return share_fetch_in_turns(broker, request, context.api_version, work, passing)
    acknowledged = at_once(passing)
    if request.share_session_epoch == FINAL_EPOCH:
        work.end_session()
    news = at_once(work.look()) if work.wants_records else {}
    if news is not None:
        return work.respond(news, acknowledged)
    return work.respond(broker.purgatory.wait(work.keys(), request.max_wait_ms, work.attempt), acknowledged)


def at_once(work: Generator[None, None, T]) -> T:
    """Run a time-sliced generator to completion without yielding, and return its result."""
    while True:
        try:
            next(work)
        except StopIteration as end:
            result: T = end.value
            return result


def why_not(broker: Broker, group_id: str | None, member_id: str | None) -> ErrorCode:
    """Return an error if share groups are disabled or the group or member ID is invalid, otherwise NONE."""
    if not broker.image.features.level(SHARE_VERSION):
        return ErrorCode.UNSUPPORTED_VERSION
    if group_id is None or not member_id or len(member_id) > LONGEST_MEMBER_ID:
        return ErrorCode.INVALID_REQUEST
    return ErrorCode.NONE


def may_read(broker: Broker, context: Context) -> Callable[[bytes], bool] | None:
    """Return a predicate that tells whether the client may read a topic ID, or None if it is unrestricted."""
    access, topics = context.access, broker.image.topics
    if access is None:
        return None

    def may(topic_id: bytes) -> bool:
        topic = topics.get_by_id(topic_id)
        return topic is None or access.may_read(topic.name)  # an unknown ID reveals nothing

    return may


def _refused(error: ErrorCode, message: str | None = None) -> ShareFetchResponse:
    return ShareFetchResponse(
        error_code=error,
        error_message=message or error.text,
        acquisition_lock_timeout_ms=0,
        responses=[],
        node_endpoints=[],
    )


def _session(
    broker: Broker, context: Context, request: ShareFetchRequest, member: MemberKey, asked: list[TopicPartition]
) -> ShareSession | ErrorCode:
    sessions = broker.sharing.sessions
    if request.share_session_epoch == FIRST_EPOCH:
        if any(partition.acknowledgement_batches for topic in request.topics for partition in topic.partitions):
            return ErrorCode.INVALID_REQUEST
        session = sessions.open(member, (context.listener, context.connection_id))
    else:
        session = sessions.go_on(member, request.share_session_epoch)
    if not isinstance(session, ErrorCode) and request.share_session_epoch != FINAL_EPOCH:
        change(session, asked, [(t.topic_id, index) for t in request.forgotten_topics_data for index in t.partitions])
    return session


class ShareFetching:
    """The state of one in-progress ShareFetch request."""

    __slots__ = ("_broker", "_context", "_epoch", "_limits", "_may_read", "_request", "_session", "_shared")

    def __init__(self, broker: Broker, context: Context, request: ShareFetchRequest, session: ShareSession) -> None:
        self._broker = broker
        self._context = context
        self._request = request
        self._session = session
        self._epoch = session.epoch
        self._limits = broker.sharing.limits(session.key.group_id)
        self._shared: list[SharedPartition] = []
        self._may_read = may_read(broker, context)

    # Acquiring records.

    def end_session(self) -> None:
        """Close the member's share session after its final request."""
        self._broker.sharing.end_session(self._session.key)

    @property
    def wants_records(self) -> bool:
        """True if the request fetches records in addition to any acknowledgements."""
        request = self._request
        limits = min(request.max_records, request.max_bytes, len(self._session.partitions))
        return limits > 0 and not request.is_renew_ack and request.share_session_epoch != FINAL_EPOCH

    def look(self, *, is_last: bool = False) -> Generator[None, None, News | None]:
        """Acquire records and collect errors, or return None if there are none yet. `is_last` ignores `min_bytes`."""
        news: News = {}
        self._shared = []
        partitions = list(self._session.partitions)
        turn = self._request.share_session_epoch % len(partitions)
        for topic_id, index in partitions[turn:] + partitions[:turn]:
            shared: SharedPartition | ErrorCode = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            if self._may_read is None or self._may_read(topic_id):
                shared = self._broker.sharing.open(self._session.key.group_id, topic_id, index)
            if isinstance(shared, ErrorCode):
                news[topic_id, index] = self._failed(topic_id, index, shared)
            else:
                self._shared.append(shared)
            yield
        most_bytes = min(self._request.max_bytes, self._broker.config.int("fetch.max.bytes"))
        part_bytes = min(max(most_bytes // max(len(self._shared), 1), 1), PARTITION_BYTES)
        least_bytes = 0 if is_last or news else min(self._request.min_bytes, most_bytes)
        if least_bytes > 1:
            for shared in self._shared:
                least_bytes -= len(self._read(shared, part_bytes).records)
                if least_bytes <= 0:
                    break
                yield
            else:
                return None
        room = self._request.max_records
        for shared in self._shared:
            if room <= 0 or self.is_overtaken:
                break
            answer = self._take(shared, part_bytes, room)
            yield
            if answer is not None:
                news[shared.key.topic_id, shared.key.partition] = answer
                room -= sum(part.last_offset - part.first_offset + 1 for part in answer.acquired_records)
        return news or None

    def _take(self, shared: SharedPartition, most_bytes: int, most_records: int) -> _Answer | None:
        """Acquire records from one partition. Return its result or error, or None if no records are available."""
        topic_id, index = shared.key.topic_id, shared.key.partition
        wanted = Wanted(
            self._session.key.member_id,
            most_records,
            max(self._request.batch_size, 1),
            is_strict=self._request.share_acquire_mode == STRICT,
        )
        for _ in range(TRIES):
            reading = self._read(shared, most_bytes)
            if reading.error is not ErrorCode.NONE:
                return self._failed(topic_id, index, reading.error)
            deliveries, log = shared.deliveries, shared.partition.log
            if deliveries is None or not len(reading.records):
                return None
            offset = deliveries.next_offset(self._limits)
            assert offset is not None
            hidden = log.aborted_transactions(offset, reading.next_offset) if self._limits.committed_only else ()
            last_wanted = max(offset, deliveries.end) + min(most_records, self._limits.max_in_flight)
            batches = batches_in(reading.records, offset, last_wanted, hidden)
            if batches is None:
                return None
            acquired = acquire(deliveries, batches.found, wanted, self._limits, shared.now_ms)
            shared.note_lock()
            if acquired:
                return self._answer(index, acquired, batches.with_records(acquired[0].first, acquired[-1].last))
            if deliveries.next_offset(self._limits) == offset:
                return None
        return None

    def _read(self, shared: SharedPartition, most_bytes: int) -> Reading:
        """Read from the share-partition's next offset. The result is empty while its state or records are loading."""
        deliveries, partition = shared.deliveries, shared.partition
        if deliveries is None or shared.is_reading:
            return unchanged(partition.log)
        deliveries.begin_at(partition.log_start_offset)
        offset = deliveries.next_offset(self._limits)
        if offset is None:
            return unchanged(partition.log)
        reading = partition.read_as_consumer(
            offset,
            most_bytes,
            current_leader_epoch=-1,
            last_fetched_epoch=-1,
            committed_only=self._limits.committed_only,
            must_lead=True,
            at_least_one=True,
            in_file=False,
        )
        if reading.cold is not None:
            shared.load_records(reading.cold)
        return unchanged(partition.log) if reading.error is ErrorCode.OFFSET_OUT_OF_RANGE else reading

    # Waiting.

    def keys(self) -> list[Hashable]:
        """Return the purgatory keys whose changes can complete this fetch."""
        return [key for shared in self._shared for key in (shared.signal, shared.partition.committed)]

    @property
    def is_overtaken(self) -> bool:
        """True if the member has sent a newer request or its session has closed."""
        return self._session.epoch != self._epoch or not self._broker.sharing.sessions.is_open(self._session)

    def attempt(self, key: Hashable) -> News | None:
        """Try again to acquire records. Return the results, or None to keep waiting. Called by the purgatory."""
        if self.is_overtaken:
            return {}
        if key is not EXPIRED and self._is_taken(key):
            return None
        news = at_once(self.look(is_last=key is EXPIRED))
        return {} if news is None and key is EXPIRED else news

    def _is_taken(self, key: Hashable) -> bool:
        """Return whether other members already acquired the new records. Many fetches can wait for one record."""
        for shared in self._shared:
            if key is shared.signal or key is shared.partition.committed:
                if shared.deliveries is None:
                    return False
                offset = shared.deliveries.next_offset(self._limits)
                return offset is None or offset >= shared.partition.high_watermark
        return False

    # Building the response.

    def respond(self, news: News | Awaitable[News], acknowledged: Answers) -> Reply[ShareFetchResponse]:
        """Combine the acquired records and acknowledgement results into a response, waiting for them if necessary."""
        if isinstance(news, dict) and not any(isinstance(answer, asyncio.Future) for answer in acknowledged.values()):
            return self._respond(news, cast("dict[TopicPartition, ErrorCode]", acknowledged))
        return self._respond_later(news, acknowledged)

    async def _respond_later(self, news: News | Awaitable[News], acknowledged: Answers) -> ShareFetchResponse:
        return self._respond(await news if isinstance(news, Awaitable) else news, await settled(acknowledged))

    def _respond(self, news: News, acknowledged: dict[TopicPartition, ErrorCode]) -> ShareFetchResponse:
        for (topic_id, index), error in acknowledged.items():
            answer = news.get((topic_id, index))
            if answer is None:
                answer = news[topic_id, index] = self._answer(index, (), b"")
            answer.acknowledge_error_code = error
            answer.acknowledge_error_message = error.text or None
        topics: dict[bytes, ShareFetchResponse.Topic] = {}
        leaders = set()
        meter = self._broker.meter
        for (topic_id, _), answer in news.items():
            topic = topics.setdefault(topic_id, ShareFetchResponse.Topic(topic_id=topic_id, partitions=[]))
            topic.partitions.append(answer)
            if meter is not None:
                meter.given(topic_id, len(answer.records or b""))
            if answer.error_code in SENT_ELSEWHERE:
                leaders.add(answer.current_leader.leader_id)
        return ShareFetchResponse(
            error_code=ErrorCode.NONE,
            acquisition_lock_timeout_ms=self._limits.lock_duration_ms,
            responses=list(topics.values()),
            node_endpoints=[
                ShareFetchResponse.NodeEndpoint(node_id=n.node_id, host=n.host, port=n.port, rack=n.rack)
                for n in node_endpoints(self._broker, self._context, leaders)
            ],
        )

    def _answer(self, index: int, acquired: Iterable[Acquired], records: Buffer) -> _Answer:
        return _Answer(
            partition_index=index,
            error_code=ErrorCode.NONE,
            acknowledge_error_code=ErrorCode.NONE,
            current_leader=_Answer.LeaderIdAndEpoch(leader_id=0, leader_epoch=0),
            records=records,
            acquired_records=[
                _Answer.AcquiredRecords(first_offset=first, last_offset=last, delivery_count=deliveries)
                for first, last, deliveries in acquired
            ],
        )

    def _failed(self, topic_id: bytes, index: int, error: ErrorCode) -> _Answer:
        answer = self._answer(index, (), b"")
        if error not in KNOWN_TO_MEMBERS:
            error = ErrorCode.OFFSET_NOT_AVAILABLE if error.retriable else ErrorCode.UNKNOWN_SERVER_ERROR
        answer.error_code, answer.error_message = error, error.text
        if error in SENT_ELSEWHERE:
            leader, epoch = leader_of(self._broker, "", topic_id, index)
            answer.current_leader = _Answer.LeaderIdAndEpoch(leader_id=leader, leader_epoch=epoch)
        return answer
