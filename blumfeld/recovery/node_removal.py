"""Remove a decommissioned node from the `cluster.json` of an `up --data DIR` cluster. No data is deleted."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace
from itertools import count

from blumfeld.env.disk import DiskBusy, RealDisk
from blumfeld.node.plan import FORMATTED_MARKER_SUFFIX, PLAN_FILE, Plan, PlanError, is_cluster_directory
from blumfeld.storage.directories.checkpoint import LOCK


def check_node(data: str, node_id: int, cluster_id: str | None) -> None:
    """Raise PlanError if the node cannot be removed from the `cluster.json` in `data`.

    The file must belong to the cluster `cluster_id`, and must list this node and at least one other.
    """
    if not is_cluster_directory(data):
        raise PlanError(f"{data} has no {PLAN_FILE}. Specify the directory that was given to `blumfeld up --data`")
    plan = Plan.load(os.path.join(data, PLAN_FILE))
    if plan.cluster_id != cluster_id:
        raise PlanError(
            f"{data} belongs to cluster {plan.cluster_id}, but the bootstrap server belongs to cluster {cluster_id}. "
            "Set --data and --bootstrap to the same cluster"
        )
    nodes = [node.id for node in plan.nodes]
    if node_id not in nodes:
        raise PlanError(f"{data} has no node {node_id}: its nodes are {', '.join(map(str, nodes))}")
    if len(nodes) == 1:
        raise PlanError(
            f"cannot remove node {node_id} from {data}, because it is the only node stored there. Run this command "
            "without --data, and do not start a broker from that directory afterwards"
        )


def remove_node(data: str, node_id: int) -> str | None:
    """Remove a stopped node from `cluster.json` and rename its directory, so that a new node can reuse the ID.

    Returns:
        The new path of the directory, or None if the node had none.

    Raises:
        PlanError: The node is still running.
    """
    path = os.path.join(data, PLAN_FILE)
    plan = Plan.load(path)
    directory = os.path.join(data, str(node_id))
    if os.path.exists(lock := os.path.join(directory, LOCK)):
        try:
            RealDisk().lock(lock).release()
        except DiskBusy:
            raise PlanError(f"node {node_id} is still running ({lock} is locked): stop the node and retry") from None
    replace(plan, nodes=tuple(node for node in plan.nodes if node.id != node_id)).save(path)
    with suppress(FileNotFoundError):
        os.remove(directory + FORMATTED_MARKER_SUFFIX)
    if not os.path.exists(directory):
        return None
    names = (f"{directory}-decommissioned{f'-{number}' if number > 1 else ''}" for number in count(1))
    renamed = next(name for name in names if not os.path.exists(name))
    os.rename(directory, renamed)
    return renamed
