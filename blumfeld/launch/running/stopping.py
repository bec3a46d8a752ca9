"""Stop the recorded processes of a local cluster. POSIX only.

Invariant: only a process whose ID and start time are in a record gets a signal. The owner of a port or of a lock is
looked up only to explain why nothing was stopped.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import psutil

from blumfeld.launch.running import cleanup
from blumfeld.launch.running.clusters import RUNNING, LocalCluster, known_clusters
from blumfeld.launch.running.records import (
    CLUSTER_STOP,
    STOP_REQUEST,
    Process,
    Record,
    ended_path,
    read_record,
    read_records,
    record_path,
)
from blumfeld.launch.running.selection import NotRecorded, check_unlocked
from blumfeld.node.errors import StartError

STOP_TIMEOUT_S: Final = 90.0
POLL_S: Final = 0.01


class StopError(Exception):
    """A process cannot be stopped, or does not respond. The message states the cause and the fix."""


def stop_cluster(cluster: LocalCluster, *, kill: bool, warn: Callable[[str], None] = lambda text: None) -> list[int]:
    """Stop all processes of a cluster, and return the IDs of the nodes that were running.

    Raises StopError and NotRecorded.
    """
    running = [record for record in cluster.records if record.is_running]
    # The supervisor comes first, so that it does not report the other nodes' exit as a failure.
    processes = [record.process for record in sorted(running, key=lambda record: not record.is_supervisor)]
    for record in running:
        if kill or not record.process.is_running:  # otherwise a supervisor stops its own children
            processes += [node.process for node in record.nodes if node.process is not None]
        with suppress(OSError):  # a full disk must not prevent the stop
            record_path(record.process, CLUSTER_STOP).touch()
    supervisor, began = None if kill else cluster.supervisor, time.monotonic()
    stopped = [node.entry.id for node in cluster.nodes if node.state == RUNNING]
    children = [node.entry.id for node in cluster.nodes if node.state == RUNNING and node.record == supervisor]
    _end(processes, kill=kill)
    failures = [] if supervisor is None else _describe_failures(supervisor, children)
    cleanup.forget(cluster.records)
    check_unlocked(directory for record in running for directory in record.directories)
    if failures:
        raise StopError("\n".join(["The cluster has stopped, but not cleanly:", *failures]))
    if supervisor is not None and children and time.monotonic() - began >= supervisor.stop_timeout_s:
        warn(
            "a node may have been killed, because an earlier release started this cluster, and its supervisor waits "
            f"only {supervisor.stop_timeout_s:.0f} s for a node. Such a node recovers its logs at its next start."
        )
    return stopped


def _describe_failures(supervisor: Record, node_ids: Sequence[int]) -> list[str]:
    """Return a line for each of these children that the supervisor, which has exited, has recorded as dead."""
    with suppress(OSError):
        if (last := read_record(ended_path(supervisor.process))) is not None:
            return [f"  node {node.id}: {node.cause}" for node in last.nodes if node.id in node_ids and node.cause]
    return []


def stop_spare_supervisor(own: Record, others: list[Record]) -> list[Record]:
    """Stop a spare supervisor of the data of `own` if none of its cluster's nodes runs. Return the rest of `others`.

    Raises StartError.
    """
    spare = next((other for other in others if other.is_spare and set(own.directories) & set(other.directories)), None)
    if spare is None:
        return others
    for cluster in known_clusters():
        if any(record.process == spare.process for record in cluster.records) and not cluster.has_running_node:
            try:
                stop_cluster(cluster, kill=False)
            except (StopError, NotRecorded) as error:
                raise StartError(str(error)) from error
            return [other for other in others if other != spare]
    return others


def stop_node(cluster: LocalCluster, node_id: int, *, kill: bool) -> list[int]:
    """Stop one node so that it stays stopped, and return its ID if it was running.

    Raises StopError, NotRecorded and OSError.
    """
    known = [node.entry.id for node in cluster.nodes]
    if node_id not in known and all(record.has_all_nodes for record in cluster.records):
        raise StopError(f"Node {node_id} does not exist: this cluster has the nodes {', '.join(map(str, known))}")
    if (supervisor := cluster.supervisor) is not None and any(node.id == node_id for node in supervisor.nodes):
        ask_supervisor(supervisor.process, STOP_REQUEST, node_id)
    owners = {record.process for record in cluster.records}
    current = [record for record in read_records() if record.process in owners]  # the node may just have restarted
    running = [n.process for record in current for n in record.nodes if n.id == node_id and n.process and n.is_running]
    _end(running, kill=kill)
    for record in current:
        if record.process in running:
            cleanup.note_stopped(record)
    if running and all(record.process in running for record in current):  # the cluster has stopped, and has not died
        cleanup.forget(cluster.records)
    if not running:
        check_unlocked(os.path.join(path, str(node_id)) for record in current for path in record.directories[:1])
    return [node_id] if running else []


def ask_supervisor(supervisor: Process, kind: str, node_id: int) -> None:
    """Send a supervisor a request about a node, and wait for its confirmation. Raises StopError and OSError."""
    request = record_path(supervisor, f"{kind}{node_id}")
    request.touch()
    try:
        if sys.platform != "win32":
            _signal(supervisor, signal.SIGCONT)
        if not wait_for(lambda: not request.exists() or not supervisor.is_running):
            raise StopError(
                f"Node {node_id} was left as it is, because its supervisor (pid {supervisor.pid}) did not respond "
                f"within {STOP_TIMEOUT_S:.0f} s. Try again once the cluster is ready, or stop the whole cluster"
            )
    finally:
        request.unlink(missing_ok=True)


def _end(processes: Sequence[Process], *, kill: bool) -> None:
    """Signal `processes`, and wait until they and their children, such as the registry, have released their ports."""
    awaited = list(processes)
    for process in processes:
        with suppress(psutil.Error, OSError):
            if process.is_running:
                awaited += [Process.of(child.pid) for child in psutil.Process(process.pid).children()]
    if sys.platform != "win32":
        for process in processes:
            _signal(process, signal.SIGKILL if kill else signal.SIGTERM)
            _signal(process, signal.SIGCONT)  # a suspended process cannot shut down
    if not wait_for(lambda: not any(process.is_running for process in awaited)):
        pids = ", ".join(sorted({str(process.pid) for process in awaited if process.is_running}))
        fix = "" if kill else ". Repeat the command to keep waiting. Add --kill to stop them without a clean shutdown"
        raise StopError(f"The processes {pids} are still running after {STOP_TIMEOUT_S:.0f} s{fix}")


def _signal(process: Process, number: int) -> None:
    with suppress(ProcessLookupError):
        if process.is_running:
            os.kill(process.pid, number)


def wait_for(condition: Callable[[], bool]) -> bool:
    """Wait for at most `STOP_TIMEOUT_S` until `condition` holds, and return whether it does."""
    deadline = time.monotonic() + STOP_TIMEOUT_S
    while not (is_met := condition()) and time.monotonic() < deadline:
        time.sleep(POLL_S)
    return is_met
