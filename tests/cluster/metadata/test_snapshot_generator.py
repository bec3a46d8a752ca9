"""Timing and content of metadata snapshots."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable

import pytest

from blumfeld.cluster.metadata.delta import MetadataDelta
from blumfeld.cluster.metadata.loader import MetadataLoader
from blumfeld.cluster.metadata.snapshot_generator import SnapshotGenerator
from blumfeld.cluster.raft.listener import CommittedBatch, LeaderAndEpoch, OffsetAndEpoch
from blumfeld.protocol.messages.metadata_log import (
    BeginTransactionRecord,
    EndTransactionRecord,
    TopicRecord,
    decode_metadata_record,
    encode_metadata_record,
)
from blumfeld.protocol.schema import Record
from tests.cluster.controller.harness import uuid


class Writer:
    """A fake Raft replica that records the snapshots written to it."""

    def __init__(self) -> None:
        self.snapshot_due = False
        self.written: list[tuple[OffsetAndEpoch, int, list[bytes]]] = []
        self.may_finish = asyncio.Event()
        self.may_finish.set()
        self.error: OSError | None = None

    async def write_snapshot(
        self, snapshot_id: OffsetAndEpoch, last_contained_log_timestamp: int, records: Iterable[bytes]
    ) -> bool:
        await self.may_finish.wait()
        if self.error is not None:
            raise self.error
        self.written.append((snapshot_id, last_contained_log_timestamp, list(records)))
        return True


class Harness:
    def __init__(self) -> None:
        self.writer = Writer()
        self.loader = MetadataLoader(lambda what: None)
        self.snapshots = SnapshotGenerator(self.writer, self.loader)
        self.offset = 0

    def commit(self, *records: Record, at_ms: int = 5) -> None:
        values = [encode_metadata_record(record, 0) for record in records]
        last = self.offset + len(values) - 1
        batch = CommittedBatch(self.offset, last, 3, at_ms, values, 100)
        self.offset = last + 1
        for listener in (self.loader, self.snapshots):
            listener.on_commit([batch])

    def topic(self, number: int, at_ms: int = 5) -> None:
        self.commit(TopicRecord(name=f"topic-{number}", topic_id=uuid(number)), at_ms=at_ms)


async def test_a_snapshot_is_the_image_at_the_end_of_a_batch() -> None:
    harness = Harness()
    harness.topic(1)
    harness.writer.snapshot_due = True
    harness.topic(2, at_ms=77)
    await harness.snapshots.stop()
    [(snapshot_id, timestamp, records)] = harness.writer.written
    assert (snapshot_id, timestamp) == (OffsetAndEpoch(2, 3), 77)
    delta = MetadataDelta().replay_all(map(decode_metadata_record, records))
    assert delta.apply(1, 3) == harness.loader.image


async def test_snapshots_are_written_one_at_a_time_and_only_when_due() -> None:
    harness = Harness()
    harness.topic(1)
    harness.writer.snapshot_due = True
    harness.writer.may_finish.clear()
    harness.topic(2)
    harness.topic(3)
    harness.writer.may_finish.set()
    await harness.snapshots.stop()
    assert [snapshot_id.offset for snapshot_id, _, _ in harness.writer.written] == [2]
    harness.topic(4)
    await harness.snapshots.stop()
    assert [snapshot_id.offset for snapshot_id, _, _ in harness.writer.written] == [2, 4]


async def test_no_snapshot_is_written_inside_a_metadata_transaction() -> None:
    harness = Harness()
    harness.topic(1)
    harness.writer.snapshot_due = True
    harness.commit(BeginTransactionRecord())
    harness.topic(2)
    await harness.snapshots.stop()
    assert harness.writer.written == []
    harness.commit(EndTransactionRecord())
    await harness.snapshots.stop()
    assert [snapshot_id.offset for snapshot_id, _, _ in harness.writer.written] == [4]


async def test_disk_error_fails_only_that_snapshot(caplog: pytest.LogCaptureFixture) -> None:
    harness = Harness()
    harness.writer.snapshot_due = True
    harness.writer.error = OSError(28, "no space")
    with caplog.at_level(logging.ERROR):
        harness.topic(1)
        await harness.snapshots.stop()
    harness.writer.error = None
    harness.topic(2)
    harness.snapshots.on_leader_change(LeaderAndEpoch(1, 4))
    await harness.snapshots.stop()
    assert len(harness.writer.written) == 1
