"""Runs a group member that reports its assignment and can be killed at any time.

`python -m tests.robustness.churn_member KIND SERVERS GROUP TOPIC NAME` prints a line of JSON for each change, and
leaves the group when standard input closes. A member with a NAME is static. The lines are:

    ["owns", GENERATION, GAINED, ALL]    the partitions gained in that generation, and all owned partitions
    ["took", [[VALUE, DELIVERIES], …]], ["confirmed", [[VALUE, DELIVERIES], …]]    share groups only

With the consumer protocol, a member may be in the next epoch by the time it applies an assignment. It therefore reports
GENERATION as -1 and GAINED as empty.
"""

from __future__ import annotations

import asyncio
import json
import select
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

GENERATION = slice(7, 11)
"""The position of the generation in librdkafka's serialized group metadata, after `CGMDv2:`."""
SESSION_MS = 6_000
LIBRDKAFKA: dict[str, dict[str, Any]] = {
    "eager": {"partition.assignment.strategy": "range", "session.timeout.ms": SESSION_MS},
    "cooperative": {"partition.assignment.strategy": "cooperative-sticky", "session.timeout.ms": SESSION_MS},
    "consumer": {"group.protocol": "consumer"},
}


def emit(*words: object) -> None:
    print(json.dumps(words), flush=True)


def is_stdin_closed() -> bool:
    """Return whether standard input has closed."""
    return bool(select.select([sys.stdin], [], [], 0)[0])


def confluent(kind: str, servers: str, group: str, topic: str, name: str) -> None:
    """Consume and commit with librdkafka."""
    from confluent_kafka import Consumer, KafkaError, KafkaException

    settings = {"bootstrap.servers": servers, "group.id": group, "enable.auto.commit": False, "log_level": 2}
    if name:
        settings["group.instance.id"] = name
    own = LIBRDKAFKA[kind]
    if "session.timeout.ms" in own:
        settings["heartbeat.interval.ms"] = 200
    consumer, owned = Consumer({**settings, **own, "auto.offset.reset": "earliest"}), set[int]()

    def on_assign(_: Any, partitions: list[Any]) -> None:
        gained = {topic_partition.partition for topic_partition in partitions}
        owned.update(gained)
        if kind == "consumer":
            emit("owns", -1, [], sorted(owned))
        else:
            generation = int.from_bytes(consumer.consumer_group_metadata()[GENERATION], sys.byteorder)
            emit("owns", generation, sorted(gained), sorted(owned))

    def on_revoke(_: Any, partitions: list[Any]) -> None:
        owned.difference_update(topic_partition.partition for topic_partition in partitions)
        emit("owns", -1, [], sorted(owned))

    def restart_assignment() -> None:
        """Assign the same partitions again, because librdkafka does not retry an OffsetFetch after NOT_COORDINATOR."""
        partitions = consumer.assignment()
        if kind == "eager":
            consumer.assign(partitions)
        else:
            consumer.incremental_unassign(partitions)
            consumer.incremental_assign(partitions)

    consumer.subscribe([topic], on_assign=on_assign, on_revoke=on_revoke, on_lost=on_revoke)
    has_read = False
    while not is_stdin_closed():
        errors = [message.error() for message in consumer.consume(50, 0.05)]
        has_read |= any(error is None for error in errors)
        if any(error is not None and error.code() == KafkaError.NOT_COORDINATOR for error in errors):
            restart_assignment()
        if has_read:
            with suppress(KafkaException):  # The generation has ended or the coordinator is unavailable.
                consumer.commit(asynchronous=False)
                has_read = False
    consumer.close()


def aio(_: str, servers: str, group: str, topic: str, name: str) -> None:
    """Consume and commit with aiokafka."""
    from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener
    from aiokafka.coordinator.assignors.range import RangePartitionAssignor
    from aiokafka.errors import KafkaError

    owned = set[int]()

    async def consume() -> None:
        consumer = AIOKafkaConsumer(
            bootstrap_servers=servers,
            group_id=group,
            group_instance_id=name or None,
            enable_auto_commit=False,
            auto_offset_reset="earliest",
            partition_assignment_strategy=[RangePartitionAssignor],
            session_timeout_ms=SESSION_MS,
            heartbeat_interval_ms=200,
        )

        class Listener(ConsumerRebalanceListener):
            def on_partitions_assigned(self, assigned: Any) -> None:
                owned.update(topic_partition.partition for topic_partition in assigned)
                emit("owns", consumer._coordinator.generation, sorted(owned), sorted(owned))

            def on_partitions_revoked(self, revoked: Any) -> None:
                owned.clear()
                emit("owns", -1, [], [])

        consumer.subscribe([topic], listener=Listener())
        await consumer.start()
        has_read = False
        while not is_stdin_closed():
            has_read |= bool(await consumer.getmany(timeout_ms=50))
            if has_read:
                with suppress(KafkaError):
                    await consumer.commit()
                    has_read = False
        await consumer.stop()

    asyncio.run(consume())


def share(_: str, servers: str, group: str, topic: str, __: str) -> None:
    """Consume with librdkafka's share consumer. Release some records on first delivery and accept the rest."""
    from tests.interop.clients.shares import ConfluentMember

    member = ConfluentMember(servers, group, [topic], {"share_acknowledgement_mode": "explicit"})
    while not is_stdin_closed():
        taken = member.poll(100)
        if not taken:
            continue
        emit("took", [[record.value, record.deliveries] for record in taken])
        back = {record.value for record in taken if record.deliveries == 1 and int(record.value) % 7 == 0}
        accepted = [record for record in taken if record.value not in back]
        member.acknowledge("RELEASE", *back)
        member.acknowledge("ACCEPT", *(record.value for record in accepted))
        errors = member.commit()
        sure = [record for record in accepted if not any(place.endswith(f"-{record.partition}") for place in errors)]
        emit("confirmed", [[record.value, record.deliveries] for record in sure])
    member.close()


KINDS: dict[str, Callable[[str, str, str, str, str], None]] = {
    **dict.fromkeys(LIBRDKAFKA, confluent),
    "aiokafka": aio,
    "share": share,
}

if __name__ == "__main__":
    KINDS[sys.argv[1]](*sys.argv[1:])
