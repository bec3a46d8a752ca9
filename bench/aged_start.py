"""Measures the CPU time of a start after a month of metadata records or of short-lived idempotent producers.

The histories are written directly into a node's directory. Run it on Linux with `python -m bench.aged_start`. Add the
path of another installation's Python to measure that release on the same histories.
"""

from __future__ import annotations

import os
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from blumfeld.cluster.raft.core.events import AdvanceLogStart
from blumfeld.cluster.raft.core.options import RaftOptions
from blumfeld.cluster.raft.core.voters import NO_VOTERS
from blumfeld.cluster.raft.io.batches import committed_batches
from blumfeld.cluster.raft.io.checkpoint import SnapshotContents
from blumfeld.cluster.raft.io.storage import RaftStorage
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.config.kafka_config import Layer, load
from blumfeld.env.clock import ManualClock
from blumfeld.env.environment import Env
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.node.plan import Plan
from blumfeld.protocol.messages import metadata_log
from blumfeld.protocol.records import Record, build_batch
from blumfeld.storage.log_manager import LogManager
from blumfeld.testing import Kafka

HOURS = 28 * 24
"""Four weeks, after which a segment that rolls weekly is at its largest."""
HOUR_MS = 3_600_000
NO_OPS_PER_HOUR = 7_200
TOPICS_PER_HOUR = 20
PRODUCERS_PER_HOUR = 360
RUNS = 3


class Up(BrokerProcess):
    python = sys.executable

    def command(self) -> list[str]:
        return [self.python, "-E", *super().command()[1:]]  # PYTHONPATH would select this checkout


def month_ago() -> Env:
    return replace(Env.real(), clock=ManualClock(time_ms=int(time.time() * 1000) - HOURS * HOUR_MS))


def append_metadata(storage: RaftStorage, batches: list[bytes], records_each: int) -> None:
    end = storage.log.log_end_offset
    parts = ((end + index * records_each).to_bytes(8) + batch[8:] for index, batch in enumerate(batches))
    assert not storage.log.append_as_follower(b"".join(parts)).error


def idle_quorum(data: Path) -> None:
    """Write the no-op records of a quorum with several voters, with hourly snapshots and the default retention."""
    env = month_ago()
    storage = RaftStorage(env, str(data / "1" / "__cluster_metadata-0"), RaftOptions())
    outline, _ = storage.open(NO_VOTERS)
    log, epoch, snapshots = storage.log, outline.end.epoch, list(outline.snapshots)
    state = [value for batch in committed_batches(log.read(0, 1 << 20).records) for value in batch.records]
    no_op = metadata_log.encode_metadata_record(metadata_log.NoOpRecord(), 0)
    for hour in range(HOURS):
        now_ms = env.clock.time_ms()
        append_metadata(
            storage, [build_batch([Record(0, now_ms, None, no_op)], leader_epoch=epoch)] * NO_OPS_PER_HOUR, 1
        )
        env.clock.advance(HOUR_MS / 1000)
        if hour < HOURS - 1:
            snapshots.append(OffsetAndEpoch(log.log_end_offset, epoch))
            storage.write_snapshot(snapshots[-1], SnapshotContents(outline.voters, 1, now_ms, state))
            storage.roll_large_segment()
            outline.snapshots = snapshots
            if (start := storage.retention_start(outline, now_ms)) is not None:
                first = snapshots.index(start)
                storage.advance_start(AdvanceLogStart(start.offset, tuple(snapshots[:first])))
                del snapshots[:first]
                storage.empty_trash()
    storage.close()


