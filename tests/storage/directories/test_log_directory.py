"""The scheduled deletions of a log directory."""

import errno

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.storage.causes import DeletionCause
from blumfeld.storage.directories.log_directory import LogDirectory


@pytest.fixture
def directory(clock):
    """A log directory with three files that are due after one, two and three seconds."""
    directory = LogDirectory("/a", FaultyDisk(0), clock)
    for seconds, path in enumerate(["/a/t-10/first", "/a/t-1/second", "/a/t-1/third"], 1):
        directory.disk.make_directories(path.rpartition("/")[0])
        directory.disk.write_file_atomically(path, b"records")
        directory.schedule_deletion(path, clock.time_ms() + seconds * 1000, DeletionCause.COMPACTION)
    return directory


def files_after(directory, ms):
    directory.delete_due_files(directory.clock.time_ms() + ms)
    return {name for log in directory.disk.list("/a") for name in directory.disk.list(f"/a/{log}")}


def test_deletions_keep_their_delays_if_the_clock_steps_back(directory, clock):
    directory.clock = ManualClock(time_ms=clock.time_ms() - 3_600_000)
    assert directory.next_due_ms() == directory.clock.time_ms() + 1000
    assert files_after(directory, 2999) == {"third"}
    assert files_after(directory, 3000) == set()


def test_deletions_follow_a_renamed_log(directory):
    directory.disk.rename("/a/t-1", "/a/renamed")
    directory.on_renamed("/a/t-1", "/a/renamed")
    assert files_after(directory, 3000) == set()


def test_file_that_disappears_does_not_hold_up_the_others(directory):
    directory.disk.inject(errno.ENOENT, "remove", "first")
    assert files_after(directory, 3000) == {"first"}
    assert not directory.offline
