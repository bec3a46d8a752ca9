"""Contract tests that every `Disk` implementation must pass."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from blumfeld.env import paths
from blumfeld.env.clock import ManualClock
from blumfeld.env.disk import Disk, DiskBusy, File, RealDisk, make_durable_directories
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.env.no_sync_disk import NoSyncDisk
from blumfeld.env.real_file import LOOK_BEHIND_BYTES, RECENT_S

_LARGE = 3 << 20


class DiskDirectory:
    """A disk and a directory on it."""

    def __init__(self, disk: Disk, root: str) -> None:
        self.disk = disk
        self.root = root
        self.files: list[File] = []

    def path(self, *names: str) -> str:
        return paths.join(self.root, *names)

    def create(self, name: str) -> File:
        file = self.disk.open(self.path(name), create=True, exclusive=True)
        self.files.append(file)
        return file


@pytest.fixture(params=["real", "hasty", "memory", "faulty"])
def workdir(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[DiskDirectory]:
    disk: Disk
    if request.param in ("real", "hasty"):
        workdir = DiskDirectory(RealDisk() if request.param == "real" else NoSyncDisk(), str(tmp_path))
    else:
        disk = MemoryDisk(clock=ManualClock(5)) if request.param == "memory" else FaultyDisk(1)
        disk.make_directories("/data/x")
        workdir = DiskDirectory(disk, "/data/x")
    yield workdir
    for file in workdir.files:
        file.close()


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.skipif(not hasattr(os, "sendfile"), reason="requires os.sendfile")
def test_send_to_streams_a_file_to_a_non_blocking_socket(workdir: DiskDirectory) -> None:
    file = workdir.create("0.log")
    data = os.urandom(_LARGE)
    file.append(data)
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    found, sent = bytearray(), 0
    while len(found) < _LARGE - 10:
        with contextlib.suppress(BlockingIOError):
            sent += file.send_to(ours.fileno(), 10 + sent, _LARGE - 10 - sent)
        found += theirs.recv(1 << 20)
    assert bytes(found) == data[10:]
    ours.close()
    theirs.close()


def content(file: File) -> bytes:
    return bytes(file.read_at(0, file.size))


def test_append_is_sequential_and_returns_the_position(workdir: DiskDirectory) -> None:
    file = workdir.create("0.log")
    assert file.append(b"abc") == 0
    assert file.append([b"de", memoryview(b"fgh"), bytearray(b"i")]) == 3
    assert file.append(b"") == file.append([]) == 9
    assert (file.size, content(file)) == (9, b"abcdefghi")


def test_append_accepts_more_buffers_than_iov_max(workdir: DiskDirectory) -> None:
    file = workdir.create("0.log")
    parts = [str(i).encode() + b"." for i in range(3_000)]
    file.append(parts)
    assert content(file) == b"".join(parts)


def test_read_is_short_at_end_of_file_and_empty_beyond(workdir: DiskDirectory) -> None:
    file = workdir.create("0.log")
    file.append(b"0123456789")
    assert bytes(file.read_at(4, 3)) == b"456"
    assert bytes(file.read_at(8, 100)) == b"89"
    assert bytes(file.read_at(10, 5)) == bytes(file.read_at(99, 5)) == b""


def test_cached_read_returns_the_same_bytes_or_none(workdir: DiskDirectory) -> None:
    file = workdir.create("0.log")
    file.append(bytes(range(256)) * 100)
    for position, size in [(0, 10), (25_000, 600), (25_600, 1), (30_000, 9)]:
        cached = file.read_cached(position, size)
        assert cached is None or bytes(cached) == bytes(file.read_at(position, size))


@pytest.mark.quick_sample(one_in=4)
def test_large_file_reads_back_correctly_at_any_range(workdir: DiskDirectory) -> None:
    file = workdir.create("0.log")
    data = os.urandom(_LARGE)
    for start in range(0, _LARGE, 100_003):
        file.append(data[start : start + 100_003])
    assert content(file) == data
    for position, size in [(0, 1 << 20), (262_100, 600), (1_048_000, 1_100_000), (_LARGE - 7, 100)]:
        assert bytes(file.read_at(position, size)) == data[position : position + size]


def test_write_at_overwrites_and_extends(workdir: DiskDirectory) -> None:
    file = workdir.create("0.index")
    file.append(b"aaaaaaaa")
    file.write_at(2, b"BB")
    file.write_at(7, b"CCC")
    assert (file.size, content(file)) == (10, b"aaBBaaaCCC")
    file.write_at(20, b"D")
    assert content(file) == b"aaBBaaaCCC" + bytes(10) + b"D"


def test_preallocated_space_reads_as_zeros_and_is_writable(workdir: DiskDirectory) -> None:
    file = workdir.create("0.index")
    file.preallocate(10_000)
    assert (file.size, bytes(file.read_at(9_990, 100))) == (10_000, bytes(10))
    file.write_at(0, b"entry")
    file.preallocate(500)
    assert file.size == 10_000
    assert bytes(file.read_at(0, 8)) == b"entry\0\0\0"
    assert bytes(file.read_at(250, 500)) == bytes(500)
    file.truncate(5)
    assert content(file) == b"entry"
    assert file.append(b"!") == 5
    assert content(file) == b"entry!"


def test_append_starts_after_preallocated_space(workdir: DiskDirectory) -> None:
    file = workdir.create("0.log")
    file.preallocate(300)
    assert file.append(b"x") == 300
    assert content(file) == bytes(300) + b"x"


def test_truncate_shrinks_but_never_extends(workdir: DiskDirectory) -> None:
    file = workdir.create("0.log")
    file.append(b"0123456789")
    file.truncate(20)
    assert file.size == 10
    file.truncate(4)
    assert file.append(b"AB") == 4
    assert content(file) == b"0123AB"
    file.truncate(0)
    assert (file.size, content(file)) == (0, b"")


def test_preallocate_does_not_restore_truncated_bytes(workdir: DiskDirectory) -> None:
    file = workdir.create("0.index")
    file.append(b"old old old")
    file.truncate(3)
    file.preallocate(11)
    assert content(file) == b"old" + bytes(8)


def test_write_is_visible_through_another_handle(workdir: DiskDirectory) -> None:
    writer = workdir.create("0.log")
    reader = workdir.disk.open(workdir.path("0.log"), read_only=True)
    workdir.files.append(reader)
    writer.append(b"abc")
    assert bytes(reader.read_at(0, 3)) == b"abc"


def test_open_honors_create_and_exclusive(workdir: DiskDirectory) -> None:
    with pytest.raises(FileNotFoundError):
        workdir.disk.open(workdir.path("missing"))
    workdir.create("here").append(b"x")
    with pytest.raises(FileExistsError):
        workdir.disk.open(workdir.path("here"), create=True, exclusive=True)
    again = workdir.disk.open(workdir.path("here"), create=True)
    workdir.files.append(again)
    assert content(again) == b"x"
    with pytest.raises(FileNotFoundError):
        workdir.disk.open(workdir.path("no", "such", "directory"), create=True)


def test_directories_are_created_listed_and_removed_recursively(workdir: DiskDirectory) -> None:
    workdir.disk.make_directories(workdir.path("a", "b"))
    workdir.disk.make_directories(workdir.path("a", "b"))
    for name in ("z", "b/2", "b/1"):
        workdir.disk.open(workdir.path("a", *name.split("/")), create=True).close()
    assert workdir.disk.list(workdir.path("a")) == ["b", "z"]
    assert workdir.disk.list(workdir.path("a", "b")) == ["1", "2"]
    assert workdir.disk.is_directory(workdir.path("a"))
    assert not workdir.disk.is_directory(workdir.path("a", "z"))
    workdir.disk.remove_tree(workdir.path("a"))
    workdir.disk.remove_tree(workdir.path("a"))
    assert not workdir.disk.exists(workdir.path("a"))
    with pytest.raises(FileNotFoundError):
        workdir.disk.list(workdir.path("a"))


def test_new_directories_can_be_made_durable(workdir: DiskDirectory) -> None:
    make_durable_directories(workdir.disk, workdir.path("a", "b", "c"))
    make_durable_directories(workdir.disk, workdir.path("a", "b", "c"))
    assert workdir.disk.is_directory(workdir.path("a", "b", "c"))
    if isinstance(workdir.disk, FaultyDisk):
        make_durable_directories(workdir.disk, "/one/two")
        workdir.disk.crash()
        assert workdir.disk.is_directory("/one/two")


def test_renaming_replaces_files_and_moves_directories(workdir: DiskDirectory) -> None:
    for name in ("old", "new"):
        workdir.disk.write_file_atomically(workdir.path(name), name.encode())
    workdir.disk.rename(workdir.path("old"), workdir.path("new"))
    assert workdir.disk.read_file(workdir.path("new")) == b"old"
    assert not workdir.disk.exists(workdir.path("old"))
    workdir.disk.make_directories(workdir.path("t-0"))
    workdir.disk.write_file_atomically(workdir.path("t-0", "f"), b"1")
    workdir.disk.rename(workdir.path("t-0"), workdir.path("t-0.0123-delete"))
    assert workdir.disk.read_file(workdir.path("t-0.0123-delete", "f")) == b"1"
    with pytest.raises(FileNotFoundError):
        workdir.disk.rename(workdir.path("missing"), workdir.path("else"))
    workdir.disk.make_directories(workdir.path("full"))
    workdir.disk.write_file_atomically(workdir.path("full", "f"), b"")
    with pytest.raises(OSError, match=r"(?i)not empty|exist"):
        workdir.disk.rename(workdir.path("t-0.0123-delete"), workdir.path("full"))


def test_removed_file_stays_readable_through_an_open_handle(workdir: DiskDirectory) -> None:
    file = workdir.create("0.log")
    file.append(b"still here")
    workdir.disk.remove(workdir.path("0.log"))
    assert not workdir.disk.exists(workdir.path("0.log"))
    assert content(file) == b"still here"
    with pytest.raises(FileNotFoundError):
        workdir.disk.remove(workdir.path("0.log"))


def test_atomic_write_replaces_the_file_and_leaves_no_temp_file(workdir: DiskDirectory) -> None:
    path = workdir.path("checkpoint")
    workdir.disk.write_file_atomically(path, b"a longer first version")
    workdir.disk.write_file_atomically(path, b"short", sync=False)
    assert workdir.disk.read_file(path) == b"short"
    assert workdir.disk.size(path) == 5
    assert workdir.disk.list(workdir.root) == ["checkpoint"]


def test_lock_is_exclusive_until_released(workdir: DiskDirectory) -> None:
    lock = workdir.disk.lock(workdir.path(".lock"))
    with pytest.raises(DiskBusy) as raised:
        workdir.disk.lock(workdir.path(".lock"))
    assert raised.value.errno == errno.EBUSY
    lock.release()
    lock.release()
    workdir.disk.lock(workdir.path(".lock")).release()
    assert workdir.disk.exists(workdir.path(".lock"))


JAVA_STYLE_LOCK_SCRIPT = """
import fcntl, sys
with open(sys.argv[1], "r+") as file:
    fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    print("locked", flush=True)
    sys.stdin.read()
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has only one kind of file lock")
def test_lock_conflicts_with_java_file_locks_in_both_directions(tmp_path: Path) -> None:
    path = tmp_path / ".lock"
    held = RealDisk().lock(str(path))
    command = [sys.executable, "-c", JAVA_STYLE_LOCK_SCRIPT, str(path)]
    refused = subprocess.run(command, input="", capture_output=True, text=True, timeout=20, check=False)
    assert refused.stdout == ""
    assert "BlockingIOError" in refused.stderr
    held.release()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as other:
        assert other.stdout is not None
        assert other.stdout.readline() == "locked\n"
        with pytest.raises(DiskBusy):
            RealDisk().lock(str(path))
    RealDisk().lock(str(path)).release()


