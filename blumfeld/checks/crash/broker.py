"""The broker of one run, as the crash test sees it: feeding input, and reading effects, offsets and events."""

from __future__ import annotations

import asyncio
import math
import re
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.verdict.content import Content
from blumfeld.checks.events import in_order
from blumfeld.client import exact_json, record_json
from blumfeld.client.admin import group_members
from blumfeld.client.admin.transactions import Transactions
from blumfeld.client.consumer.consumer import LATEST, Consumed, Consumer
from blumfeld.client.errors import RequestFailed
from blumfeld.client.groups import Groups
from blumfeld.client.producing import Message, Producer
from blumfeld.control.evidence.events import End, Event, Write

if TYPE_CHECKING:
    from blumfeld.checks.crash.verdict.record import Partition
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.control.client import Control
    from blumfeld.schemas.serde import Serde

MAX_OUTPUT_RECORDS: Final = 20_000
MAX_OUTPUT_BYTES: Final = 64 << 20
MAX_BATCH_BYTES: Final = 512 << 10
READ_INTERVAL_S: Final = 0.25
"""How often the output is read if it can lag behind the events, as that of a transaction does."""
_INTERNAL_TOPIC: Final = re.compile(r"__.*|_schemas|.*-(changelog|repartition)|(changelog|repartition)__.*")
"""The topics of the broker, the registry and the state stores of stream processors, which are not effects."""


