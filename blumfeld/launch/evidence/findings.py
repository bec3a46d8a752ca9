"""Find client behaviour that passes in a test and causes harm in production. This module does no I/O.

`Audit.add` keeps the facts that the rules need, and `Audit.findings` applies the rules. The rules compare times instead
of relying on the order of the calls, because the brokers are read one after another.

Invariants:
- Each table of facts holds at most `MAX_FACTS` entries. A discarded fact leads to the finding `incomplete-evidence`.
- Blumfeld's own clients are never reported. Their writes still count as records that an application missed or fetched.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections import OrderedDict, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import combinations
from typing import Any, Final

from blumfeld.launch.evidence.events import Event, client, in_order, offsets, partition, printable, setting

Finding = dict[str, Any]

INCOMPLETE: Final = "incomplete-evidence"
NAMES: Final = (
    *("mixed-partitioners", "short-lived-producers", "no-idempotence", "weak-acks", "missed-records", "aborted-reads"),
    *("open-transaction", "no-leave-group", "topic-typo", "test-only-setting", INCOMPLETE),
)
MAX_FACTS: Final = 20_000
MAX_WRITERS_PER_KEY: Final = 8
SHORT_LIVED_CONNECTIONS: Final = 10
FEW_RECORDS: Final = 5
SHORT_LIVED_WINDOW_MS: Final = 10_000
"""The time within which the connections must open if no test is known, since each might belong to another test."""
MIN_TYPO_LENGTH: Final = 4
KAFKA_MINIMUMS_MS: Final = {
    "session.timeout.ms": 6_000,
    **{f"{kind}.session.timeout.ms": 45_000 for kind in ("consumer", "share", "streams")},
    **{f"{kind}.heartbeat.interval.ms": 5_000 for kind in ("consumer", "share", "streams")},
}
"""The lowest values that Apache Kafka accepts by default, for the settings whose minimum the test profile lowers."""


def incomplete(evidence: str, fix: str = "Audit a smaller run, and let its brokers and workers finish.") -> Finding:
    """Return the finding that part of a run could not be audited."""
    evidence += " Other findings may be missing or wrong."
    return {"name": INCOMPLETE, "client_id": None, "test": None, "evidence": evidence, "fix": fix}


def _finding(name: str, event: Event, evidence: str, fix: str) -> Finding:
    return {"name": name, "client_id": event["client_id"], "test": event["test"], "evidence": evidence, "fix": fix}


def _place(event: Event) -> tuple[str, str, int]:
    return event["cluster_id"], event["topic"], event["partition"]


class Audit:
    """The facts about the clients of any number of clusters."""

    def __init__(self) -> None:
        self._tables: dict[str, OrderedDict[Any, Any]] = defaultdict(OrderedDict)
        self._dropped = 0

    def add(self, logs: Sequence[Mapping[str, Any]], test: str | None = None) -> None:
        """Add the responses of the brokers' `evidence` endpoints. `test` is the test that ran since the last call."""
        for log in logs:
            self._dropped += log["dropped"]
            for topic in log["topics"]:
                self._keep("topics", (log["cluster_id"], topic), None)
        for event in in_order(logs):
            if not event["own"] or event["kind"] in ("write", "end", "leave"):
                self._add({**event, "test": test})

    def findings(self) -> list[Finding]:
        """Return the findings, on the assumption that the clients have finished."""
        found = [
            *self._mixed_partitioners(),
            *self._short_lived_producers(),
            *self._unsafe_writes(),
            *self._missed_records(),
            *self._transactions(),
            *self._members(),
            *self._typos(),
            *self._settings(),
        ]
        if self._dropped:
            found.append(incomplete(f"{self._dropped} observation(s) exceeded a limit and were dropped."))
        return list({tuple(finding.values()): finding for finding in found}.values())

    # --- Facts ---

    def _keep(self, name: str, key: Hashable, value: Any) -> Any:
        """Store a fact unless the table has one for this key, and return the stored fact."""
        table = self._tables[name]
        if key not in table and len(table) >= MAX_FACTS:
            table.popitem(last=False)
            self._dropped += 1
        return table.setdefault(key, value)

    def _replace(self, name: str, key: Hashable, value: Any) -> None:
        self._tables[name].pop(key, None)
        self._keep(name, key, value)

    def _add(self, event: dict[str, Any]) -> None:
        connection, cluster = event["connection"], event["cluster_id"]
        match event["kind"]:
            case "member" if event["error"] in ("UNKNOWN_MEMBER_ID", "FENCED_INSTANCE_ID"):
                self._tables["members"].pop((connection, event["group"]), None)
            case _ if event["error"]:
                pass
            case "write":
                self._add_write(event)
            case "begin":
                self._keep("transactional", (connection, event["sequence"]), event)
            case "end":
                self._keep("ends", (connection, event["sequence"]), event)
            case "latest":
                self._replace("latest", (connection, *_place(event)), event)
            case "committed":
                self._keep("committed", (*_place(event), event["client_id"], event["offset"]), None)
            case "position":
                self._keep("read topics", (cluster, event["topic"]), event)
                key = connection, *_place(event)
                latest = self._tables["latest"].get(key)
                if self._keep("positions", key, event) is event and latest and latest["offset"] == event["offset"]:
                    self._keep("started at latest", key, event)
            case "read" if not event["read_committed"]:
                reader = connection, event["topic_id"], event["partition"]
                earlier = self._tables["reads"].pop((*reader, event["offset"]), event)
                self._keep("reads", (*reader, event["end"]), {**earlier, "end": event["end"]})
            case "member":
                self._replace("members", (connection, event["group"]), event)
            case "leave":
                self._tables["members"].pop((connection, event["group"]), None)
                self._keep("left", (cluster, event["group"], event["member"]), None)
            case "closed":
                self._keep("closed", connection, None)
            case "created":
                self._keep("created", (cluster, event["topic"]), event)
            case "setting" if event["value"] < KAFKA_MINIMUMS_MS.get(event["name"], event["value"]):
                self._keep("settings", (event["test"], event["client_id"], event["name"], event["value"]), event)

    def _add_write(self, event: dict[str, Any]) -> None:
        keys = event.pop("keys")
        del event["digests"]
        self._keep("written topics", (event["cluster_id"], event["topic"]), None)
        self._keep("first writes", (*_place(event), event["test"]), event)
        if event["transactional_id"]:
            self._keep("transactional", (event["connection"], event["sequence"], *_place(event)), event)
        if event["own"]:
            return
        self._keep("producers", (event["test"], event["connection"]), [event, 0])[1] += event["count"]
        if not event["idempotent"]:
            self._keep("unsafe", (event["test"], event["client_id"], event["software"], event["acks"]), event)
        for key in keys if event["partition_count"] > 1 else ():
            writers = self._keep("keys", (event["topic_id"], event["partition_count"], key), {})
            identity = event["client_id"], event["software"], event["partition"]
            if identity not in writers and len(writers) < MAX_WRITERS_PER_KEY:
                writers[identity] = event

    # --- Rules ---

    def _mixed_partitioners(self) -> Iterator[Finding]:
        reported = set()
        for (topic_id, _, key), writers in self._tables["keys"].items():
            # A producer that spreads one key by itself does not partition by key.
            connections = [write["connection"] for write in writers.values()]
            by_key = [write for write in writers.values() if connections.count(write["connection"]) == 1]
            for first, second in combinations(by_key, 2):
                # With equal client IDs, only two connections to the same broker are evidence of two producers.
                is_same_name = all(first[name] == second[name] for name in ("client_id", "software"))
                is_other_client = not is_same_name or first["log"] == second["log"]
                pair = topic_id, frozenset((first["client_id"], second["client_id"]))
                if is_other_client and first["partition"] != second["partition"] and pair not in reported:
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
        for event, count in self._tables["producers"].values():
            if count <= FEW_RECORDS and event["connection"] in self._tables["closed"]:
                # Java and aiokafka number their default client IDs.
                name = re.sub(r"\d+", "", event["client_id"])
                groups[event["test"], event["log"], name, event["topic"]].append((event, count))
        for found in groups.values():
            first, times = found[0][0], [event["at_ms"] for event, _ in found]
            spans = [last - start for start, last in zip(times, times[SHORT_LIVED_CONNECTIONS - 1 :], strict=False)]
            if spans and (first["test"] or min(spans) <= SHORT_LIVED_WINDOW_MS):
                yield _finding(
                    "short-lived-producers",
                    first,
                    f"Producer {client(first)} opened {len(found)} connections to write "
                    f"{sum(count for _, count in found)} records to {first['topic']}.",
                    "Create one producer and reuse it.",
                )

    def _unsafe_writes(self) -> Iterator[Finding]:
        for event in self._tables["unsafe"].values():
            start = f"Producer {client(event)} wrote to {printable(event['topic'])}"
            evidence = f"{start} without idempotence, so a retry can duplicate or reorder records."
            yield _finding("no-idempotence", event, evidence, f"Set {setting(event, 'idempotence')}.")
            if event["acks"] >= 0:
                evidence = f"{start} with acks={event['acks']}, so a leader failure can lose records."
                yield _finding("weak-acks", event, evidence, f"Set {setting(event, 'acks')}.")

    def _missed_records(self) -> Iterator[Finding]:
        for event in self._tables["started at latest"].values():
            write = self._tables["first writes"].get((*_place(event), event["test"]))
            is_resumed = (*_place(event), event["client_id"], event["offset"]) in self._tables["committed"]
            if (
                write
                and not is_resumed
                and write["at_ms"] <= event["at_ms"]
                and max(write["offset"], 0) < event["offset"]
            ):
                yield _finding(
                    "missed-records",
                    event,
                    f"Consumer {client(event)} started at the end of {partition(event)} and missed "
                    f"{offsets(max(write['offset'], 0), event['offset'])}.",
                    f"Set {setting(event, 'earliest')}, or wait for the consumer's first fetch before producing.",
                )

    def _transactions(self) -> Iterator[Finding]:
        ends, reads = defaultdict(list), defaultdict(list)
        for event in sorted(self._tables["ends"].values(), key=lambda event: event["at_ms"]):
            ends[event["cluster_id"], event["transactional_id"]].append(event)
        for event in self._tables["reads"].values():
            reads[event["topic_id"], event["partition"]].append(event)
        reported = set()
        for event in self._tables["transactional"].values():
            end = _end_of(event, ends[event["cluster_id"], event["transactional_id"]])
            if end is None and not event["own"]:
                yield _finding(
                    "open-transaction",
                    event,
                    f"Producer {client(event)} left transaction `{printable(event['transactional_id'])}` open, which "
                    "blocks read_committed consumers until it times out.",
                    "Commit or abort the transaction on every path, including errors and shutdown.",
                )
            elif end is not None and not end["committed"] and event["kind"] == "write":
                for read in reads[event["topic_id"], event["partition"]]:
                    reader = read["test"], read["client_id"], event["topic_id"]
                    if read["offset"] <= event["offset"] < read["end"] and reader not in reported:
                        reported.add(reader)
                        yield _finding(
                            "aborted-reads",
                            read,
                            f"Consumer {client(read)} fetched offset {event['offset']} of {partition(event)} with "
                            f"read_uncommitted, and its transaction `{printable(event['transactional_id'])}` aborted.",
                            f"Set {setting(read, 'read_committed')}.",
                        )

    def _members(self) -> Iterator[Finding]:
        members = sorted(self._tables["members"].values(), key=lambda event: event["at_ms"])
        latest = {(event["cluster_id"], event["group"], event["member"]): event for event in members}
        for key, event in latest.items():
            if (
                event["connection"] in self._tables["closed"]
                and not event["static"]
                and key not in self._tables["left"]
            ):
                yield _finding(
                    "no-leave-group",
                    event,
                    f"Consumer {client(event)} disconnected without leaving group `{printable(event['group'])}`, so "
                    "no member reads its partitions until its session expires.",
                    "Close the consumer at shutdown.",
                )

    def _typos(self) -> Iterator[Finding]:
        written, created = self._tables["written topics"], self._tables["created"]
        intended = [*written, *(key for key in self._tables["topics"] if key not in created)]
        for cluster, topic in created:
            reader = self._tables["read topics"].get((cluster, topic))
            if reader is not None and (cluster, topic) not in written:
                similar = next((name for at, name in intended if at == cluster and is_typo(topic, name)), None)
                if similar is not None:
                    yield _finding(
                        "topic-typo",
                        reader,
                        f"Consumer {client(reader)} read {topic}, which was created automatically and never written.",
                        f"Check whether it should read {similar}.",
                    )

    def _settings(self) -> Iterator[Finding]:
        for event in self._tables["settings"].values():
            name, minimum = event["name"], KAFKA_MINIMUMS_MS[event["name"]]
            yield _finding(
                "test-only-setting",
                event,
                f"Client {client(event)} set {name}={event['value']} for group `{printable(event['group'])}`, which "
                "Apache Kafka rejects by default.",
                f"Set {setting(event, name) if name == 'session.timeout.ms' else name} to at least {minimum} ms.",
            )


