"""Data directories written by commit 99e4cb30 (version 0.4.0, data format 9).

The writers of earlier releases fill two of the archive's clusters, and their tests read them: `logs` has compacted and
deleted records, and `secured` has transactions and groups.

The broker `gap` has what this release added: an `extent-checkpoint` with the gap that a deleted segment left. The same
log has aborted transactions that span segments.

`python -m tests.promise.data_0_4_0 write ARCHIVE` creates the archive and must run with the release's own code.
`read DIRECTORY` opens `gap` twice, and prints the results as JSON.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

from blumfeld.testing import Cluster
from tests.promise import data_0_1_0, data_0_1_0_2
from tests.promise.archives import new_cluster, write_archive
from tests.promise.data_0_1_0 import INFINITE_RETENTION, NOTHING_EXPIRES, TIME_MS

FIRST_PORT = 12_100
SEGMENT_MS = 1000
EARLIER_WRITERS = {"logs": (data_0_1_0, "three"), "secured": (data_0_1_0_2, "three")}


def _contents(directory: Path) -> dict[str, Any]:
    """Start the broker, and return its records and whether it reported a loss."""
    with Cluster(data=directory, config=NOTHING_EXPIRES, timeout_s=60) as cluster:
        stored = {
            name: [[r.offset, r.value.decode()] for r in cluster.kafka.consume("orders", read_committed=is_committed)]
            for name, is_committed in (("all", False), ("committed", True))
        }
        return {**stored, "reports loss": "has lost records" in cluster.logs}


def _write(directory: Path, kind: str) -> dict[str, Any]:
    if kind in EARLIER_WRITERS:
        module, its_kind = EARLIER_WRITERS[kind]
        return module.write_cluster(directory, its_kind)
    with new_cluster(directory, "one", FIRST_PORT, config={"log.index.size.max.bytes": "4096"}) as cluster:
        kafka = cluster.kafka
        kafka.topic("orders", partitions=1, config={**INFINITE_RETENTION, "segment.ms": str(SEGMENT_MS)})
        for number, value in enumerate(("first", "lost", "third")):
            kafka.produce("orders", value, timestamp=TIME_MS + 2 * SEGMENT_MS * number)
        for value in ("aborted", "committed", "aborted"):
            with kafka.transaction("billing") as transaction:
                transaction.produce("orders", value, timestamp=TIME_MS)
                if value == "aborted":
                    transaction.abort()
    (directory / "1" / "orders-0" / f"{1:020}.log").unlink()
    assert _contents(directory)["reports loss"]
    return _contents(directory)


def write(archive: str) -> None:
    """Create the archive."""
    write_archive(archive, ["gap", *EARLIER_WRITERS], _write)


def read(directory: str) -> None:
    """Print the contents after a first start, and after a second start without any index files."""
    first = _contents(Path(directory))
    for index in Path(directory).glob("*/*/*index"):
        index.unlink()
    print(json.dumps([first, _contents(Path(directory))]))


if __name__ == "__main__":
    {"write": write, "read": read}[sys.argv[1]](sys.argv[2])
