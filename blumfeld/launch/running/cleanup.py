"""The temporary directories of recorded processes, and the removal of what ended processes leave behind.

Invariant: only `down`, and an `up` that is starting, remove the files of another process.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from blumfeld.launch.running import records
from blumfeld.launch.running.clusters import STOPPED, group
from blumfeld.launch.running.records import Process, Record
from blumfeld.node.private_files import temporary_directory, write_privately

_TEMP_DIRECTORY: Final = re.compile(r"files-((\d+)-[0-9a-f]+)-.*")
"""The name identifies the owner, so that the directory can be removed even if the owner had no record."""
_PLAIN_PATH: Final = re.compile(r"[\w./@+-]+", re.ASCII)
"""A path that works in a Java properties file, and in a script that does not quote it."""


def recorded_temp_directory() -> str:
    """Create a private directory beside the records, where no cleaner of temporary files removes it.

    If nothing can be written there, or the path is not plain, create it among the system's temporary files. Raises
    OSError.
    """
    import tempfile

    with suppress(OSError):
        parent = records.records_directory()
        check_room(parent)
        if _PLAIN_PATH.fullmatch(str(parent)):
            return tempfile.mkdtemp(prefix=f"files-{Process.of(os.getpid()).name}-", dir=parent)
    return temporary_directory()


def check_room(directory: Path | None) -> None:
    """Raise OSError if no data can be written in `directory`. A full disk may still accept an empty file."""
    import tempfile

    with tempfile.TemporaryFile(dir=directory, buffering=0) as probe:
        probe.write(b"\0")


def remove_leftovers() -> None:
    """Remove the temporary files of all processes that have ended, and the records that no lookup shows."""
    with suppress(OSError):
        found = records.read_all_records()
        ended = [record for record in found if not record.is_running]
        for record in ended:
            _retire(record)
        forget(record for cluster in group(found) if cluster.state == STOPPED for record in cluster.records)
        in_use = {path for record in found if record not in ended for path in record.temp_directories}
        for path in records.records_directory().iterdir():
            owner = _TEMP_DIRECTORY.fullmatch(path.name)
            if owner and Process.of(int(owner[2])).name != owner[1] and str(path) not in in_use:
                _remove_directory(path)


def _retire(record: Record) -> None:
    """Remove the temporary files of an ended process, and give its record the name of an ended one."""
    for directory in record.temp_directories:
        _remove_directory(directory)
    with suppress(OSError):
        if record.log is not None:
            Path(f"{record.log}{records.READY_SUFFIX}").unlink(missing_ok=True)
        path = records.record_path(record.process)
        current = records.read_record(path)
        if current is not None and current.process == record.process:  # otherwise its ID has been reused
            path.replace(records.ended_path(record.process))
            records.remove_record(path)
            if current.has_stopped_cluster:  # this came from a request, which has just been removed
                write_privately(str(records.ended_path(record.process)), records.encode(current))


def note_stopped(record: Record) -> None:
    """Note in the record of a process that has ended that it was stopped on request, even if it was killed."""
    _retire(record)
    with suppress(OSError):
        write_privately(str(records.ended_path(record.process)), records.encode(record.with_end(None)))


def forget(ended: Iterable[Record]) -> None:
    """Remove the records and the temporary files of processes that have ended. Their logs stay."""
    for record in ended:
        _retire(record)
        with suppress(OSError):
            records.ended_path(record.process).unlink()


def _remove_directory(path: str | Path) -> None:
    import shutil

    shutil.rmtree(path, ignore_errors=True)