def deleted_topics(data: Path) -> None:
    """Write topics that were created and deleted by a node that never ran for the snapshot interval of an hour."""
    env = month_ago()
    storage = RaftStorage(env, str(data / "1" / "__cluster_metadata-0"), RaftOptions())
    epoch, batches = storage.open(NO_VOTERS)[0].end.epoch, []
    for number in range(HOURS * TOPICS_PER_HOUR):
        topic_id = env.entropy.uuid()
        state = {"replicas": [1], "isr": [1], "removing_replicas": [], "adding_replicas": [], "leader": 1}
        records = [
            metadata_log.TopicRecord(name=f"test-{number}", topic_id=topic_id),
            *(metadata_log.PartitionRecord(partition_id=index, topic_id=topic_id, **state) for index in range(3)),
            metadata_log.RemoveTopicRecord(topic_id=topic_id),
        ]
        values = [metadata_log.encode_metadata_record(record, 0) for record in records]
        stored = [Record(index, env.clock.time_ms(), None, value) for index, value in enumerate(values)]
        batches.append(build_batch(stored, leader_epoch=epoch))
    append_metadata(storage, batches, 5)
    storage.close()


def producers(data: Path, *, is_maintained: bool = True) -> None:
    """Write one record from each of many idempotent producers. Maintenance expires producers and segments."""
    env, plan = month_ago(), Plan.find(str(data))
    assert plan is not None
    logs = LogManager(
        load().with_layer(Layer("bench", {"log.dirs": str(data / "1")})), env.disk, env.clock, env.entropy
    )
    logs.open(plan.cluster_id, 1)
    log = logs.get("events", 0)
    assert log is not None
    assert log.topic_id is not None
    logs.create("events", 0, log.topic_id)
    for _ in range(HOURS):
        now_ms = env.clock.time_ms()
        for _ in range(PRODUCERS_PER_HOUR):
            record = Record(0, now_ms, None, bytes(100))
            batch = build_batch([record], producer_id=10_000 + log.log_end_offset, producer_epoch=0, base_sequence=0)
            assert not log.append_as_leader(batch, log.epochs.latest, now_ms=now_ms).error
        log.update_high_watermark(log.log_end_offset)
        env.clock.advance(HOUR_MS / 1000)
        if is_maintained:
            logs.maintenance.poll(env.clock.time_ms())
    logs.close(logs.clean_shutdown_broker_epoch)


HISTORIES: dict[str, Callable[[Path], None]] = {
    "empty": lambda data: None,
    "idle quorum": idle_quorum,
    "deleted topics": deleted_topics,
    "producers": producers,
    "producers, short uptimes": lambda data: producers(data, is_maintained=False),
}


def start_cpu_s(up: Up, *, kill: bool = False) -> float:
    """Start and stop the node, and return the CPU time that it had used when it was ready."""
    up.start()
    try:
        servers = up.wait_ready(300).bootstrap_servers
        ticks = Path(f"/proc/{up.pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
        with Kafka(servers) as kafka:
            kafka.produce("events", b"next")
        time.sleep(1)  # the background work that follows a start
    finally:
        up.kill() if kill else up.stop()
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


def main() -> None:
    Up.python = sys.argv[1] if len(sys.argv) > 1 else sys.executable
    print(f"{'CPU seconds':26}first start  later starts  after kill -9")
    for name, write in HISTORIES.items():
        with tempfile.TemporaryDirectory() as home:
            data = Path(home, "data")
            up = Up(["up", "--port", "0", "--data", str(data)], ready_file=f"{home}/ready", log_file=f"{home}/log")
            up.start()
            try:
                with Kafka(up.wait_ready(60).bootstrap_servers) as kafka:
                    kafka.produce(kafka.topic("events"), b"first", timestamp=month_ago().clock.time_ms())
            finally:
                up.stop()
            write(data)
            first, later = start_cpu_s(up), min(start_cpu_s(up) for _ in range(RUNS))
            start_cpu_s(up, kill=True)
            killed = min(start_cpu_s(up, kill=True) for _ in range(RUNS))
            print(f"{name:26}{first:11.2f}{later:14.2f}{killed:15.2f}", flush=True)


if __name__ == "__main__":
    main()
