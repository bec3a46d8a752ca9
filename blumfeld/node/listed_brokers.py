"""The file in which a node of a local cluster reports the brokers that its Metadata responses list.

A node is ready once it lists itself, but a cluster is ready only once its brokers list each other. The parent process
reads that from a file beside each ready file, because TLS or an advertised address can prevent a client connection.

The file maps the ID of each unfenced broker to its broker epoch. After a crash, a node can still list the registration
of an earlier process, which is about to be fenced. The epoch distinguishes it from the current one.

Invariant: a node creates the file before its ready file. Nothing waits for a node that has no such file.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from blumfeld.env.platform import system
from blumfeld.node.private_files import write_atomically

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import ClusterImage

SUFFIX: Final = ".brokers"


def write_listed_brokers(ready_file: str, cluster: ClusterImage) -> None:
    """Write the file that belongs to `ready_file` atomically, or remove the outdated one if that fails."""
    path = ready_file + SUFFIX
    epochs = {broker.id: broker.epoch for broker in cluster.brokers.values() if not broker.fenced}
    try:
        write_atomically(path, json.dumps(epochs))
    except OSError:
        with suppress(OSError):
            system.remove(path)


def list_each_other(ready_files: Mapping[int, str]) -> bool:
    """Return whether each of these nodes lists the current registrations of all of them. The keys are node IDs."""
    reports: dict[str, dict[str, int]] = {}
    for node_id, ready_file in ready_files.items():
        with suppress(OSError), open(ready_file + SUFFIX, encoding="utf-8", opener=system.open_shared) as file:
            reports[str(node_id)] = json.load(file)
    for broker_id, own_report in reports.items():
        epoch = own_report.get(broker_id)
        if epoch is None or any(report.get(broker_id) != epoch for report in reports.values()):
            return False
    return True
