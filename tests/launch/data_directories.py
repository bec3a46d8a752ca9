"""Creates data directories and fills small disks."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.launch.brokers import running
from tests.launch.mounts import Mounts


@contextmanager
def small_disk(directory: Path, size: str = "3m") -> Iterator[Mounts]:
    """Mount a tmpfs of the given size at `directory`."""
    directory.mkdir()
    with Mounts(f"mount -t tmpfs -o size={size} tmpfs '{directory}'") as mounts:
        yield mounts


def create_data_directory(root: Path) -> Path:
    """Create the data directory of a stopped broker that holds one record."""
    data = root / "data"
    with running(root, "--data", str(data)) as broker:
        broker.kafka.topic("t")
        broker.kafka.produce("t", b"kept")
    return data


def fill(path: Path) -> None:
    """Write to `path` until the disk is full."""
    with path.open("wb", buffering=0) as ballast:
        for size in (1 << 16, 1 << 12, 1):
            try:
                while ballast.write(bytes(size)):
                    pass
            except OSError:
                continue
