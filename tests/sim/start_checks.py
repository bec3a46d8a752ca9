"""Checks that no batch with a valid CRC vanishes from a disk during a start.

The exceptions are files that were marked for deletion or unfinished before the start, and stray logs that already had
an expiry time. The checks read the disk's tree directly, so they change neither its call count nor its faults.
"""

from __future__ import annotations

import logging
import re
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from random import Random

from blumfeld.cluster.raft.core.options import RaftOptions
from blumfeld.cluster.raft.core.voters import NO_VOTERS
from blumfeld.cluster.raft.io.damaged_log import discard_damaged_log
from blumfeld.cluster.raft.io.recovery import InconsistentLogError
from blumfeld.cluster.raft.io.storage import RaftStorage
from blumfeld.cluster.raft.quorum_state import CorruptQuorumStateError
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.env.clock import ManualClock
from blumfeld.env.entropy import SeededEntropy
from blumfeld.env.environment import Env
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.env.tree import Directory
from blumfeld.protocol.batch import ATTRIBUTES_AT, HEADER_SIZE, MAGIC_AT, PREFIX_SIZE, CorruptBatch
from blumfeld.protocol.checksum import crc32c
from blumfeld.storage.directories.checkpoint import decode_properties
from blumfeld.storage.directories.strays import read_topic_id
from blumfeld.storage.errors import CorruptLog, StorageError
from blumfeld.storage.log_manager import LogManager
from tests.storage.manager_harness import InlineExecutor

METADATA = "/__cluster_metadata-0/"
_HAS_BATCHES = re.compile(r"/[0-9-]{20,}\.(log|checkpoint)[^/]*$")
_MARKED = r"\.deleted$|-delete/"
_EXEMPT = re.compile(rf"{_MARKED}|\.(cleaned|swap|part)$|/\.unfinished/|-expires-")


class BatchVanished(AssertionError):
    """A start has removed a valid batch without keeping a copy."""


def files_of(disk, directory=None, path=""):
    """Return the contents of all files on a `FaultyDisk` by path."""
    found = {}
    for name, node in sorted((directory or disk._root).entries.items()):
        if isinstance(node, Directory):
            found.update(files_of(disk, node, f"{path}/{name}"))
        else:
            found[f"{path}/{name}"] = bytes(node.content).ljust(node.size, b"\0")
    return found


@lru_cache(maxsize=512)
def _batches_in(data):
    """Return the batches with a valid CRC at any position of a file."""
    found, at = [], 0
    while 0 <= (at := data.find(2, at + MAGIC_AT) - MAGIC_AT) <= len(data) - HEADER_SIZE:
        end = at + PREFIX_SIZE + int.from_bytes(data[at + 8 : at + PREFIX_SIZE], "big")
        crc = int.from_bytes(data[at + MAGIC_AT + 1 : at + ATTRIBUTES_AT], "big")
        if at + HEADER_SIZE <= end <= len(data) and crc32c(data[at + ATTRIBUTES_AT : end]) == crc:
            found.append(data[at:end])
            at = end
        else:
            at += 1
    return found


def batches_to_keep(disk):
    """Return the batches that a start must keep, each with the path of its file."""
    files = files_of(disk)
    is_replaced = any(path.endswith(".fetched") for path in files)  # This marks the metadata log as covered.
    return {
        batch: path
        for path, data in files.items()
        if _HAS_BATCHES.search(path) and not _EXEMPT.search(path)
        if not (is_replaced and METADATA in path and "/backups/" not in path)
        for batch in _batches_in(data)
    }


def check_kept(before, disk, *, marked=_MARKED, context=""):
    """Raise `BatchVanished` unless every batch of `before` is in a file whose path does not match `marked`."""
    files = {path: data for path, data in files_of(disk).items() if _HAS_BATCHES.search(path)}
    kept = {batch for path, data in files.items() if not re.search(marked, path) for batch in _batches_in(data)}
    if lost := [(path, int.from_bytes(batch[:8], "big")) for batch, path in before.items() if batch not in kept]:
        raise BatchVanished(f"{len(lost)} valid batches vanished during a start{context}, such as {lost[0]}")


