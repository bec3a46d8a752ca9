"""Tests for the macOS branches of the POSIX platform operations."""

from __future__ import annotations

import errno
import fcntl
import os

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
