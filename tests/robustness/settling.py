"""Finishes a run under load: stops the clients and records their final offsets."""

from __future__ import annotations

import faulthandler
import sys
from collections.abc import Mapping

from blumfeld.testing import Kafka
from tests.robustness.history import History
from tests.robustness.transforming import Transformers
from tests.robustness.workload import Load

SETTLE_S = 60.0


def settle(
    history: History,
    kafka: Kafka,
    topics: Mapping[str, int],
    target: str,
    brokers: list[int],
    producers: list[Load],
    transformers: list[Transformers],
    members: list[Load],
) -> None:
    """Stop the producers and wait for replicas and consumers to catch up. Record a timeout as a violation.

    `topics` has the partition count of each produced topic. `brokers` is the expected ISR of every partition.
    """
    for load in (*transformers, *producers):
        load.finish()
    places = [
        (topic, partition)
        for topic, count in {**topics, target: topics["source"]}.items()
        for partition in range(count)
    ]
    try:
        kafka.wait_until(
            lambda: all(kafka.isr(*place) == brokers for place in places), "all replicas are in sync", SETTLE_S
        )
        ends = {(topic, partition): end for topic in topics for partition, end in kafka.offsets(topic).items()}
        total = sum(ends.values())
        kafka.wait_until(
            lambda: all(len(group.seen) >= total for group in history.groups),
            f"every group has seen all {total} records ({[len(g.seen) for g in history.groups]})",
            SETTLE_S,
        )
        kafka.wait_until(
            lambda: not any(transaction.is_open for transaction in kafka.transactions()), "no transaction is open"
        )
        for transforming in history.transformers:
            committed = kafka.committed(transforming.name)
            transforming.offsets = {
                partition: offset for (topic, partition), offset in committed.items() if topic == transforming.source
            }
        transformed = sum(sum(transforming.offsets.values()) for transforming in history.transformers)
        kafka.wait_until(
            lambda: all(len(reader.seen) >= transformed for reader in history.readers),
            f"every reader has seen all {transformed} transformed records ({[len(r.seen) for r in history.readers]})",
            SETTLE_S,
        )
    except TimeoutError as error:
        history.broken.append(str(error))
        faulthandler.dump_traceback(sys.stderr, all_threads=True)
    for member in members:
        member.finish()
