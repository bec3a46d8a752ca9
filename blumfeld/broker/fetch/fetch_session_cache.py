"""Incremental fetch sessions on the serving side (KIP-227).

Owns the sessions of one broker: which partitions each holds, from where they are fetched, what was told about them
last, and which of them are *ready*: may have something to tell. A fetch looks at those alone, so partitions that do
not move cost nothing, neither on the wire nor here.

Must never know what is read: `api/fetch.py` reads.

Invariants
- A session's epoch is the one its next request must carry; a request with another one changes nothing.
- An entry is ready when it is new or changed, when its partition moved, when it had records or an error the last time,
  and when its follower was silent for longer than one in the ISR may be: it may be in no ISR any more, and fit again.
- An entry of a session watches its partition; entries that are dropped watch nothing. Of a dropped session's thousands
  some do until the next fetches: each lets go of `LET_GO_AT_ONCE`, and of as many more as it names, so that there are
  never more and more of them. What they hear meanwhile does nothing.
- A follower fetches a partition in one session: one that is new to a session ends the others that have it. The
  request may be a late copy, after which its offset counts: the follower hears that its session is gone, and says where
  it is. (In Apache Kafka each fetch of a session says that again of every partition.) An incarnation of the follower
  that lives on beside its successor ends none of that one's.
- There are at most `slots` sessions. A full cache makes room by dropping the session that was used longest ago, if
  that is two minutes ago, or if a follower asks and that session is a consumer's; otherwise the new fetch stays
  without a session. (Apache Kafka weighs the sessions' sizes too.)
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.cluster.replica.partition import Role
from blumfeld.cluster.replica.partition_listeners import Signal
from blumfeld.concurrency import budgets
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.env.entropy import Entropy
    from blumfeld.protocol.messages.fetch import FetchRequest

NO_SESSION: Final = 0
FIRST_EPOCH: Final = 0
NO_EPOCH: Final = -1
LAST_EPOCH: Final = 0x7FFFFFFF
SESSION_ID_LIMIT: Final = 0x7FFFFFFF
DEFAULT_SLOTS: Final = 1000
EVICTABLE_AFTER_S: Final = 120.0
SESSIONS_VERSION: Final = 7
TOPIC_ID_VERSION: Final = 13

Key = tuple[str | bytes, int]


class Entry:
    """One partition of a fetch:

    what the reader asked, and (in a session) what it was told last. Watches the partition.
    """

    __slots__ = (
        "current_leader_epoch",
        "index",
        "last_fetched_epoch",
        "log_start_offset",
        "max_bytes",
        "offset",
        "partition",
        "seen_bytes",
        "sent_high_watermark",
        "session",
        "told_high_watermark",
        "told_log_start",
        "topic",
        "topic_id",
    )

    def __init__(self, topic: str, topic_id: bytes, asked: FetchRequest.Topic.Partition) -> None:
        self.topic = topic
        self.topic_id = topic_id
        self.index = asked.partition
        self.partition: Partition | None = None
        self.session: FetchSession | None = None
        self.told_high_watermark = self.told_log_start = self.sent_high_watermark = -1
        self.seen_bytes = 0
        self.ask(asked)

    def ask(self, asked: FetchRequest.Topic.Partition) -> None:
        """Take over the reader's position."""
        self.offset = asked.fetch_offset
        self.max_bytes = max(asked.partition_max_bytes, 0)
        self.current_leader_epoch = asked.current_leader_epoch
        self.last_fetched_epoch = asked.last_fetched_epoch
        self.log_start_offset = asked.log_start_offset

    def locate(self, replicas: ReplicaManager, *, by_id: bool) -> Partition | None:
        """The replica here, if any; an entry of a session watches it from now on."""
        known = self.partition
        if known is not None and known.role is not Role.OFFLINE:
            return known
        found = replicas.find(self.topic_id, self.index) if by_id else replicas.find_by_name(self.topic, self.index)
        if found is not self.partition:
            self.leave(replicas)
            self.partition = found
            if found is not None and self.session is not None:
                replicas.watch(found, self)
        return found

    def leave(self, replicas: ReplicaManager) -> None:
        """Watch nothing any more."""
        if self.partition is not None and self.session is not None:
            replicas.unwatch(self.partition, self)
        self.partition = None

    def on_append(self, partition: Partition) -> None:
        """New records: a follower may have them."""
        session = self.session
        if session is not None and session.is_follower:
            session.ready[self] = None
            session.move_on()

    def on_commit(self, partition: Partition) -> None:
        """The high watermark moved: a consumer may read on; a follower is told at once if it may have consumers, too,
        else with its next answer."""
        session = self.session
        if session is None:
            return
        if session.is_follower and (partition.high_watermark, partition.log_start_offset) == (
            self.told_high_watermark,
            self.told_log_start,
        ):
            return  # another ISR is no news to it: when a broker fails, all partitions have one
        session.ready[self] = None
        if not session.is_follower:
            session.move_on()
        elif session.wants_high_watermarks:
            session.wake(session.signal)

    def on_leadership(self, partition: Partition) -> None:
        """The partition is led elsewhere, or anew, or is gone."""
        session = self.session
        if session is not None:
            session.ready[self] = None
            session.move_on()


