"""The replica logs of one broker, which tests can restart."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

from blumfeld.cluster.metadata.delta import MetadataDelta, difference
from blumfeld.cluster.metadata.image import EMPTY_IMAGE
from blumfeld.cluster.replica.follower_state import Membership
from blumfeld.cluster.replica.partition import Partition
from blumfeld.cluster.replica.replica_manager import ReplicaManager
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.env.clock import ManualClock
from blumfeld.env.disk import Disk
from blumfeld.protocol.messages.metadata_log import PartitionRecord, TopicRecord
from blumfeld.protocol.schema import Record
from blumfeld.storage.directories.strays import StrayLog, list_strays
from tests.storage.builders import sized_batch
from tests.storage.manager_harness import ID_A, LogManagerHarness, all_offsets

BATCH_BYTES = 1000
OTHER_DIRECTORY = b"o" * 16


class Broker:
    """Broker 1. `history` is the metadata log; a start replays it as records or loads it as a snapshot."""

    def __init__(self, disk: Disk, *roots: str) -> None:
        self.manager_harness = LogManagerHarness(disk, ManualClock(), *roots)
        self.root = Path(roots[0])
        self.history: list[Record] = []
        self.reported: list[bytes] = []
        self.start()

    def start(self, *, from_snapshot: bool = False) -> None:
        self.logs = self.manager_harness.open()
        self.reported.clear()
        self.replicas = ReplicaManager(
            self.logs,
            Membership(1, EMPTY_IMAGE.cluster),
            self.manager_harness.clock,
            Config([Layer("test", self.manager_harness.properties)]),
            wake=Mock(),
            fetchers=Mock(),
            propose=Mock(),
            is_leader_intact=lambda *_: True,
            report_directory=lambda _topic_id, _index, directory: self.reported.append(directory),
        )
        delta = MetadataDelta(EMPTY_IMAGE).replay_all(self.history)
        image = delta.apply(len(self.history), 1)
        list(self.replicas.apply_steps(difference(EMPTY_IMAGE, image) if from_snapshot else delta, image))
        list(self.replicas.start_steps())
        self.replicas.remove_strays()

    def stop(self) -> None:
        self.logs.close(1)

    def commit(self, *records: Record, as_snapshot: bool = False) -> None:
        self.history += records
        before = self.replicas.image
        delta = MetadataDelta(before).replay_all(records)
        image = delta.apply(len(self.history), 1)
        list(self.replicas.apply_steps(difference(before, image) if as_snapshot else delta, image))

    def topic(self, topic_id: bytes = ID_A, replicas: tuple[int, ...] = (1, 2)) -> list[Record]:
        directories = [self.logs.directories[0].id, OTHER_DIRECTORY][: len(replicas)]
        return [
            TopicRecord(name="t", topic_id=topic_id),
            PartitionRecord(
                partition_id=0,
                topic_id=topic_id,
                replicas=list(replicas),
                isr=list(replicas),
                removing_replicas=[],
                adding_replicas=[],
                leader=1,
                leader_epoch=0,
                partition_epoch=0,
                directories=directories,
            ),
        ]

    def fill(self, replicas: tuple[int, ...] = (1, 2)) -> None:
        """Create the topic with nine committed records in three segments."""
        self.commit(*self.topic(replicas=replicas))
        log, now_ms = self.partition.log, self.manager_harness.clock.time_ms()
        for offset in range(9):
            if offset in (3, 6):
                log.roll()
            log.append_as_leader(bytes(sized_batch(BATCH_BYTES, timestamp=now_ms)), 0, now_ms=now_ms)
        log.update_high_watermark(9)

    @property
    def partition(self) -> Partition:
        partition = self.replicas.find_by_name("t", 0)
        assert partition is not None
        return partition

    @property
    def offsets(self) -> list[int] | None:
        """The offsets that the replica has, or None if it is offline."""
        return None if self.replicas.find_by_name("t", 0) is None else all_offsets(self.partition.log)

    @property
    def strays(self) -> list[StrayLog]:
        return [stray for root in self.manager_harness.roots for stray in list_strays(self.manager_harness.disk, root)]

    def segment(self, base_offset: int) -> Path:
        return self.root / "t-0" / f"{base_offset:020}.log"
