"""Tests for the crash model, fault injection and handle tracking of `FaultyDisk`."""

from __future__ import annotations

import errno
from collections.abc import Callable

import pytest

from blumfeld.env.faulty_disk import SECTOR, FaultyDisk, PowerCut

_SEEDS = range(300)


def outcomes(scenario: Callable[[FaultyDisk], None], path: str) -> set[bytes | None]:
    """Return the contents of `path` after the scenario and a crash, for many seeds; None means the file is lost."""
    found: set[bytes | None] = set()
    for seed in _SEEDS:
        disk = FaultyDisk(seed)
        scenario(disk)
        disk.crash()
        found.add(disk.read_file(path) if disk.exists(path) else None)
    return found


def durable_file(disk: FaultyDisk, data: bytes = b"") -> None:
    """Create the file `f` and sync both its contents and its directory entry."""
    file = disk.open("f", create=True)
    file.append(data)
    file.sync()
    disk.sync_directory("")


def test_synced_data_survives_every_crash() -> None:
    assert outcomes(lambda disk: durable_file(disk, b"kept"), "f") == {b"kept"}


def test_new_file_may_be_lost_without_a_directory_sync() -> None:
    def scenario(disk: FaultyDisk) -> None:
        file = disk.open("f", create=True)
        file.append(b"x")
        file.sync()

    assert outcomes(scenario, "f") == {b"x", None}


def test_an_unsynced_append_may_be_lost_kept_or_leave_zeros() -> None:
    def scenario(disk: FaultyDisk) -> None:
        durable_file(disk, b"old")
        disk.open("f").append(b"new")

    assert outcomes(scenario, "f") == {b"old", b"oldnew", b"old\0\0\0"}


def test_a_write_is_torn_between_sectors_and_never_within_one() -> None:
    def scenario(disk: FaultyDisk) -> None:
        durable_file(disk, b"o" * 4 * SECTOR)
        disk.open("f").write_at(0, b"n" * 4 * SECTOR)

    found = outcomes(scenario, "f")
    assert b"o" * 4 * SECTOR in found
    assert b"n" * 4 * SECTOR in found
    assert len(found) == 16  # every combination of four sectors
    for content in found:
        assert content is not None
        assert all(len(set(content[i : i + SECTOR])) == 1 for i in range(0, 4 * SECTOR, SECTOR))


def test_writes_to_different_sectors_may_persist_out_of_order() -> None:
    def scenario(disk: FaultyDisk) -> None:
        durable_file(disk, b"o" * 2 * SECTOR)
        file = disk.open("f")
        file.write_at(0, b"1")
        file.write_at(SECTOR, b"2")

    firsts = {(content[:1], content[SECTOR : SECTOR + 1]) for content in outcomes(scenario, "f") if content}
    assert firsts == {(b"o", b"o"), (b"1", b"o"), (b"o", b"2"), (b"1", b"2")}


def test_writes_to_one_sector_persist_in_order() -> None:
    def scenario(disk: FaultyDisk) -> None:
        durable_file(disk, b"ab")
        file = disk.open("f")
        file.write_at(0, b"A")
        file.write_at(1, b"B")

    assert outcomes(scenario, "f") == {b"ab", b"Ab", b"AB"}


def test_truncation_is_atomic() -> None:
    def scenario(disk: FaultyDisk) -> None:
        durable_file(disk, b"one two")
        file = disk.open("f")
        file.truncate(4)
        file.append(b"2")

    assert outcomes(scenario, "f") == {b"one two", b"one ", b"one 2", b"one \0"}


def test_unsynced_preallocation_persists_as_zeros_or_is_lost() -> None:
    def scenario(disk: FaultyDisk) -> None:
        durable_file(disk)
        disk.open("f").preallocate(5)

    assert outcomes(scenario, "f") == {b"", bytes(5)}


def test_rename_is_atomic() -> None:
    kinds = set()
    for seed in _SEEDS:
        disk = FaultyDisk(seed)
        disk.write_file_atomically("f", b"old")
        disk.write_file_atomically("f", b"new", sync=False)
        disk.crash()
        kinds.add((disk.read_file("f"), disk.exists("f.tmp")))
    assert (b"old", False) in kinds
    assert (b"new", False) in kinds
    assert (b"old", True) in kinds
    assert not any(content not in (b"old", b"new", b"", bytes(3)) for content, _ in kinds)
    assert (b"", False) in kinds  # The rename persisted before the data, which is why atomic writes sync first.


def test_synced_atomic_write_survives_every_crash() -> None:
    def scenario(disk: FaultyDisk) -> None:
        disk.write_file_atomically("f", b"old")
        disk.write_file_atomically("f", b"new")

    assert outcomes(scenario, "f") == {b"new"}


def test_removed_file_may_reappear_without_a_directory_sync() -> None:
    def scenario(disk: FaultyDisk) -> None:
        durable_file(disk, b"x")
        disk.remove("f")

    assert outcomes(scenario, "f") == {b"x", None}


def test_renames_involving_one_path_persist_in_order() -> None:
    seen = set()
    for seed in _SEEDS:
        disk = FaultyDisk(seed)
        for name in "ab":
            disk.write_file_atomically(name, name.encode())
        disk.rename("a", "c")
        disk.rename("b", "a")
        disk.crash()
        seen.add(tuple((name, disk.read_file(name)) for name in disk.list("")))
    assert seen == {
        (("a", b"a"), ("b", b"b")),
        (("b", b"b"), ("c", b"a")),
        (("a", b"b"), ("c", b"a")),
    }