def test_sync_stat_and_repeated_close_succeed(workdir: DiskDirectory) -> None:
    file = workdir.create("0.log")
    file.append(b"x")
    file.sync()
    workdir.disk.sync_directory(workdir.root)
    assert workdir.disk.modified_ms(workdir.path("0.log")) > 0
    assert 0 < workdir.disk.free_bytes(workdir.root) <= workdir.disk.total_bytes(workdir.root)
    file.close()
    file.close()


def test_read_only_handle_rejects_writes(tmp_path: Path) -> None:
    disk = RealDisk()
    disk.write_file_atomically(str(tmp_path / "f"), b"x")
    file = disk.open(str(tmp_path / "f"), read_only=True)
    with pytest.raises(OSError):
        file.append(b"y")
    file.close()
    with pytest.raises(OSError):
        file.read_at(0, 1)


def test_partially_failed_append_is_rolled_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = RealDisk().open(str(tmp_path / "f"), create=True)
    file.append(b"kept")

    def half(fd: int, parts: list[bytes], position: int) -> int:
        if position > 4:
            raise OSError(errno.ENOSPC, "full")
        return os.pwrite(fd, parts[0][:2], position)

    def full(fd: int, data: bytes, position: int) -> int:
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr("blumfeld.env.real_file._pwritev", half)
    monkeypatch.setattr("blumfeld.env.real_file._pwrite", full)
    with pytest.raises(OSError, match="full"):
        file.append([b"lost", b"too"])
    assert (file.size, os.path.getsize(tmp_path / "f")) == (4, 4)
    file.close()


