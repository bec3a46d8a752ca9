"""Select the local cluster that an address or a data directory names, for `down`, `logs` and `status`."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from blumfeld.env.disk import DiskBusy, RealDisk
from blumfeld.launch.running.clusters import RUNNING, LocalCluster, local_hosts
from blumfeld.launch.running.conflicts import format_address
from blumfeld.launch.running.records import Address
from blumfeld.node.errors import port_owner
from blumfeld.node.plan import LOOPBACK
from blumfeld.node.ports import bind_error
from blumfeld.storage.directories.checkpoint import LOCK

CONNECT_TIMEOUT_S: Final = 1.0
_IPV6_LOOPBACK: Final = "::1"


class SelectionError(Exception):
    """An address or a directory names no single local cluster. The message states the cause and the fix."""


class NotRecorded(SelectionError):
    """An address or a directory belongs to a process that has no record. The message states only the cause."""


def clusters_at(clusters: Sequence[LocalCluster], address: Address) -> list[LocalCluster]:
    """Return the clusters with the best claim to `address`: a running node, or else a running cluster's node."""
    address = _recorded_address(clusters, address)
    matching = [cluster for cluster in clusters if cluster.nodes_at(address)]
    return [cluster for cluster in matching if _serves(cluster, address)] or _prefer_running(matching)


def clusters_in(clusters: Sequence[LocalCluster], directory: str) -> list[LocalCluster]:
    """Return the clusters that keep their data in `directory`."""
    path = os.path.realpath(directory)
    return [cluster for cluster in clusters if _keeps_data_in(cluster, path)]


def find_by_address(clusters: Sequence[LocalCluster], servers: Sequence[Address]) -> LocalCluster | None:
    """Return the cluster that has a node at one of `servers`. Raises SelectionError."""
    selected = []
    for address in servers:
        hosts, port = local_hosts(address[0]), address[1]
        if not hosts:
            raise SelectionError(
                f"{format_address(address)} is not an address of this machine. Choose a local cluster with --bootstrap "
                "or --data"
            )
        found = clusters_at(clusters, address)
        recorded = _recorded_address(clusters, address)
        if not any(_serves(cluster, recorded) for cluster in found) and any(is_in_use(host, port) for host in hosts):
            raise NotRecorded(f"{format_address(address)} belongs to {port_owner(port) or 'another process'}")
        selected += found
    return _only([cluster for cluster in clusters if cluster in selected])


def find_by_data(clusters: Sequence[LocalCluster], directory: str) -> LocalCluster | None:
    """Return the cluster that keeps its data in `directory`. Raises SelectionError and OSError."""
    path, selected = os.path.realpath(directory), clusters_in(clusters, directory)
    if not any(cluster.state == RUNNING for cluster in selected):
        check_unlocked([path, *Path(path).glob("*/")])
    return _only(selected)


def _recorded_address(clusters: Sequence[LocalCluster], address: Address) -> Address:
    """Return 127.0.0.1:PORT for the second address of a default listener, [::1]:PORT, and otherwise `address`.

    Records omit that address. A node has it only while it has no IP rules, and only if no other process came first.
    """
    host, port = address
    ipv4 = (LOOPBACK, port)
    nodes = [node for cluster in clusters for node in cluster.nodes_at(ipv4)]
    if not nodes or local_hosts(host) != {_IPV6_LOOPBACK}:
        return address
    if running := [node.entry.process for node in nodes if node.state == RUNNING and node.entry.process]:
        return ipv4 if any(_listens_at(process.pid, (_IPV6_LOOPBACK, port)) for process in running) else address
    is_taken = any(cluster.nodes_at(address) for cluster in clusters) or bind_error(_IPV6_LOOPBACK, port) is not None
    return address if is_taken else ipv4


def _listens_at(pid: int, address: Address) -> bool:
    import psutil

    with suppress(psutil.Error, OSError):
        process = psutil.Process(pid)
        sockets = process.net_connections("tcp6") if psutil.version_info >= (6,) else process.connections("tcp6")
        return any(each.status == psutil.CONN_LISTEN and each.laddr == address for each in sockets)
    return False


def _keeps_data_in(cluster: LocalCluster, path: str) -> bool:
    """Ignore an ended process whose node ID another has now, because it may have run a separate cluster."""
    current = [*(node.record for node in cluster.nodes), *(record for record in cluster.records if record.is_running)]
    return any(path in record.directories for record in current)


def _serves(cluster: LocalCluster, address: Address) -> bool:
    return any(node.state == RUNNING for node in cluster.nodes_at(address))


def _prefer_running(clusters: list[LocalCluster]) -> list[LocalCluster]:
    return [cluster for cluster in clusters if cluster.state == RUNNING] or clusters


def _only(selected: list[LocalCluster]) -> LocalCluster | None:
    clusters = _prefer_running(selected)
    if len(clusters) > 1 and clusters[0].state == RUNNING:
        raise SelectionError(
            f"more than one cluster matches ({' and '.join(cluster.bootstrap_servers for cluster in clusters)}). Give "
            "the address of one running node with --bootstrap, or one cluster's directory with --data"
        )
    return clusters[0] if clusters else None


def is_in_use(host: str, port: int) -> bool:
    """Return whether a process has a port of this machine."""
    if (error := bind_error(host, port)) is not None and error.errno == errno.EADDRINUSE:
        return True
    with suppress(OSError), socket.create_connection((host, port), CONNECT_TIMEOUT_S):
        return True  # a firewall rule forwards the port to a container
    return False


def check_unlocked(directories: Iterable[str | Path]) -> None:
    """Raise NotRecorded if a process holds the lock of one of the log directories."""
    for directory in directories:
        if os.path.exists(lock := os.path.join(directory, LOCK)):
            try:
                RealDisk().lock(lock).release()
            except DiskBusy:
                raise NotRecorded(f"Another process is still running on {directory}") from None
