"""Tests for the cache of open segment files."""

import threading

from blumfeld.env.disk import RealDisk
from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.storage.segment.files import DataFile, OpenFiles


def test_a_file_that_is_used_again_stays_open_when_a_worker_releases_it(tmp_path):
    (tmp_path / "0.log").write_bytes(b"records")
    data = DataFile(OpenFiles(RealDisk(), 10, threading.Lock()), str(tmp_path / "0.log"))
    data.use()
    with data.pinned():  # A flush after a roll.
        data.close()  # A truncation has replayed the segment.
        file = data.use()
    assert file.read_at(0, 7) == b"records"
    with data.pinned():
        data.close()
    assert data.file is None


def test_file_stays_open_until_its_last_user_is_done():
    open_files = OpenFiles(MemoryDisk(), 2, threading.Lock())
    pinned, idle, new = (DataFile(open_files, f"/{name}") for name in "abc")
    pinned.use(create=True)
    with pinned.pinned():
        with pinned.pinned():
            pinned.pin()
            pinned.unpin()
            pinned.close()
        idle.use(create=True)
        new.use(create=True)
        assert pinned.file is not None
        assert idle.file is None
    assert pinned.file is None
