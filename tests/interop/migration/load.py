"""Runs a light version of the chaos workload, plus groups of every type, during a migration.

No client is killed, because an abandoned transaction would block `read_committed` consumers until it times out. One
transaction stays open throughout, in its own topic, and is committed at the end.

The history is checked as in `tests/robustness/`: no record is lost, duplicated, reordered or read before it is
committed; no partition has two owners; no committed offset decreases; and no acknowledged share record is redelivered.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Sequence
from functools import partial
from itertools import pairwise
from pathlib import Path

from confluent_kafka import Producer

from blumfeld.testing import Kafka
from tests.cluster_e2e.helpers import wait_for_markers
from tests.interop.clients.shares import set_group_config
from tests.robustness.checker import check
from tests.robustness.churn import PARTITIONS, Group, Member, foreign_programs
from tests.robustness.history import CommittedReadHistory, History
from tests.robustness.settling import settle
from tests.robustness.transforming import Transformers
from tests.robustness.workload import FAST_RECONNECT, ConfluentMember, ConfluentProducer, Load

TOPICS = {"exact": 2, "source": 2}
TARGET = "target"
ALL = {**TOPICS, TARGET: 2}
LONG_TRANSACTION = "lasting"
TIMEOUT_S = 300.0
PRODUCE_INTERVAL_S = 0.5
POLL_INTERVAL_S = 0.1
STALE_OFFSETS_S = 30.0
"""How long stale committed offsets are tolerated. A new Apache Kafka coordinator serves only offsets below its high
watermark, which lags until its followers have fetched.
"""
SINGLE_IN_FLIGHT = {"max.in.flight": 1}
"""Makes librdkafka write each record exactly once when leaders move. Together with `haste=0`, this holds even if the
old leader is slow to reject a request.
"""
SESSION = {"session.timeout.ms": 45_000}
"""librdkafka's default session timeout, long enough that a coordinator move does not revoke partitions."""


