"""Find client behaviour that passes in a test and causes harm in production. This module does no I/O.

`Audit.add` keeps the facts that the rules need, and `Audit.findings` applies the rules. The rules compare times instead
of relying on the order of the calls, because the brokers are read one after another.

Invariants:
- Each table of facts holds at most `MAX_FACTS` entries. A discarded fact leads to the finding `incomplete-evidence`.
- Clients can share a client ID, and one client can use several connections. A rule reports nothing if the facts also
  fit a correct client.
- A finding that rests on a missing request is not reported for a test in which a broker dropped events.
- Blumfeld's own clients are never reported. Their writes still count as records that an application missed or fetched.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import combinations
from typing import Final, Literal, TypedDict, TypeVar, get_args

from blumfeld.checks.events import client, in_order, library, offsets, partition, printable, setting
from blumfeld.control.evidence.events import (
    Begin,
    Closed,
    Commit,
    Committed,
    Created,
    End,
    Event,
    Latest,
    Leave,
    Log,
    Member,
    PartitionEvent,
    Position,
    Read,
    Setting,
    TransactionEvent,
    Write,
)

K = TypeVar("K")
V = TypeVar("V")
FindingName = Literal[
    "mixed-partitioners",
    "short-lived-producers",
    "no-idempotence",
    "weak-acks",
    "missed-records",
    "aborted-reads",
    "open-transaction",
    "no-leave-group",
    "max-poll-exceeded",
    "topic-typo",
    "test-only-setting",
    "incomplete-evidence",
]
_Place = tuple[str, str, int]
"""A cluster ID, a topic and a partition."""
_Consumer = tuple[_Place, str | None, str]
"""A partition, a test and a client ID."""

INCOMPLETE: Final = "incomplete-evidence"
NAMES: Final[tuple[FindingName, ...]] = get_args(FindingName)
_FROM_MISSING_REQUESTS: Final = ("missed-records", "open-transaction", "no-leave-group", "topic-typo")
MAX_FACTS: Final = 20_000
MAX_WRITERS_PER_KEY: Final = 8
SHORT_LIVED_CONNECTIONS: Final = 10
FEW_RECORDS: Final = 5
MIN_TYPO_LENGTH: Final = 4
KAFKA_MINIMUMS_MS: Final = {
    "session.timeout.ms": 6_000,
    **{f"{kind}.session.timeout.ms": 45_000 for kind in ("consumer", "share", "streams")},
    **{f"{kind}.heartbeat.interval.ms": 5_000 for kind in ("consumer", "share", "streams")},
}
"""The lowest values that Apache Kafka accepts by default, for the settings whose minimum the test profile lowers."""
_POLL_TIMEOUT: Final = "consumer poll timeout has expired"
"""The reason in the Java consumer's LeaveGroup request. Other libraries leave as if they had unsubscribed."""
_STREAMS_PROTOCOL: Final = "stream"
_REGISTRY: Final = "blumfeld-registry"
"""The client ID of the schema registry, which uses the cluster even if nothing else does."""


class Finding(TypedDict):
    """A finding, as the JSON report lists it."""

    name: FindingName
    client_id: str | None
    test: str | None
    evidence: str
    fix: str


def incomplete(evidence: str, fix: str = "Audit a smaller run, and let its brokers and workers finish.") -> Finding:
    """Return the finding that part of a run could not be audited."""
    evidence += " Other findings may be missing or wrong."
    return {"name": INCOMPLETE, "client_id": None, "test": None, "evidence": evidence, "fix": fix}


def _finding(name: FindingName, event: Event, evidence: str, fix: str) -> Finding:
    return {"name": name, "client_id": event.client_id, "test": event.test, "evidence": evidence, "fix": fix}


def _place(event: PartitionEvent) -> _Place:
    return event.cluster_id, event.topic, event.partition


def _consumer(event: PartitionEvent) -> _Consumer:
    return _place(event), event.test, event.client_id


class _Table(OrderedDict[K, V]):
    """A table of facts that drops the oldest one when it is full."""

    dropped = 0

    def keep(self, key: K, value: V) -> V:
        """Store a fact unless the table has one for this key, and return the stored fact."""
        if key not in self and len(self) >= MAX_FACTS:
            self.popitem(last=False)
            self.dropped += 1
        return self.setdefault(key, value)

    def replace(self, key: K, value: V) -> None:
        """Store a fact as the newest one."""
        if key in self:
            del self[key]
        self.keep(key, value)