class FetchSession:
    """One reader's session."""

    __slots__ = (
        "broker_epoch",
        "by_id",
        "entries",
        "epoch",
        "has_moved",
        "has_newcomers",
        "id",
        "is_follower",
        "last_used",
        "ready",
        "replica_id",
        "rules",
        "signal",
        "wake",
        "wants_high_watermarks",
    )

    def __init__(
        self, session_id: int, *, replica_id: int, broker_epoch: int, by_id: bool, replicas: ReplicaManager
    ) -> None:
        self.id = session_id
        self.epoch = FIRST_EPOCH + 1
        self.replica_id = replica_id
        self.broker_epoch = broker_epoch
        self.is_follower = replica_id >= 0
        self.by_id = by_id
        self.entries: dict[Key, Entry] = {}
        self.ready: dict[Entry, None] = {}
        self.signal = Signal(f"fetch session {session_id}")
        self.wake = replicas.wake
        self.last_used = 0.0
        self.rules: object = None
        """By which access control was decided what the reader may read."""
        self.has_newcomers = False
        """Whether a follower has not heard of partitions yet that it has just begun to fetch."""
        self.has_moved = False
        """Whether there is more for the reader since its partitions were read last, or since it waits."""
        self.wants_high_watermarks = False
        """Whether a new high watermark, or log start, is a reason to answer a follower that has all records."""

    def move_on(self) -> None:
        """There is more for the reader: a fetch that waits looks again, if it has not been told to already."""
        if not self.has_moved:
            self.has_moved = True
            self.wake(self.signal)

    def go_by(self, rules: object) -> None:
        """What may be read is decided by others from now on: each partition may have news."""
        self.rules = rules
        self.ready.update(dict.fromkeys(self.entries.values()))

    def update(self, request: FetchRequest, replicas: ReplicaManager) -> None:
        """Add, change and forget what the request says."""
        for topic in request.topics:
            name = topic.topic_id if self.by_id else topic.topic
            for asked in topic.partitions:
                entry = self.entries.get((name, asked.partition))
                if entry is None:
                    entry = self.entries[name, asked.partition] = Entry(topic.topic, topic.topic_id, asked)
                    entry.session = self
                    self.has_newcomers = self.is_follower
                else:
                    entry.ask(asked)
                    if self.is_follower:  # it may not have heeded what it was told last: say it again
                        entry.told_high_watermark = entry.told_log_start = -1
                self.ready[entry] = None
        for forgotten in request.forgotten_topics_data:
            name = forgotten.topic_id if self.by_id else forgotten.topic
            for index in forgotten.partitions:
                entry = self.entries.pop((name, index), None)
                if entry is not None:
                    self.ready.pop(entry, None)
                    entry.leave(replicas)

    def tell_again(self) -> None:
        """The reader did not get the last answer."""
        for entry in self.entries.values():
            entry.told_high_watermark = entry.told_log_start = -1
            self.ready[entry] = None

    def close(self) -> None:
        """A fetch that waits in it is answered; `let_go` of its entries."""
        self.epoch = NO_EPOCH
        self.ready.clear()
        self.wake(self.signal)

    def let_go(self, replicas: ReplicaManager, at_most: int) -> int:
        """Drop so many entries; how many more it could have been."""
        while self.entries and at_most:
            self.entries.popitem()[1].leave(replicas)
            at_most -= 1
        return at_most


class Plan(NamedTuple):
    """How one fetch is to be served.

    `session`: None without one. `epoch`: what the session's stays at until answered.
    """

    session: FetchSession | None
    entries: Collection[Entry]
    incremental: bool
    error: ErrorCode = ErrorCode.NONE
    epoch: int = NO_EPOCH


