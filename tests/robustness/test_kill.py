"""Kills a broker under load $KILLS times and checks that acknowledged records and offsets survive.

Two producers have requests in flight at each kill. The acks=1 producer may duplicate records but must lose none. The
idempotent acks=all producer must not lose, duplicate or reorder any. A group commits offsets throughout.
"""

from __future__ import annotations

import os
import threading
import time
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaException, Producer

from blumfeld.testing import Cluster
from tests.helpers.waiting import wait_until

KILLS = int(os.environ.get("KILLS", "8"))
LOAD_S = 0.35
PARTITIONS = 2


class NumberedProducer(threading.Thread):
    """A thread that sends 0, 1, 2, … round-robin to the partitions and records the acknowledged numbers."""

    def __init__(self, servers: str, topic: str, settings: dict[str, Any]) -> None:
        super().__init__(daemon=True)
        self._topic = topic
        self.acknowledged: list[int] = []
        self.failed: list[str] = []
        self._stop_sending = threading.Event()
        self._producer = Producer(
            {
                "bootstrap.servers": servers,
                "linger.ms": 1,
                "log_level": 0,
                "reconnect.backoff.ms": 20,
                "reconnect.backoff.max.ms": 100,
                "retry.backoff.ms": 20,
                "message.timeout.ms": 120_000,
                **settings,
            }
        )

    def run(self) -> None:
        number = 0
        while not self._stop_sending.is_set():
            if self.in_flight > 2000:
                self._producer.poll(0.01)
                continue
            for _ in range(20):
                self._producer.produce(
                    self._topic, str(number).encode(), partition=number % PARTITIONS, on_delivery=self._delivered
                )
                number += 1
            self._producer.poll(0.002)

    def _delivered(self, error: Any, message: Any) -> None:
        if error is None:
            self.acknowledged.append(int(message.value()))
        else:
            self.failed.append(str(error))

    @property
    def in_flight(self) -> int:
        """The number of queued or in-flight records."""
        return len(self._producer)

    def finish(self) -> None:
        """Stop sending and wait for all outstanding acknowledgements."""
        self._stop_sending.set()
        self.join(60)
        assert self._producer.flush(60) == 0


class CommittingMember(threading.Thread):
    """A thread that consumes in a group and commits its offsets."""

    def __init__(self, servers: str, group: str, topic: str) -> None:
        super().__init__(daemon=True)
        self.committed: dict[int, int] = {}
        self.commits = 0
        self._ending = threading.Event()
        self._consumer = Consumer(
            {
                "bootstrap.servers": servers,
                "group.id": group,
                "log_level": 0,
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
                "reconnect.backoff.ms": 20,
                "reconnect.backoff.max.ms": 100,
                "session.timeout.ms": 6000,
                "heartbeat.interval.ms": 200,
            }
        )
        self._consumer.subscribe([topic])

    def run(self) -> None:
        while not self._ending.is_set():
            if not self._consumer.consume(500, timeout=0.1):
                continue
            try:
                for placed in self._consumer.commit(asynchronous=False):
                    if placed.error is None and placed.offset >= 0:
                        self.committed[placed.partition] = placed.offset
                        self.commits += 1
            except KafkaException:
                continue  # The broker is down; the next commit covers these offsets.
        self._consumer.close()

    def finish(self) -> None:
        """Leave the group."""
        self._ending.set()
        self.join(60)


def _read(cluster: Cluster, topic: str) -> dict[int, list[int]]:
    read: dict[int, list[int]] = {p: [] for p in range(PARTITIONS)}
    for record in cluster.kafka.consume(topic):
        assert record.value is not None
        read[record.partition].append(int(record.value))
    return read


@pytest.mark.slow
@pytest.mark.timeout(600)  # The many restarts take long on a slow machine.
def test_acknowledged_records_and_offsets_survive_sigkill_under_load(tmp_path: Path) -> None:
    with Cluster(data=tmp_path / "data") as cluster:
        servers = cluster.bootstrap_servers
        plain, exact = cluster.kafka.topic(partitions=PARTITIONS), cluster.kafka.topic(partitions=PARTITIONS)
        producers = [
            NumberedProducer(servers, plain, {"acks": 1}),
            NumberedProducer(servers, exact, {"enable.idempotence": True, "acks": "all"}),
        ]
        member = CommittingMember(servers, "committing", exact)
        for thread in (*producers, member):
            thread.start()
        for _ in range(KILLS):
            acknowledged, commits = [len(p.acknowledged) for p in producers], member.commits
            wait_until(
                lambda before=acknowledged: _all_beyond(producers, before), "producers receive new acknowledgements"
            )
            wait_until(lambda before=commits: member.commits > before, "the group commits new offsets")
            time.sleep(LOAD_S)
            wait_until(lambda: all(p.in_flight for p in producers), "requests are in flight")
            cluster.broker.kill()
            known = dict(member.committed)
            cluster.broker.restart()
            durable = {p: o for (t, p), o in cluster.kafka.committed("committing").items() if t == exact}
            assert all(durable.get(p, -1) >= offset for p, offset in known.items()), (known, durable)
        for producer in producers:
            producer.finish()
            assert not producer.failed, producer.failed[:5]
        ends = cluster.kafka.offsets(exact)
        wait_until(
            lambda: all(member.committed.get(p, 0) == end for p, end in ends.items()),
            "the group has committed the end offsets",
        )
        member.finish()

        survived = _read(cluster, plain)
        assert set(producers[0].acknowledged) <= {n for numbers in survived.values() for n in numbers}
        for partition, numbers in _read(cluster, exact).items():
            expected = sorted(n for n in producers[1].acknowledged if n % PARTITIONS == partition)
            assert numbers == expected, "records were lost, duplicated or reordered"


def _all_beyond(producers: list[NumberedProducer], counts: list[int]) -> bool:
    return all(len(p.acknowledged) > count for p, count in zip(producers, counts, strict=True))