class Audit:
    """The facts about the clients of any number of clusters."""

    def __init__(self) -> None:
        self._topics: _Table[tuple[str, str], None] = _Table()
        self._written_topics: _Table[tuple[str, str], None] = _Table()
        self._read_topics: _Table[tuple[str, str, str], Position] = _Table()
        self._created_topics: _Table[tuple[str, str], Created] = _Table()
        self._first_writes: _Table[tuple[_Place, str | None], Write] = _Table()
        self._producers: _Table[tuple[str | None, str], tuple[Write, int]] = _Table()
        """Each connection's first write and its number of records."""
        self._unsafe: _Table[tuple[str | None, str, str, int], Write] = _Table()
        self._keys: _Table[tuple[str, int, str], dict[tuple[str, str, int], Write]] = _Table()
        self._transactional: _Table[tuple[str, int, _Place | None], Write | Begin] = _Table()
        self._ends: _Table[tuple[str, int], End] = _Table()
        self._latest: _Table[_Consumer, Latest] = _Table()
        self._committed: _Table[tuple[_Consumer, str, bool], Committed] = _Table()
        self._started_at_latest: _Table[_Consumer, tuple[Position, Latest]] = _Table()
        self._reads: _Table[tuple[str, str, int, bool, int], Read] = _Table()
        self._members: _Table[tuple[str, str], Member | Commit] = _Table()
        self._joined: _Table[tuple[str, str, str], None] = _Table()
        """The members that continued after a join. KafkaJS cannot leave before that, since it has no member ID yet."""
        self._need_not_leave: _Table[tuple[str, str, str], None] = _Table()
        self._poll_timeouts: _Table[tuple[str | None, str, str], Leave] = _Table()
        self._closed: _Table[str, None] = _Table()
        self._settings: _Table[tuple[str | None, str, str, int], Setting] = _Table()
        self._dropped: Counter[str | None] = Counter()
        self.has_clients = False
        """Whether any client other than the schema registry was observed."""
        self.has_application = False
        """Whether any client other than Blumfeld's own was observed."""

    def add(self, logs: Sequence[Log], test: str | None = None) -> None:
        """Add the responses of the brokers' `evidence` endpoints. `test` is the test that ran since the last call."""
        for log in logs:
            self._dropped[test] += log["dropped"]
            for topic in log["topics"]:
                self._topics.keep((log["cluster_id"], topic), None)
        for event in in_order(logs):
            self.has_clients |= event.client_id != _REGISTRY
            self.has_application |= not event.own
            if not event.own or isinstance(event, Write | End | Leave):
                event.test = test
                self._add(event)

    def findings(self) -> list[Finding]:
        """Return the findings, on the assumption that the clients have finished."""
        found = [
            *self._mixed_partitioners(),
            *self._short_lived_producers(),
            *self._unsafe_writes(),
            *self._missed_records(),
            *self._transactions(),
            *self._members_that_never_left(),
            *self._exceeded_poll_intervals(),
            *self._typos(),
            *self._test_only_settings(),
        ]
        found = [
            item for item in found if item["name"] not in _FROM_MISSING_REQUESTS or not self._dropped[item["test"]]
        ]
        tables = (table for table in vars(self).values() if isinstance(table, _Table))
        if dropped := self._dropped.total() + sum(table.dropped for table in tables):
            found.append(incomplete(f"{dropped} observation(s) exceeded a limit and were dropped."))
        return list({tuple(finding.values()): finding for finding in found}.values())

    # --- Facts ---

    def _add(self, event: Event) -> None:
        connection, cluster = event.connection, event.cluster_id
        match event:
            case Member() | Commit() if event.error:  # libraries do not leave a group that they may have lost
                self._members.replace((connection, event.group), event)
            case Write() if event.error:  # the producer may reconnect, which does not make it short-lived
                self._producers.replace((event.test, connection), (event, FEW_RECORDS + 1))
                self._written_topics.keep((cluster, event.topic), None)
            case End() if not event.error or event.api == "END_TXN":
                self._ends.keep((connection, event.sequence), event)
            case _ if event.error:
                pass
            case Write():
                self._add_write(event)
            case Begin():
                self._transactional.keep((connection, event.sequence, None), event)
            case Latest():
                self._latest.replace(_consumer(event), event)
            case Committed():
                self._committed.keep((_consumer(event), event.group, event.offset >= 0), event)
                if member := self._members.get((connection, event.group)):
                    self._joined.keep((cluster, event.group, member.member), None)
            case Position():
                self._read_topics.keep((cluster, event.topic, event.client_id), event)
                latest = self._latest.get(_consumer(event))
                if latest and latest.offset == event.offset:
                    self._started_at_latest.keep(_consumer(event), (event, latest))
            case Read() if event.unverified:
                # Records that may have been fetched were not missed, but they must not count as aborted reads.
                known_end = event.end - event.unverified
                self._add(replace(event, end=known_end, unverified=0))
                self._add(replace(event, offset=known_end, unverified=0, read_committed=True))
            case Read():
                reader = connection, event.topic_id, event.partition, event.read_committed
                earlier = self._reads.pop((*reader, event.offset), event)
                other = self._reads.pop((*reader, event.end), earlier)  # the consumer may have read this range before
                self._reads.keep(
                    (*reader, event.end), replace(min(other, earlier, key=lambda read: read.offset), end=event.end)
                )
            case Member():
                self._members.replace((connection, event.group), event)
                if not event.is_join:
                    self._joined.keep((cluster, event.group, event.member), None)
                # Kafka Streams stays in its group, so that a restart does not move its state.
                if event.static or event.protocol == _STREAMS_PROTOCOL or event.protocol_type not in ("", "consumer"):
                    self._need_not_leave.keep((cluster, event.group, event.member), None)
            case Leave():
                self._members.pop((connection, event.group), None)
                self._need_not_leave.keep((cluster, event.group, event.member), None)
                if event.reason.startswith(_POLL_TIMEOUT):
                    self._poll_timeouts.keep((event.test, event.client_id, event.group), event)
            case Closed():
                self._closed.keep(connection, None)
            case Created():
                self._created_topics.keep((cluster, event.topic), event)
            case Setting() if event.value < KAFKA_MINIMUMS_MS.get(event.name, event.value):
                self._settings.keep((event.test, event.client_id, event.name, event.value), event)

    def _add_write(self, event: Write) -> None:
        keys, event.keys, event.digests = event.keys, [], []  # the tables keep the event
        self._written_topics.keep((event.cluster_id, event.topic), None)
        self._first_writes.keep((_place(event), event.test), event)
        if event.transactional_id:
            self._transactional.keep((event.connection, event.sequence, _place(event)), event)
        if event.own:
            return
        first, count = self._producers.keep((event.test, event.connection), (event, 0))
        self._producers[event.test, event.connection] = first, count + event.count
        if not event.idempotent:
            self._unsafe.keep((event.test, event.client_id, event.software, event.acks), event)
        for key in keys if event.partition_count > 1 else ():
            writers = self._keys.keep((event.topic_id, event.partition_count, key), {})
            identity = event.client_id, event.software, event.partition
            if identity not in writers and len(writers) < MAX_WRITERS_PER_KEY:
                writers[identity] = event

    # --- Rules ---

    def _mixed_partitioners(self) -> Iterator[Finding]:
        conflicts = defaultdict(list)
        for (topic_id, _, key), writers in self._keys.items():
            # A producer that spreads one key by itself does not partition by key.
            connections = [write.connection for write in writers.values()]
            by_key = [write for write in writers.values() if connections.count(write.connection) == 1]
            for first, second in combinations(by_key, 2):
                # With equal client IDs, only two connections to the same broker are evidence of two producers.
                names = [(write.client_id, write.software) for write in (first, second)]
                if first.partition != second.partition and (names[0] != names[1] or first.log == second.log):
                    producers = tuple(names) if names[0] != names[1] else (first.connection, second.connection)
                    conflicts[topic_id, producers].append((key, (first, second)))
        reported = set()
        for (topic_id, _), found in conflicts.items():
            key, (first, second) = found[0]
            # Two producers of one library have the same default. Unless both spread their keys, they chose partitions.
            is_spread = all(len({writes[side].partition for _, writes in found}) > 1 for side in (0, 1))
            pair = topic_id, frozenset((first.client_id, second.client_id))
            if (is_spread or library(first) != library(second)) and pair not in reported:
                reported.add(pair)
                fixes = " and ".join(sorted({setting(write, "murmur2") for write in (first, second)}))
                yield _finding(
                    "mixed-partitioners",
                    second,
                    f"Producer {client(first)} wrote the key {key} to {partition(first)}, and producer "
                    f"{client(second)} wrote it to {partition(second)}, so the key's records have no order.",
                    f"Use the same partitioner in all producers: {fixes}.",
                )

    def _short_lived_producers(self) -> Iterator[Finding]:
        groups = defaultdict(list)
        for event, count in self._producers.values():
            # Without test names, each connection may belong to another test.
            if event.test and count <= FEW_RECORDS and event.connection in self._closed:
                name = re.sub(r"(?<=producer-)\d+$", "", event.client_id)  # several libraries number their default IDs
                groups[event.test, event.log, name, event.topic_id].append((event, count))
        for found in groups.values():
            if len(found) >= SHORT_LIVED_CONNECTIONS:
                first = found[0][0]
                yield _finding(
                    "short-lived-producers",
                    first,
                    f"Instances of producer {client(first)} opened {len(found)} connections to write "
                    f"{sum(count for _, count in found)} records to {first.topic}.",
                    "Create one producer and reuse it.",
                )

    def _unsafe_writes(self) -> Iterator[Finding]:
        for event in self._unsafe.values():
            start = f"Producer {client(event)} wrote to {printable(event.topic)}"
            evidence = f"{start} without idempotence, so a retry can duplicate or reorder records."
            yield _finding("no-idempotence", event, evidence, f"Set {setting(event, 'idempotence')}.")
            if event.acks >= 0:
                evidence = f"{start} with acks={event.acks}, so a leader failure can lose records."
                yield _finding("weak-acks", event, evidence, f"Set {setting(event, 'acks')}.")

    def _reads_by_partition(self) -> defaultdict[tuple[str, int], list[Read]]:
        reads = defaultdict(list)
        for read in self._reads.values():
            reads[read.topic_id, read.partition].append(read)
        return reads

    def _missed_records(self) -> Iterator[Finding]:
        reads, committed = self._reads_by_partition(), defaultdict(list)
        for asked in self._committed.values():
            committed[_place(asked), asked.test].append(asked)
        for consumer, (event, latest) in self._started_at_latest.items():
            write = self._first_writes.get(consumer[:2])
            if write is None or write.at_ms > latest.at_ms:
                continue
            start, end = max(write.offset, latest.log_start_offset), event.offset
            own = [asked for asked in committed[consumer[:2]] if asked.client_id == event.client_id]
            if start >= end or any(asked.offset >= 0 and asked.at_ms <= event.at_ms for asked in own):
                continue
            groups = {asked.group for asked in own}
            members = {asked.client_id for asked in committed[consumer[:2]] if asked.group in groups}
            # A consumer without a group may continue from the offset that any other consumer stored elsewhere.
            readers = (
                read for read in reads[write.topic_id, write.partition] if read.client_id in members or not groups
            )
            if not any(read.offset < end and start < read.end for read in readers):
                yield _finding(
                    "missed-records",
                    event,
                    f"Consumer {client(event)} started at the end of {partition(event)} and missed "
                    f"{offsets(start, end)}.",
                    f"Set {setting(event, 'earliest')}, or wait for the consumer's first fetch before producing.",
                )

    def _transactions(self) -> Iterator[Finding]:
        ends, reads = defaultdict(list), self._reads_by_partition()
        for ending in sorted(self._ends.values(), key=lambda event: event.at_ms):
            ends[ending.cluster_id, ending.transactional_id].append(ending)
        # A producer that was connected when a broker was last read may have ended its transaction afterwards.
        events: list[TransactionEvent] = [*self._ends.values(), *self._transactional.values()]
        running = {(e.cluster_id, e.transactional_id) for e in events if e.connection not in self._closed and not e.own}
        reported = set()
        for event in self._transactional.values():
            end = _end_of(event, ends[event.cluster_id, event.transactional_id])
            if end is None and not event.own and (event.cluster_id, event.transactional_id) not in running:
                yield _finding(
                    "open-transaction",
                    event,
                    f"Producer {client(event)} left transaction `{printable(event.transactional_id)}` open, which "
                    "blocks read_committed consumers until it times out.",
                    "Commit or abort the transaction on every path, including errors and shutdown.",
                )
            elif end is not None and not end.committed and isinstance(event, Write):
                for read in reads[event.topic_id, event.partition]:
                    reader = read.test, read.client_id, event.topic_id
                    if not read.read_committed and read.offset <= event.offset < read.end and reader not in reported:
                        reported.add(reader)
                        yield _finding(
                            "aborted-reads",
                            read,
                            f"Consumer {client(read)} fetched offset {event.offset} of {partition(event)} with "
                            f"read_uncommitted, and its transaction `{printable(event.transactional_id)}` aborted.",
                            f"Set {setting(read, 'read_committed')}.",
                        )

    def _members_that_never_left(self) -> Iterator[Finding]:
        members = sorted(self._members.values(), key=lambda event: event.at_ms)
        latest = {(event.cluster_id, event.group, event.member): event for event in members}
        for key, event in latest.items():
            must_leave = key in self._joined and key not in self._need_not_leave and not event.error
            if must_leave and event.connection in self._closed:
                yield _finding(
                    "no-leave-group",
                    event,
                    f"Consumer {client(event)} disconnected without leaving group `{printable(event.group)}`, so "
                    "no member reads its partitions until its session expires.",
                    "Close the consumer at shutdown.",
                )

    def _exceeded_poll_intervals(self) -> Iterator[Finding]:
        for event in self._poll_timeouts.values():
            yield _finding(
                "max-poll-exceeded",
                event,
                f"Consumer {client(event)} left group `{printable(event.group)}` because the time between two polls "
                "exceeded its limit, so the group can deliver its uncommitted records again.",
                f"Raise {setting(event, 'max.poll.interval.ms')}, or process fewer records between polls.",
            )

    def _typos(self) -> Iterator[Finding]:
        written, created = self._written_topics, self._created_topics
        intended = [*written, *(key for key in self._topics if key not in created)]
        readers = {(event.cluster_id, event.topic): event for event in reversed(self._read_topics.values())}
        for cluster, topic in created:
            reader = readers.get((cluster, topic))
            if reader is not None and (cluster, topic) not in written:
                unread = (
                    name
                    for at, name in intended
                    if at == cluster and (at, name, reader.client_id) not in self._read_topics
                )
                similar = next((name for name in unread if is_typo(topic, name)), None)
                if similar is not None:
                    yield _finding(
                        "topic-typo",
                        reader,
                        f"Consumer {client(reader)} read {topic}, which was created automatically and never written.",
                        f"Check whether it should read {similar}.",
                    )

    def _test_only_settings(self) -> Iterator[Finding]:
        for event in self._settings.values():
            name, minimum = event.name, KAFKA_MINIMUMS_MS[event.name]
            spelling = setting(event, "session.timeout.ms") if name == "session.timeout.ms" else name
            yield _finding(
                "test-only-setting",
                event,
                f"Client {client(event)} set {name}={event.value} for group `{printable(event.group)}`, which "
                "Apache Kafka rejects by default.",
                f"Set {spelling} to at least {minimum} ms.",
            )


