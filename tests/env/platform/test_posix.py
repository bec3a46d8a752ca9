"""Tests for the POSIX platform operations on macOS and on shared folders."""

from __future__ import annotations

import errno
import fcntl
import os
import sys
from unittest.mock import Mock

import pytest

from blumfeld.env.platform import posix


@pytest.mark.parametrize(("code", "falls_back"), [(None, False), (errno.ENOTSUP, True), (errno.EIO, False)])
def test_full_sync_falls_back_only_if_unsupported(monkeypatch: pytest.MonkeyPatch, code, falls_back: bool) -> None:
    def full_sync(fd: int, command: int) -> None:
        assert command == 51
        if code is not None:
            raise OSError(code, os.strerror(code))

    synced: list[int] = []
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", full_sync)
    monkeypatch.setattr(os, "fdatasync", synced.append, raising=False)
    if code == errno.EIO:
        with pytest.raises(OSError, match="Input/output"):
            posix.sync_file(7)
    else:
        posix.sync_file(7)
    assert synced == ([7] if falls_back else [])


def test_a_failed_directory_sync_names_the_directory(monkeypatch, tmp_path):
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(errno.EINVAL, "Invalid argument")))
    with pytest.raises(OSError, match="Invalid argument while syncing the directory") as raised:
        posix.sync_directory(str(tmp_path))
    assert raised.value.errno == errno.EINVAL
    assert raised.value.filename == str(tmp_path)


class Locks:
    """The locks of one file. On a share, a lock conflicts with every other lock, even with its owner's."""

    def __init__(self, monkeypatch, *, is_share=False, others=()):
        self.is_share, self.others, self.own = is_share, set(others), set()
        self.do_others_exit = False
        monkeypatch.setattr(posix, "sys", Mock(platform="linux"))
        monkeypatch.setattr(fcntl, "flock", self.flock)
        monkeypatch.setattr(posix, "_take_record_lock", lambda fd: self.take("record"))

    def flock(self, fd, operation):
        if operation == fcntl.LOCK_UN:
            self.own.remove("flock")
        else:
            self.take("flock")

    def take(self, kind):
        if self.is_share and (self.own or self.others):
            raise OSError(errno.EACCES, "conflict")
        if kind in self.others:
            if self.do_others_exit:
                self.others.clear()
            raise OSError(errno.EAGAIN, "conflict")
        self.own.add(kind)


@pytest.mark.parametrize(("is_share", "expected"), [(False, {"flock", "record"}), (True, {"record"})])
def test_both_locks_are_taken_unless_they_conflict(monkeypatch, is_share, expected):
    locks = Locks(monkeypatch, is_share=is_share)
    posix.lock_file(7)
    assert locks.own == expected


@pytest.mark.parametrize("is_share", [False, True])
@pytest.mark.parametrize("kind", ["flock", "record"])
def test_either_lock_of_another_process_is_a_conflict(monkeypatch, is_share, kind):
    Locks(monkeypatch, is_share=is_share, others=[kind])
    with pytest.raises(OSError, match="conflict"):
        posix.lock_file(7)


def test_both_locks_are_taken_if_another_process_exits_between_the_attempts(monkeypatch):
    locks = Locks(monkeypatch, others=["record"])
    locks.do_others_exit = True
    posix.lock_file(7)
    assert locks.own == {"flock", "record"}


def test_flock_suffices_where_record_locks_are_unsupported(monkeypatch):
    locks = Locks(monkeypatch)
    monkeypatch.setattr(posix, "_take_record_lock", Mock(side_effect=OSError(errno.ENOLCK, "unsupported")))
    posix.lock_file(7)
    assert locks.own == {"flock"}


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux keeps the two kinds of lock separate")
@pytest.mark.parametrize("lock", [fcntl.flock, fcntl.lockf])
def test_a_locked_local_file_refuses_both_kinds_of_lock(tmp_path, lock):
    with (tmp_path / ".lock").open("w") as held, (tmp_path / ".lock").open("w") as other:
        posix.lock_file(held.fileno())
        with pytest.raises(BlockingIOError):
            lock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
