"""Log directories: identity, locking, failures and offline partitions."""

from __future__ import annotations

import errno
from pathlib import Path
from time import sleep
from typing import Any

import pytest

from blumfeld.env.clock import ManualClock, SystemClock
from blumfeld.env.disk import Disk, RealDisk
from blumfeld.env.entropy import SeededEntropy
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.env.threads import RealThreads
from blumfeld.storage.directories import checkpoint, log_loader
from blumfeld.storage.directories.log_loader import load_directory
from blumfeld.storage.directories.managed_log_directory import ManagedLogDirectory
from blumfeld.storage.errors import StorageError
from blumfeld.storage.log.log_config import LogConfig
from tests.storage.manager_harness import CLUSTER, ID_A, ID_B, LogManagerHarness, all_offsets, fill


def test_deleted_log_that_another_program_holds_open_is_removed_later(
    manager_harness: LogManagerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    def reject(disk: Disk, path: str) -> None:
        raise PermissionError(errno.EACCES, "Sharing violation")

    fill(manager_harness.manager.create("t", 0, ID_A), clock=manager_harness.clock)
    with monkeypatch.context() as patch:
        patch.setattr(type(manager_harness.disk), "remove_tree", reject)
        manager_harness.manager.delete("t", 0)
        manager_harness.advance(60_000)
    assert manager_harness.manager.directories[0].error is None
    assert any(name.endswith("-delete") for name in manager_harness.disk.list(manager_harness.roots[0]))
    manager_harness.advance(60_000)
    assert not any(name.endswith("-delete") for name in manager_harness.disk.list(manager_harness.roots[0]))


def test_new_directory_gets_meta_properties(manager_harness: LogManagerHarness) -> None:
    manager_harness.open()
    properties = manager_harness.file("meta.properties")
    assert f"cluster.id={CLUSTER}\n" in properties
    assert "node.id=1\n" in properties
    assert "version=1\n" in properties
    assert "directory.id=" in properties
    assert manager_harness.manager.clean_shutdown_broker_epoch == -1
    (directory_id,) = manager_harness.manager.directory_ids()
    assert manager_harness.kill().directory_ids() == [directory_id]


def test_locked_directory_is_rejected_with_a_hint(manager_harness: LogManagerHarness) -> None:
    manager_harness.open()
    before = manager_harness.disk.list(manager_harness.roots[0])
    other = LogManagerHarness(manager_harness.disk, manager_harness.clock, *manager_harness.roots)
    with pytest.raises(StorageError, match=r"in use by another process.*log\.dirs"):
        other.open()
    assert manager_harness.disk.list(manager_harness.roots[0]) == before
    manager_harness.release()
    other.open()
    other.release()


@pytest.mark.parametrize(
    ("identity", "text"),
    [({"cluster_id": "another"}, f"belongs to cluster.id {CLUSTER}"), ({"node_id": 2}, "belongs to node.id 1")],
)
def test_directory_of_another_cluster_or_node_is_rejected(
    manager_harness: LogManagerHarness, identity: dict[str, Any], text: str
) -> None:
    fill(manager_harness.manager.create("t", 0, ID_A), clock=manager_harness.clock)
    manager_harness.release()
    before = manager_harness.file("meta.properties")
    with pytest.raises(StorageError, match=text):
        manager_harness.open(**identity)
    assert manager_harness.file("meta.properties") == before
    log = manager_harness.open().get("t", 0)
    assert log is not None
    assert log.log_end_offset == 3


def test_meta_properties_version_0_is_upgraded(manager_harness: LogManagerHarness) -> None:
    manager_harness.disk.make_directories(manager_harness.roots[0])
    text = f"#\n#Mon Nov 23 09:50:09 UTC 2026\nversion=0\nbroker.id=1\ncluster.id={CLUSTER}\n"
    manager_harness.disk.write_file_atomically(f"{manager_harness.roots[0]}/meta.properties", text.encode())
    manager_harness.open()
    assert "node.id=1\n" in manager_harness.file("meta.properties")
    assert "broker.id" not in manager_harness.file("meta.properties")


@pytest.mark.skipif("os.geteuid() == 0", reason="root may write anywhere")
def test_a_read_only_directory(clock: ManualClock, tmp_path: Path) -> None:
    root = tmp_path / "a"
    root.mkdir()
    root.chmod(0o555)
    try:
        with pytest.raises(StorageError, match="cannot be used"):
            LogManagerHarness(RealDisk(), clock, str(root)).open()
    finally:
        root.chmod(0o755)


def test_failed_directory_goes_offline_if_another_one_works(clock: ManualClock) -> None:
    disk = FaultyDisk(1)
    disk.inject(30, operation="lock", path="/a", times=None)  # EROFS
    alone = LogManagerHarness(disk, clock, "/a")
    with pytest.raises(StorageError, match=r"cannot be used.*log\.dirs"):
        alone.open()
    both = LogManagerHarness(disk, clock, "/a", "/b")
    both.open()
    assert len(both.manager.directory_ids()) == 1
    assert both.manager.create("t", 0, ID_A).directory == "/b/t-0"
    both.release()
    assert disk.open_handles() == []


def test_log_in_an_offline_directory_is_not_replaced_by_an_empty_one(clock: ManualClock) -> None:
    disk = FaultyDisk(1)
    both = LogManagerHarness(disk, clock, "/a", "/b")
    _, second = both.manager.directory_ids()
    fill(both.manager.create("t", 0, ID_A, directory_id=second), clock=clock)
    both.manager.close(7)
    disk.inject(30, operation="lock", path="/b", times=1)  # EROFS
    both.open()
    assert both.manager.offline_directory_ids() == [second]
    for directory_id in (second, bytes([9]) * 16, None):
        with pytest.raises(StorageError, match="offline"):
            both.manager.create("t", 0, ID_A, directory_id=directory_id, holds_data=True)
    with pytest.raises(StorageError, match="offline"):
        both.manager.create("t", 0, ID_A, directory_id=second)
    assert both.manager.create("new", 0, ID_B).directory == "/a/new-0"
    both.manager.close(8)
    both.open()
    assert all_offsets(both.manager.create("t", 0, ID_A, directory_id=second, holds_data=True)) == [0, 1, 2]
    both.release()


def test_log_in_an_unconfigured_directory_is_not_recreated(two: LogManagerHarness) -> None:
    elsewhere = bytes([9]) * 16
    with pytest.raises(StorageError, match=r"not in log\.dirs"):
        two.manager.create("t", 0, ID_A, directory_id=elsewhere, holds_data=True)
    assert two.manager.create("t", 0, ID_A, directory_id=elsewhere).log_end_offset == 0  # other replicas have the data


def test_duplicate_directory_ids_are_rejected(two: LogManagerHarness) -> None:
    two.open()
    two.release()
    properties = two.disk.read_file(f"{two.roots[0]}/meta.properties")
    two.disk.write_file_atomically(f"{two.roots[1]}/meta.properties", properties)
    with pytest.raises(StorageError, match="probably a copy"):
        two.open()


class SlowDisk:
    """A disk whose data files take a while to read."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk

    def __getattr__(self, name: str) -> Any:
        return getattr(self._disk, name)

    def open(self, path: str, **options: Any) -> Any:
        file = self._disk.open(path, **options)
        return _SlowFile(file) if path.endswith(".log") else file


class _SlowFile:
    def __init__(self, file: Any) -> None:
        self._file = file

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)

    def read_at(self, position: int, size: int) -> Any:
        sleep(0.02)
        return self._file.read_at(position, size)


def test_parallel_loading_works_with_more_threads_than_open_files(
    clock: ManualClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_loader, "_GRACE_LOGS", 0)
    manager_harness = LogManagerHarness(RealDisk(), clock, f"{tmp_path}/a")
    for partition in range(8):
        fill(manager_harness.manager.create("t", partition, ID_A), clock=clock)
    manager_harness.release()
    home = ManagedLogDirectory(f"{tmp_path}/a", SlowDisk(RealDisk()), SystemClock(), max_open_files=2)
    home.open(CLUSTER, 1, SeededEntropy(1))
    logs = load_directory(home, LogConfig(), RealThreads(), 8)
    assert [log.log_end_offset for log in logs] == [3] * 8
    assert (home.error, len(home.open_files)) == (None, 0)
    home.unlock()


@pytest.mark.parametrize("seed", range(20))
def test_checkpoint_read_at_startup_survives_a_power_loss(clock: ManualClock, seed: int) -> None:
    """One process fails to sync the checkpoint's directory entry, the next one reads the file, then the power fails."""
    disk = FaultyDisk(seed)

    def start() -> ManagedLogDirectory:
        home = ManagedLogDirectory("/a", disk, clock)
        home.open(CLUSTER, 1, SeededEntropy(seed))
        return home

    home = start()
    home.write_checkpoint(checkpoint.LOG_START_OFFSETS, {("t", 0): 3})
    disk.inject(errno.EIO, operation="sync_directory")
    with pytest.raises(OSError, match="/a"):
        home.write_checkpoint(checkpoint.LOG_START_OFFSETS, {("t", 0): 5})
    disk.kill()
    assert start().written[checkpoint.LOG_START_OFFSETS] == {("t", 0): 5}
    disk.crash()
    assert start().written[checkpoint.LOG_START_OFFSETS] == {("t", 0): 5}
