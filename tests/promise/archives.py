"""Write and unpack the archives of data directories, and run their readers."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

from blumfeld.testing import Cluster
from tests.helpers.own_network import fixed_ports, in_network_namespace

CONTENTS = "contents.json"
READER_TIMEOUT_S = 200.0


def new_cluster(directory: Path, kind: str, port: int, **arguments: Any) -> Cluster:
    """Return a cluster whose ports start at `port`. The metadata log stores them, so they can never change."""
    cluster = Cluster(3 if kind == "three" else 1, data=directory, port=port, timeout_s=60, **arguments)
    nodes = tuple(replace(node, controller_port=port + 50 + node.id) for node in cluster._plan.nodes)
    cluster._plan = replace(cluster._plan, nodes=nodes)
    return cluster


def write_archive(archive: str, kinds: Iterable[str], write: Callable[[Path, str], dict[str, Any]]) -> None:
    """Archive one data directory of each kind. `write` fills a directory and returns a listing of its contents."""
    with tempfile.TemporaryDirectory() as scratch:
        stored = {kind: write(Path(scratch, kind), kind) for kind in kinds}
        Path(scratch, CONTENTS).write_text(json.dumps(stored, indent=1))
        with tarfile.open(archive, "w:xz") as tar:
            for name in sorted(os.listdir(scratch)):
                tar.add(Path(scratch, name), name, filter=_anonymous)


def _anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = ""
    return entry


def unpack(release: str, directory: Path) -> dict[str, Any]:
    """Unpack a release's archive, and return the listing of each kind of data directory."""
    with tarfile.open(Path(__file__).with_name(f"data-{release}.tar.xz")) as tar:
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # Python has filters since 3.11.4.
        tar.extractall(directory)
    return json.loads((directory / CONTENTS).read_text(encoding="utf-8"))


def run_reader(module: str, action: str, directory: Path) -> Any:
    """Run a module of this package on an unpacked data directory, and return the JSON that it prints."""
    command = in_network_namespace(sys.executable, "-m", f"tests.promise.{module}", action, str(directory))
    with fixed_ports():
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, timeout=READER_TIMEOUT_S, check=True).stdout)