@pytest.mark.skipif(not hasattr(os, "RWF_NOWAIT"), reason="requires os.RWF_NOWAIT")
def test_recently_written_bytes_are_read_from_the_page_cache(tmp_path: Path) -> None:
    file = RealDisk().open(str(tmp_path / "f"), create=True)
    file.append(bytes(100_000))
    cached = file.read_cached(50_000, 10_000)
    if cached is None:
        pytest.skip("the file system does not support RWF_NOWAIT")
    assert len(cached) == 10_000
    assert file.is_cached(0, 100_000)
    file.close()


@pytest.fixture(params=["Python", "file system"])
def without_nowait(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Remove the support for RWF_NOWAIT from Python or from the file system."""

    def unsupported(*arguments: object) -> int:
        raise OSError(errno.EOPNOTSUPP, "Operation not supported")

    monkeypatch.setattr("blumfeld.env.real_file._NOWAIT", None if request.param == "Python" else 8)
    monkeypatch.setattr("blumfeld.env.real_file._preadv", unsupported)


@pytest.mark.usefixtures("without_nowait")
def test_only_recent_writes_count_as_cached_without_rwf_nowait(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    now = 100.0
    monkeypatch.setattr("blumfeld.env.real_file._monotonic", lambda: now)
    size = 2 * LOOK_BEHIND_BYTES
    (tmp_path / "f").write_bytes(bytes(size))
    file = RealDisk().open(str(tmp_path / "f"))
    assert not file.is_cached(size - 1, 1)
    for number in range(1, 11):
        now += RECENT_S
        position = file.append(bytes([number]) * size)
        assert file.read_cached(position, size + 1) == bytes([number]) * size
        assert file.is_cached(position - size, 2 * size) == (number > 1)
        assert file.read_cached(max(position - 2 * size, 0), 1) is None
    now += 2 * RECENT_S
    assert file.read_cached(position, 1) is None
    assert not file.is_cached(position, 1)
    file.close()


@pytest.mark.usefixtures("without_nowait")
def test_the_bytes_that_count_as_cached_are_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blumfeld.env.real_file._monotonic", lambda: 100.0)
    monkeypatch.setattr("blumfeld.env.real_file.RECENT_BYTES", 10)
    file = RealDisk().open(str(tmp_path / "f"), create=True)
    file.preallocate(100)
    file.write_at(0, bytes(11))
    assert file.is_cached(1, 10)
    assert not file.is_cached(0, 11)
    assert not file.is_cached(1, 11)
    file.close()