def _end_of(event: Event, ends: Sequence[Event]) -> Event | None:
    """Return the request that ended the transaction of an event. `ends` is sorted by time."""
    for index in range(bisect_left(ends, event["at_ms"], key=lambda end: end["at_ms"]), len(ends)):
        end = ends[index]
        if end["at_ms"] > event["at_ms"] or end["log"] != event["log"] or end["sequence"] > event["sequence"]:
            return end
    return None


def is_typo(name: str, other: str) -> bool:
    """Return whether two topic names differ only in case, separators and one mistyped letter.

    Names that differ in a number or a one-letter part, such as `shard-a` and `shard-b`, are deliberate.
    """

    def labels(text: str) -> Iterable[str]:
        return re.findall(r"\d+|(?<![a-z\d])[a-z](?![a-z\d])", text.lower())

    first, second = sorted((re.sub(r"[._-]", "", text.lower()) for text in (name, other)), key=len)
    if name == other or len(first) < MIN_TYPO_LENGTH or len(second) - len(first) > 1 or labels(name) != labels(other):
        return False
    at = next((index for index, letter in enumerate(first) if letter != second[index]), len(first))
    if len(first) < len(second):
        return first[at:] == second[at + 1 :]
    is_swap = first[at : at + 2] == second[at : at + 2][::-1] and first[at + 2 :] == second[at + 2 :]
    return is_swap or first[at + 1 :] == second[at + 1 :]
