"""The checks of existing data that run before a command changes any file.

The data must have a format that this release knows. `--data` must not point at the wrong level of a cluster's directory
tree, because a new, empty cluster would be created there, and the existing records would appear to be lost.
"""

from __future__ import annotations

import os
from collections.abc import Iterable

from blumfeld.node.plan import PLAN_FILE, Plan, PlanError, is_cluster_directory, is_log_directory, stored_cluster_id
from blumfeld.storage.directories.checkpoint import META_PROPERTIES, PARTITION_METADATA, decode_properties
from blumfeld.storage.directories.data_format import DATA_FORMAT_KEY, data_format_error


def check_data_format(directories: Iterable[str | None]) -> None:
    """Raise PlanError if a newer release has written to one of the log directories. None entries are skipped."""
    for directory in filter(None, directories):
        path = os.path.join(directory, META_PROPERTIES)
        try:
            with open(path, "rb") as file:
                recorded = decode_properties(file.read()).get(DATA_FORMAT_KEY)
        except (OSError, ValueError):  # whatever opens the directory reads the file again, and reports the error
            continue
        if message := data_format_error(recorded, path):
            raise PlanError(message)


def check_data_directory(data: str) -> None:
    """Raise PlanError if `data` points inside existing data instead of at a data directory, or at newer data.

    This rejects one broker's directory in a multi-broker cluster, a subdirectory of a log directory, and a partition
    directory.
    """
    path = os.path.abspath(data)
    parent_directory = os.path.dirname(path)
    if (plan := Plan.find(data)) is not None:
        check_data_format(node.directory for node in plan.nodes)
        return
    check_data_format([data])
    if is_log_directory(path):
        if (plan := Plan.find(parent_directory)) is not None and len(plan.nodes) > 1:
            node = os.path.basename(path)
            raise PlanError(
                f"{data} is the directory of one broker in the cluster at {parent_directory}. Use --data "
                f"{parent_directory} to start all brokers, and add --node {node} to start only this one"
            )
    elif is_log_directory(parent_directory):
        cluster_directory = os.path.dirname(parent_directory)
        raise PlanError(
            f"{data} is inside a broker's log directory. Use --data "
            f"{cluster_directory if is_cluster_directory(cluster_directory) else parent_directory}"
        )
    elif _is_partition(path):
        raise PlanError(f"{data} is the log of one partition, not a broker's data directory. Choose another --data")


def check_cluster_directory(data: str) -> None:
    """Raise PlanError unless `data` holds a cluster or is a suitable place for a new one."""
    check_data_directory(data)
    if is_log_directory(data) and not is_cluster_directory(data):
        cluster_directory = os.path.dirname(os.path.abspath(data))
        fix = (
            f"Use {cluster_directory}"
            if is_cluster_directory(cluster_directory)
            else f"Start it with `blumfeld up --data {data}`"
        )
        raise PlanError(
            f"{data} holds the logs of one broker, so it cannot be the directory of a cluster. {fix}, or choose "
            "another directory"
        )


def check_new_plan(plan: Plan, data: str) -> None:
    """Raise PlanError if the directory of a new cluster already contains node directories of another cluster."""
    names = os.listdir(data) if os.path.isdir(data) else []
    nodes = [name for name in names if name.isdecimal() and is_log_directory(os.path.join(data, name))]
    for name in sorted(nodes, key=int):
        directory = os.path.join(os.path.abspath(data), name)
        if (found := stored_cluster_id(directory)) not in (None, plan.cluster_id):
            hint = f", or use --data {directory}" if len(nodes) == 1 else ""
            raise PlanError(
                f"{data} has the logs of broker {name} of the cluster {found}, but its {PLAN_FILE} file is "
                f"missing. Restore that file from a backup{hint}"
            )


def holds_only_metadata(path: str) -> bool:
    """Return whether `path` is the separate `metadata.log.dir` of a node whose log directories are elsewhere."""
    from blumfeld.node.formatting import METADATA_DIRECTORY

    return not is_log_directory(path) and _is_partition(os.path.join(path, METADATA_DIRECTORY))


def _is_partition(path: str) -> bool:
    try:
        with os.scandir(path) as entries:
            return any(
                entry.name == PARTITION_METADATA or (entry.name[:20].isdigit() and entry.name[20:] == ".log")
                for entry in entries
            )
    except FileNotFoundError:
        return False
