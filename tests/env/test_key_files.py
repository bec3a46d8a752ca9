"""Tests for the temporary files that pass private keys to libraries."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from blumfeld.env.key_files import file_url_path, temporary_key_file
from blumfeld.env.platform import system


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


@pytest.mark.parametrize(
    ("url", "on_windows", "elsewhere"),
    [
        ("file:///C:/My%20Keys/a.json", "C:/My Keys/a.json", "/C:/My Keys/a.json"),
        ("FILE:/c:/a.json", "c:/a.json", "/c:/a.json"),
        ("file://localhost/C%3A/a.json", "C:/a.json", "/C:/a.json"),
        ("file://C:\\keys\\a.json", "C:\\keys\\a.json", "C:\\keys\\a.json"),
        ("file:////server/share/a.json", "//server/share/a.json", "//server/share/a.json"),
        ("file:///etc/a.json", "/etc/a.json", "/etc/a.json"),
        ("C:/a.json", None, None),
    ],
)
def test_file_url_can_start_with_a_drive_letter_on_windows(monkeypatch, url, on_windows, elsewhere):
    for has_drives, path in ((True, on_windows), (False, elsewhere)):
        monkeypatch.setattr(system, "HAS_DRIVES", has_drives)
        assert file_url_path(url) == path