def test_unrelated_directory_changes_may_persist_in_any_order() -> None:
    seen = set()
    for seed in _SEEDS:
        disk = FaultyDisk(seed)
        disk.open("a", create=True)
        disk.open("b", create=True)
        disk.crash()
        seen.add(tuple(disk.list("")))
    assert seen == {(), ("a",), ("b",), ("a", "b")}


def test_directory_sync_persists_entries_and_their_dependencies() -> None:
    for seed in range(50):
        disk = FaultyDisk(seed)
        disk.make_directories("t-0")
        disk.sync_directory("")
        disk.open("t-0/f", create=True)
        disk.open("other", create=True)
        disk.rename("t-0/f", "t-0/g")
        disk.sync_directory("t-0")
        disk.crash()
        assert disk.list("t-0") == ["g"]


def test_unsynced_directory_may_be_lost_with_its_files() -> None:
    lost = 0
    for seed in _SEEDS:
        disk = FaultyDisk(seed)
        disk.make_directories("t-0")
        disk.open("t-0/f", create=True)
        disk.sync_directory("t-0")
        disk.crash()
        assert not disk.exists("t-0") or disk.list("t-0") == ["f"]
        lost += not disk.exists("t-0")
    assert 0 < lost < len(_SEEDS)


def test_process_kill_keeps_data_but_drops_handles_and_locks() -> None:
    disk = FaultyDisk(0)
    file = disk.open("f", create=True)
    file.append(b"written, not synced")
    disk.lock(".lock")
    disk.kill()
    assert disk.read_file("f") == b"written, not synced"
    disk.lock(".lock").release()
    for use in (lambda: file.append(b"x"), lambda: file.read_at(0, 1), file.sync, lambda: file.truncate(0)):
        with pytest.raises(OSError) as stale:
            use()
        assert stale.value.errno == errno.EBADF
    file.close()


def test_synced_data_survives_repeated_crashes() -> None:
    for seed in range(100):
        disk = FaultyDisk(seed)
        durable_file(disk, b"0")
        for round_number in range(1, 5):
            file = disk.open("f")
            file.append(str(round_number).encode())
            file.sync()
            file.append(b"?")
            disk.crash()
            again = disk.open("f")
            again.truncate(round_number + 1)
            again.sync()
        assert disk.read_file("f") == b"01234"


def test_crash_outcome_is_determined_by_the_seed() -> None:
    def scenario(seed: int) -> list[tuple[str, bytes]]:
        disk = FaultyDisk(seed)
        for number in range(20):
            file = disk.open(f"f{number % 7}", create=True)
            file.append(bytes([number]) * 2_000)
            if number % 3 == 0:
                file.sync()
        disk.crash()
        return [(name, disk.read_file(name)) for name in disk.list("")]

    assert scenario(3) == scenario(3)
    assert len({repr(scenario(seed)) for seed in range(10)}) > 5


def test_errors_are_injected_by_operation_path_and_count() -> None:
    disk = FaultyDisk(0)
    log, index = disk.open("0.log", create=True), disk.open("0.index", create=True)
    fault = disk.inject(errno.ENOSPC, "append", ".log", after=1, times=2)
    log.append(b"1")
    index.append(b"1")
    for _ in range(2):
        with pytest.raises(OSError) as full:
            log.append(b"2")
        assert (full.value.errno, full.value.filename) == (errno.ENOSPC, "0.log")
    log.append(b"3")
    assert (disk.read_file("0.log"), fault.hits) == (b"13", 2)
    broken = disk.inject(errno.EIO, times=None)
    for call in (log.sync, lambda: disk.rename("0.log", "x"), lambda: disk.list(""), lambda: log.read_at(0, 1)):
        with pytest.raises(OSError) as error:
            call()
        assert error.value.errno == errno.EIO
    disk.recover(broken)
    log.sync()
    disk.inject(errno.EIO)
    disk.recover()
    log.sync()


def test_silent_fault_skips_a_sync() -> None:
    lost = 0
    for seed in range(100):
        disk = FaultyDisk(seed)
        durable_file(disk)
        disk.inject(None, "sync", times=None)
        file = disk.open("f")
        file.append(b"acknowledged")
        file.sync()
        disk.crash()
        lost += disk.read_file("f") != b"acknowledged"
    assert lost > 30


def test_power_cut_fails_every_operation_until_the_crash() -> None:
    disk = FaultyDisk(0)
    durable_file(disk, b"old")
    file = disk.open("f")
    disk.cut_power_after(1)
    file.append(b"1")
    for call in (lambda: file.append(b"2"), file.sync, lambda: disk.list("")):
        with pytest.raises(PowerCut):
            call()
    file.close()
    disk.crash()
    assert disk.read_file("f") in (b"old", b"old1", b"old\0")


def test_nearly_full_disk_accepts_only_writes_that_fit() -> None:
    disk = FaultyDisk(0)
    file = disk.open("f", create=True)
    disk.max_free_bytes = 10
    file.append(bytes(8))
    with pytest.raises(OSError, match="No space"):
        file.append(bytes(3))
    assert (disk.free_bytes(""), file.size) == (2, 8)


def test_open_handles_are_tracked() -> None:
    disk = FaultyDisk(0)
    first, second = disk.open("b", create=True), disk.open("a", create=True)
    assert disk.open_handles() == ["a", "b"]
    first.close()
    assert disk.open_handles() == ["a"]
    second.close()
    assert disk.open_handles() == []


def test_cached_reads_miss_with_the_configured_probability() -> None:
    disk = FaultyDisk(0, cold=0.5)
    file = disk.open("f", create=True)
    file.append(b"x")
    results = [file.read_cached(0, 1) for _ in range(100)]
    assert 20 < results.count(None) < 80
    assert all(result in (None, b"x") for result in results)