def _end_of(event: Event, ends: Sequence[End]) -> End | None:
    """Return the request that ended the transaction of an event. `ends` is sorted by time."""
    for index in range(bisect_left(ends, event.at_ms, key=lambda end: end.at_ms), len(ends)):
        end = ends[index]
        if end.at_ms > event.at_ms or end.log != event.log or end.sequence > event.sequence:
            return end
    return None


def is_typo(name: str, other: str) -> bool:
    """Return whether two topic names differ only in case, separators and one mistyped letter.

    Names that differ in a number or a one-letter part, such as `shardA` and `shardB`, are deliberate. So is another
    letter in a short word, as in `ping` and `pong`.
    """

    def words(text: str) -> list[str]:
        return [word.lower() for word in re.findall(r"\d+|[A-Z]?[a-z]+|[A-Z]+(?![a-z])", text)]

    def labels(text: str) -> list[str]:
        return [word for word in words(text) if word.isdigit() or len(word) == 1]

    first, second = sorted((re.sub(r"[._-]", "", text.lower()) for text in (name, other)), key=len)
    if name == other or len(first) < MIN_TYPO_LENGTH or len(second) - len(first) > 1 or labels(name) != labels(other):
        return False
    at = next((index for index, letter in enumerate(first) if letter != second[index]), len(first))
    if len(first) < len(second):
        return first[at:] == second[at + 1 :]
    is_swap = first[at : at + 2] == second[at : at + 2][::-1] and first[at + 2 :] == second[at + 2 :]
    is_long = any(len(word) > MIN_TYPO_LENGTH for word in set(words(name)) ^ set(words(other)))
    return is_swap or (is_long and first[at + 1 :] == second[at + 1 :])
