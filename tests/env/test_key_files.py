"""Tests for the temporary files that pass private keys to libraries."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from blumfeld.env.key_files import temporary_key_file


def blocked(name):
    raise OSError(errno.ENOSYS, "not implemented")


@pytest.mark.parametrize("memfd_create", ["available", "missing", "blocked"])
def test_key_file_is_readable_and_removed_afterwards(monkeypatch, memfd_create):
    if memfd_create == "missing":
        monkeypatch.delattr(os, "memfd_create", raising=False)
    elif memfd_create == "blocked":
        monkeypatch.setattr(os, "memfd_create", blocked, raising=False)
    with temporary_key_file(b"key") as path:
        assert Path(path).read_bytes() == b"key"
    assert not os.path.exists(path)