class Clients:
    """A context manager that runs the clients. Change the cluster, call `finish`, then check `violations`."""

    def __init__(
        self, servers: str, home: Path, members: Sequence[tuple[str, str]], foreign: Sequence[str] = ()
    ) -> None:
        """Create the clients. `members` holds pairs of group name and member kind, as in `robustness/churn.py`."""
        self.history = history = History()
        self._servers = servers
        self._kafka = Kafka(servers, timeout_s=TIMEOUT_S)
        for topic, partitions in ALL.items():
            self._kafka.topic(topic, partitions=partitions)
        self._producers: list[Load] = [
            ConfluentProducer(
                history, servers, "exact", "exact", TOPICS["exact"], 200, exact=True, haste=0, **SINGLE_IN_FLIGHT
            ),
            ConfluentProducer(
                history, servers, "source", "source", TOPICS["source"], 20, exact=True, haste=0, **SINGLE_IN_FLIGHT
            ),
        ]
        self._transformers = [
            Transformers(
                history, home / f"{client}.log", client, 2, servers, "source", TARGET, ALL[TARGET], abandoned=0
            )
            for client in ("confluent-kafka", "java")
        ]
        self._long_transaction_producer = Producer(
            {
                "bootstrap.servers": servers,
                "transactional.id": LONG_TRANSACTION,
                "transaction.timeout.ms": 900_000,
                **SINGLE_IN_FLIGHT,
                **FAST_RECONNECT,
            }
        )
        self._readers = [CommittedReadHistory("group"), CommittedReadHistory("reader")]
        history.groups.append(self._readers[0])
        history.readers.append(self._readers[1])
        self._members: list[Load] = [
            ConfluentMember(servers, self._readers[0], list(TOPICS), **SESSION),
            ConfluentMember(servers, self._readers[1], [TARGET], "read_committed", **SESSION),
        ]
        programs = foreign_programs(foreign, str(home))
        self._groups = {
            name: Group(name, self._kafka.topic(f"topic-{name}", partitions=PARTITIONS))
            for name in dict.fromkeys(name for name, _ in members)
        }
        if "share" in self._groups:
            set_group_config(servers, "share", share_auto_offset_reset="earliest")
        for name, kind in members:
            group = self._groups[name]
            group.members.append(Member(group, kind, programs, servers, ""))
        self._fed = dict.fromkeys((group.topic for group in self._groups.values()), 0)
        self._began = math.inf
        """The time at which all members had partitions. Group stalls are measured from then on."""
        self._ended = math.inf
        """The time at which the clients were told to stop. Transformers are killed then, in mid-transaction."""
        self._ending = threading.Event()
        self._waits: dict[str, list[tuple[float, float]]] = {}
        """For each group, the intervals during which one of its partitions made no progress."""
        self._threads = [threading.Thread(target=self._feed, daemon=True)]
        self._threads += [
            threading.Thread(target=self._watch, args=[group], daemon=True) for group in self._groups.values()
        ]

    def __enter__(self) -> Clients:
        self._long_transaction_producer.init_transactions(TIMEOUT_S)
        self._long_transaction_producer.begin_transaction()
        self._long_transaction_producer.produce(LONG_TRANSACTION, b"before")
        self._long_transaction_producer.flush()
        for load in (*self._producers, *self._transformers, *self._members):
            load.start()
        for thread in self._threads:
            thread.start()
        self._kafka.wait_until(
            lambda: all(transforming.has_committed for transforming in self._transformers),
            "all transformers have started",
        )
        self._kafka.wait_until(
            lambda: all(group.done or all(m.owned for m in group.members) for group in self._groups.values()),
            "all group members have started",
        )
        self._began = time.monotonic()
        return self

    def __exit__(self, *exc: object) -> None:
        self._ending.set()
        for group in self._groups.values():
            for member in group.members:
                member.kill()
        for transforming in self._transformers:
            transforming.finish()
        self._kafka.close()

    def _feed(self) -> None:
        """Keep producing one record per partition to each group's topic, once the previous ones are delivered."""
        settings = {
            "bootstrap.servers": self._servers,
            "enable.idempotence": True,
            **SINGLE_IN_FLIGHT,
            **FAST_RECONNECT,
        }
        producers = {group.topic: Producer(settings) for group in self._groups.values()}
        while not self._ending.wait(PRODUCE_INTERVAL_S):
            for topic, producer in producers.items():
                producer.poll(0)
                if not len(producer):
                    for number in range(self._fed[topic], self._fed[topic] + PARTITIONS):
                        producer.produce(topic, str(number).encode(), partition=number % PARTITIONS)
                    self._fed[topic] += PARTITIONS
        for producer in producers.values():
            producer.flush()

    def _watch(self, group: Group) -> None:
        """Poll a group's committed offsets or accepted records, and record the intervals between advances."""
        known: dict[object, int] = {}
        since: dict[object, float] = {}
        with Kafka(self._servers, timeout_s=TIMEOUT_S) as kafka:
            while not self._ending.wait(POLL_INTERVAL_S):
                if group.name == "share":
                    now: dict[object, int] = {group.name: len(group.done)}
                else:
                    group.check_offsets(kafka, STALE_OFFSETS_S)
                    now = dict(group.committed)
                at = time.monotonic()
                for topic_partition, offset in now.items():
                    if offset > known.get(topic_partition, 0):
                        if since.get(topic_partition, 0.0) > self._began:
                            self._waits.setdefault(group.name, []).append((since[topic_partition], at))
                        known[topic_partition], since[topic_partition] = offset, at
        ended = time.monotonic()
        self._waits.setdefault(group.name, []).extend((at, ended) for at in since.values() if at > self._began)

    def finish(self, brokers: list[int]) -> None:
        """Stop the clients and wait until these brokers have all records."""
        self._ended = time.monotonic()
        self._ending.set()
        for thread in self._threads:
            thread.join()
        self._long_transaction_producer.produce(LONG_TRANSACTION, b"after")
        self._long_transaction_producer.commit_transaction(TIMEOUT_S)
        wait_for_markers(self._kafka, LONG_TRANSACTION)
        written = [record.value for record in self._kafka.consume(LONG_TRANSACTION, read_committed=True)]
        if written != [b"before", b"after"]:
            self.history.broken.append(f"the long-running transaction wrote {written}")
        settle(self.history, self._kafka, TOPICS, TARGET, brokers, self._producers, self._transformers, self._members)
        for group in self._groups.values():
            self._kafka.wait_until(partial(self._is_settled, group), f"group {group.name} has processed all records")
            for member in group.members:
                member.leave()
            for member in group.members:
                member.wait_for_exit()

    def _is_settled(self, group: Group) -> bool:
        server = self._servers.split(",")[-1]  # a broker of the final cluster
        produced = self._fed[group.topic]
        return group.is_settled(self._kafka, produced) or group.has_no_share_lag(server, produced)

    def stall_report(self) -> str:
        """Return a report of the longest stall of each producer, transformer, consumer and group."""
        history = self.history
        times = {one.name: [ack.time for ack in one.acks] for one in history.producers}
        times |= {one.name: [t.committing for t in one.transactions if t.committed] for one in history.transformers}
        times |= {one.name: list(one.times.values()) for one in self._readers}
        waits = {
            name: list(pairwise(sorted([*(at for at in known if at < self._ended), self._ended])))
            for name, known in times.items()
        }
        waits |= {f"group {name}": known for name, known in self._waits.items()}
        since = time.time() - time.monotonic()
        lines = []
        for name, known in waits.items():
            if not known:
                continue
            pause, at = max((b - a, a) for a, b in known)
            lines.append(
                f"{name}: {len(known)} intervals, the longest {pause:.1f} s from {time.ctime(at + since)[11:19]}"
            )
        lines += [f"{one.name}: {setback}" for one in history.transformers for setback in one.setbacks]
        return "\n".join(lines)

    def violations(self, directories: list[Path]) -> list[str]:
        """Return the violated guarantees. `directories` are the log directories of the final brokers."""
        return check(self.history, directories, ALL).violations + [
            what for group in self._groups.values() for what in group.errors
        ]