class Broker:
    """A new broker for one run. Its methods block, and raise `ClientError` or `NodeConnectionError`.

    Args:
        environment: The variables for the service.
        serde: The decoder for schema-encoded records, if there is a registry.
    """

    def __init__(
        self,
        environment: Mapping[str, str],
        control: Control,
        cluster: ClusterClient,
        runner: asyncio.Runner,
        serde: Serde | None,
    ) -> None:
        self.environment = environment
        self.control = control
        self._cluster, self._await, self.serde = cluster, runner.run, serde
        self._consumer = Consumer(cluster, read_committed=True)
        self.partition_counts: dict[str, int] = {}
        """The number of partitions of each input topic."""
        self.ends: dict[Partition, int] = {}
        """The offset after the last record that was fed to a partition, or that `output` has read from it."""
        self._ignored: Collection[str] = ()
        self._filled_by_seed: list[str] = []
        self._cursor: list[int] | None = None
        self._positions: dict[str, dict[int, int]] = {}
        self._output: list[Content] = []
        self._output_bytes = 0
        self._may_lag = False
        """Whether output can become visible without a new event."""
        self._next_read_s = 0.0

    def prepare(self, partitions: Mapping[str, int], ignored: Collection[str]) -> None:
        """Create the input topics that the seed lacks, with these numbers of partitions, and start observing."""
        seeded = self._topics()
        for topic in seeded:
            self._positions[topic] = self._await(self._consumer.offsets(topic, None, LATEST))
        for topic in partitions.keys() - seeded:
            self._await(self._cluster.create_topic(topic, partitions[topic]))
        self.control.call("evidence/start")
        self.partition_counts = {topic: seeded.get(topic, count) for topic, count in partitions.items()}
        self._ignored = ignored
        self._filled_by_seed = [topic for topic, ends in self._positions.items() if any(ends.values())]
        self.assume_earlier_runs(None)

    def assume_earlier_runs(self, groups: Sequence[str] | None) -> None:
        """Let these groups, or all groups, begin at offset 0 wherever they have no committed offset."""
        topics = list(self.partition_counts)
        self.control.call("crash-test/start", topics=topics, all_topics_except=self._filled_by_seed, groups=groups)

    def seeded_end(self, partition: Partition) -> int:
        """Return the offset that the first input of a partition gets."""
        return self._positions.get(partition[0], {}).get(partition[1], 0)

    def feed(self, partition: Partition, messages: Sequence[Message]) -> int:
        """Write records to a partition, in one batch if they are small, and return the offset of the first."""
        size = sum(len(message.value or b"") + len(message.key or b"") for message in messages)
        batches = [messages] if size <= MAX_BATCH_BYTES else [[message] for message in messages]
        producer, now_ms = Producer(self._cluster), time.time_ns() // 1_000_000
        first = min(self._await(producer.append(*partition, batch, now_ms=now_ms)) for batch in batches)
        self.ends[partition] = first + len(messages)
        return first

    def new_events(self) -> list[Event]:
        """Return what the service's clients have done since the last call."""
        log = self.control.call("evidence", cursor=self._cursor)
        self._cursor = log["cursor"]
        events = list(in_order([log]))
        if any(isinstance(event, Write | End) for event in events):
            self._next_read_s = 0.0
        self._may_lag |= bool(log["dropped"]) or any(_is_unconfirmed(event) for event in events)
        return [event for event in events if not event.own]

    def committed(self, group: str) -> dict[Partition, int]:
        """Return the committed offsets of a group."""
        return self._await(Groups(self._cluster).committed(group))

    def assigned_members(self, groups: Collection[str]) -> set[str]:
        """Return the IDs of the members that have a partition of an input topic."""
        members: list[group_members.Member] = []
        for group in groups:
            with suppress(RequestFailed):
                members += self._await(group_members.group(self._cluster, group)).members
        return {
            member.id for member in members if any(topic in self.partition_counts for topic, _ in member.assignment)
        }

    def abort_transactions(self, keep: Collection[str]) -> None:
        """Abort the open transactions apart from those in `keep`, as their timeout would."""
        transactions = Transactions(self._cluster)
        for found in self._await(transactions.list_all()):
            if found.is_open and found.name not in keep:
                self._await(transactions.abort(found))
                self._await(transactions.wait_until_complete(found.name))

    def output(self, *, is_exact: bool) -> list[Content]:
        """Return the committed records that the service has written to other topics than its input."""
        if not is_exact and time.monotonic() < self._next_read_s:
            return list(self._output)
        self._next_read_s = time.monotonic() + READ_INTERVAL_S if self._may_lag else math.inf
        for topic in sorted(self._topics().keys() - self.partition_counts.keys()):
            if not _INTERNAL_TOPIC.fullmatch(topic) and topic not in self._ignored:
                self._await(self._read(topic))
        return list(self._output)

    def content_of(self, topic: str, record: Consumed | Message) -> Content:
        """Return the content of a record, decoded with its schemas if it has any."""
        return record_content(topic, record, self.serde)

    def _topics(self) -> dict[str, int]:
        topics = self._await(self._cluster.retry(self._cluster.metadata)).topics
        return {topic.name: len(topic.partitions) for topic in topics if topic.name and not topic.error_code}

    async def _read(self, topic: str) -> None:
        ends = await self._consumer.offsets(topic, None, LATEST)
        positions = self._positions[topic] = dict.fromkeys(ends, 0) | self._positions.get(topic, {})
        async for record in self._consumer.records(topic, positions, stop_at=ends):
            self._output.append(self.content_of(topic, record))
            self.ends[topic, record.partition] = record.offset + 1
            self._output_bytes += len(self._output[-1].data)
            if len(self._output) > MAX_OUTPUT_RECORDS or self._output_bytes > MAX_OUTPUT_BYTES:
                limit = f"{MAX_OUTPUT_RECORDS} records or {MAX_OUTPUT_BYTES >> 20} MiB"
                raise NotChecked(f"the service wrote more than {limit}; use fewer inputs")


def record_content(topic: str, record: Consumed | Message, serde: Serde | None) -> Content:
    """Return the content of a record, with the bytes of each part that `serde` does not decode."""
    parts = {f"headers.{name}": record_json.text(value) for name, value in record.headers}
    values = {}
    for part, data in ("key", record.key), ("value", record.value):
        parts[part] = None if data is None else data.decode(errors="replace")
        with suppress(ValueError):
            if decoded := serde and serde.decode(data, part, record.headers, as_json=True):
                parts[part] = exact_json.dumps(decoded.value, ensure_ascii=False)
                values[part] = decoded.value
    data = b"\n".join(filter(None, [record.key, record.value, *(value for _, value in record.headers)]))
    content = Content.of(topic, parts, data)
    for part, value in values.items():
        content = content.with_defaults(part, value)
    raw = {f"headers.{name}": value for name, value in record.headers} | {"key": record.key, "value": record.value}
    return replace(content, undecoded={part: data for part, data in raw.items() if data and part not in values})


def _is_unconfirmed(event: Event) -> bool:
    """Return whether an event is a write whose records may become readable only later."""
    return isinstance(event, Write) and bool(event.transactional_id or event.error or event.acks != -1)