class FetchSessions:
    """The sessions of one broker.

    Args:
        slots: max.incremental.fetch.session.cache.slots.
        followers_serve: consumers are sent to followers (KIP-392), which then have to hear soon what is committed.
        patience_ms: a follower that would wait for longer hears that soon, too.
    """

    def __init__(
        self, slots: int = DEFAULT_SLOTS, *, followers_serve: bool = False, patience_ms: int = 0x7FFFFFFF
    ) -> None:
        self.slots = slots
        self._followers_serve = followers_serve
        self._patience_ms = patience_ms
        self._sessions: dict[int, FetchSession] = {}  # the one used longest ago first
        self._dropped: list[FetchSession] = []
        """Those of whose entries some still watch."""

    def __len__(self) -> int:
        return len(self._sessions)

    def begin(
        self,
        request: FetchRequest,
        version: int,
        *,
        replica_id: int,
        broker_epoch: int = -1,
        replicas: ReplicaManager,
        entropy: Entropy,
        now: float,
    ) -> Plan:
        """Find or make the session that `request` belongs to, and bring it up to date.

        `replica_id`: the follower that asks; negative for a consumer. `broker_epoch`: which incarnation of it; −1: it
        does not say.
        """
        by_id = version >= TOPIC_ID_VERSION
        if self._dropped:
            self._let_go(
                replicas,
                budgets.FETCH_SESSION_CLEANUP_PARTITIONS + sum([len(topic.partitions) for topic in request.topics]),
            )
        if version < SESSIONS_VERSION:
            return Plan(None, _entries(request), incremental=False)
        if request.session_epoch not in (FIRST_EPOCH, NO_EPOCH):
            return self._go_on(request, by_id, replicas, now)
        self.drop(request.session_id, replicas)
        is_follower = replica_id >= 0
        if is_follower:
            self._drop_earlier(request, by_id, (replica_id, broker_epoch), replicas)
        if request.session_epoch == NO_EPOCH or not self._has_room(is_follower, replicas, now):
            return Plan(None, _entries(request), incremental=False)
        session = FetchSession(
            self._new_id(entropy), replica_id=replica_id, broker_epoch=broker_epoch, by_id=by_id, replicas=replicas
        )
        session.wants_high_watermarks = is_follower and self._followers_serve
        session.update(request, replicas)
        session.last_used = now
        self._sessions[session.id] = session
        return Plan(session, session.entries.values(), incremental=False, epoch=session.epoch)

    def drop(self, session_id: int, replicas: ReplicaManager) -> None:
        """Forget a session, if there is such."""
        session = self._sessions.pop(session_id, None)
        if session is not None:
            session.close()
            self._dropped.append(session)
            self._let_go(replicas, budgets.FETCH_SESSION_CLEANUP_PARTITIONS)

    def _let_go(self, replicas: ReplicaManager, at_most: int) -> None:
        while self._dropped and (at_most := self._dropped[-1].let_go(replicas, at_most)):
            self._dropped.pop()

    def _drop_earlier(
        self,
        request: FetchRequest,
        by_id: bool,
        follower: tuple[int, int],
        replicas: ReplicaManager,
        own: FetchSession | None = None,
    ) -> None:
        """Forget a follower's sessions with partitions that it names in another, and all of its earlier incarnations.

        `follower`: id and broker epoch. `own`: the session that the request belongs to, if there is one yet.
        """
        replica_id, epoch = follower
        standing = [s for s in self._sessions.values() if s.replica_id == replica_id and s.broker_epoch <= epoch]
        if own in standing:
            standing.remove(own)
        if standing:
            named = {
                (topic.topic_id if by_id else topic.topic, asked.partition)
                for topic in request.topics
                for asked in topic.partitions
            }
            for session in standing:
                if session.broker_epoch < epoch or not named.isdisjoint(session.entries):
                    self.drop(session.id, replicas)

    def entries(self, session_id: int) -> Collection[Entry]:
        """The partitions of a session; none where there is no such."""
        session = self._sessions.get(session_id)
        return () if session is None else session.entries.values()

    def tell_again(self, session_id: int) -> None:
        """What a session's last answer had is still news."""
        session = self._sessions.get(session_id)
        if session is not None:
            session.tell_again()

    def _go_on(self, request: FetchRequest, by_id: bool, replicas: ReplicaManager, now: float) -> Plan:
        session = self._sessions.get(request.session_id)
        if session is None:
            return _refused(ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
        if session.epoch != request.session_epoch:
            return _refused(ErrorCode.INVALID_FETCH_SESSION_EPOCH)
        if session.by_id != by_id:
            return _refused(ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR)
        session.epoch = 1 if session.epoch == LAST_EPOCH else session.epoch + 1
        session.wake(session.signal)  # a request that waits in this session is overtaken
        if session.is_follower and now - session.last_used > replicas.max_lag_s:
            session.ready.update(dict.fromkeys(session.entries.values()))
        session.update(request, replicas)
        if session.is_follower:
            session.wants_high_watermarks = self._followers_serve or request.max_wait_ms > self._patience_ms
        if session.has_newcomers:
            self._drop_earlier(request, by_id, (session.replica_id, session.broker_epoch), replicas, session)
        session.last_used = now
        del self._sessions[session.id]
        if not session.entries:
            session.close()
            return Plan(None, (), incremental=False)
        self._sessions[session.id] = session
        return Plan(session, session.ready, incremental=True, epoch=session.epoch)

    def _has_room(self, is_follower: bool, replicas: ReplicaManager, now: float) -> bool:
        if len(self._sessions) < self.slots:
            return True
        if not self._sessions:
            return False
        oldest = next(iter(self._sessions.values()))
        if now - oldest.last_used <= EVICTABLE_AFTER_S:
            if not is_follower:
                return False
            consumers = (session for session in self._sessions.values() if not session.is_follower)
            found = next(consumers, None)
            if found is None:
                return False
            oldest = found
        self.drop(oldest.id, replicas)
        return True

    def _new_id(self, entropy: Entropy) -> int:
        while (found := entropy.randrange(SESSION_ID_LIMIT) + 1) in self._sessions or found > SESSION_ID_LIMIT:
            pass
        return found


def _entries(request: FetchRequest) -> list[Entry]:
    return [Entry(topic.topic, topic.topic_id, asked) for topic in request.topics for asked in topic.partitions]


def _refused(error: ErrorCode) -> Plan:
    return Plan(None, (), incremental=False, error=error)