def check_start_with_flipped_bit(disk, log_dirs, random, now_ms):
    """Copy a disk, flip one bit in any file of the copy, and check a start on it that accepts every loss."""
    files = files_of(disk)
    kinds = {}
    for path in (path for path, data in files.items() if data and not _EXEMPT.search(path.removesuffix(".swap"))):
        kinds.setdefault((METADATA in path, path.rpartition("/")[2].lstrip("0123456789-")), []).append(path)
    identity = decode_properties(files.get(f"{log_dirs[0]}/meta.properties", b""))
    if "cluster.id" not in identity:
        return
    flipped = random.choice(random.choice(list(kinds.values())))  # Checkpoints are as likely as segments.
    damaged, bit = bytearray(files[flipped]), random.randrange(8 * len(files[flipped]))
    damaged[bit // 8] ^= 1 << bit % 8
    clock = ManualClock()
    clock.advance(ms=max(now_ms - clock.time_ms(), 0))
    copy = FaultyDisk(0, clock=clock)
    for path, data in {**files, flipped: damaged}.items():
        copy.make_directories(path.rpartition("/")[0])
        copy.open(path, create=True).append(data)
    before, disabled = batches_to_keep(copy), logging.root.manager.disable
    logging.disable(logging.CRITICAL)
    try:
        with suppress(StorageError):  # A start that is refused must keep the batches too.
            _open_partition_logs(copy, clock, log_dirs, identity)
        if copy.exists(directory := log_dirs[0] + METADATA.rstrip("/")):
            _open_metadata_log(replace(Env.real(), disk=copy, clock=clock), directory)
    finally:
        logging.disable(disabled)
    check_kept(before, copy, context=f" with bit {bit} of {flipped} flipped")


def _open_partition_logs(disk, clock, log_dirs, identity):
    properties = {"log.dirs": ",".join(log_dirs), "num.recovery.threads.per.data.dir": "1"}
    logs = LogManager(Config([Layer("check", properties)]), disk, clock, SeededEntropy(0), executor=InlineExecutor())
    logs.open(identity["cluster.id"], int(identity["node.id"]))
    for stored in logs.stored_logs():
        if logs.has_futures and stored.topic_id is not None:
            logs.futures.choose(stored.topic, stored.partition, stored.topic_id, stored.directory_id)
        logs.damaged.verify(stored.topic, stored.partition, {}, leader_epoch=1 << 20, was_lost=False)
        logs.damaged.accept_loss(stored.topic, stored.partition)
    logs.release()


def _open_metadata_log(env, directory):
    try:
        RaftStorage(env, directory, RaftOptions()).open(NO_VOTERS)
    except (CorruptBatch, CorruptLog, CorruptQuorumStateError, InconsistentLogError) as error:
        discard_damaged_log(env, directory, error, node_id=-1, static_voters=NO_VOTERS, has_other_servers=True)


class StartWatch:
    """Checks every start of a `SimulatedNode`: once when its logs are open, and again when it is ready.

    Between the two, the node already replicates and replays metadata. The second check therefore allows snapshots,
    retention, compaction, moves between log directories and removed replicas as causes.
    """

    def __init__(self, node, seed):
        self._node, self._random = node, Random(f"start {node.id} {seed}")
        self._before, self._topic_ids, self._is_open = None, {}, False
        self._start, node.start = node.start, self._on_start
        self._after_turn, node.host.after_turn = node.host.after_turn, self._on_turn

    def _on_start(self):
        node, disk = self._node, self._node.host.disk
        check_start_with_flipped_bit(disk, node.config.log_dirs, self._random, node.host.clock.time_ms())
        self._before, self._is_open = batches_to_keep(disk), False
        files = _Files(files_of(disk))
        self._topic_ids = {path: read_topic_id(files, path.rpartition("/")[0]) for path in set(self._before.values())}
        return self._start()

    def _on_turn(self):
        if self._after_turn is not None:
            self._after_turn()
        node, context = self._node, f" of node {self._node.id}"
        if self._before is None or getattr(getattr(node.node, "_raft", None), "_core", None) is None:
            return
        if not self._is_open:
            self._is_open = True
            check_kept(self._before, node.host.disk, context=context)
        if node.is_up:
            before, self._before = self._before, None
            needed = {path for path in self._topic_ids if METADATA not in path and not self._is_removed(path)}
            before = {batch: path for batch, path in before.items() if path in needed}
            marked = "-delete/" if len(node.config.log_dirs) == 1 else "^$"
            check_kept(before, node.host.disk, marked=marked, context=context)

    def _is_removed(self, path):
        directory = path.split("/")[-2]
        if directory.endswith(("-stray", "-future")) or self._topic_ids[path] is None:
            return False
        topic = self._node.node.broker.broker.image.topics.get_by_id(self._topic_ids[path])
        return topic is None or self._node.id not in topic.partitions[int(directory.rpartition("-")[2])].replicas


class _Files(dict):
    def read_file(self, path):
        return self.get(path, b"")
