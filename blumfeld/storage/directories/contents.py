"""Read-only checks of what a directory holds, for decisions that precede the opening of its logs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.env.paths import join
from blumfeld.protocol.internal_topics import METADATA_TOPIC
from blumfeld.storage.log.unified_log import parse_name

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk

_OFFSET_ZERO = f"{0:020}"


def has_partition_logs(disk: Disk, log_dir: str) -> bool:
    """Return whether a log directory has a partition log that a broker would open. Raises OSError."""
    return any(_is_partition(name) and disk.is_directory(join(log_dir, name)) for name in disk.list(log_dir))


def _is_partition(name: str) -> bool:
    try:
        return parse_name(name)[0] != METADATA_TOPIC
    except ValueError:
        return False


def has_metadata_records(disk: Disk, root: str) -> bool:
    """Return whether a record was ever appended to the metadata log in the directory `root`. Raises OSError.

    Formatting writes only a snapshot at offset 0, and a start without a leader adds only an empty segment.
    """
    directory = join(root, f"{METADATA_TOPIC}-0")
    try:
        names = disk.list(directory)
    except FileNotFoundError:
        return False
    if any(name[: len(_OFFSET_ZERO)].isdigit() and not name.startswith(_OFFSET_ZERO) for name in names):
        return True
    first_segment = f"{_OFFSET_ZERO}.log"
    return first_segment in names and disk.size(join(directory, first_segment)) > 0
