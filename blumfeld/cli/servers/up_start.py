"""The start of `blumfeld up`: claim the directories and ports, create the services, and run the nodes."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.launch.running.records import Record
    from blumfeld.launch.settings.resolution import Resolved


def advise_restarts(member: Record) -> list[str]:
    from blumfeld.launch.running.clusters import known_clusters
    from blumfeld.launch.running.guidance import advise_restarts

    return advise_restarts(c for c in known_clusters() if any(own.process == member.process for own in c.records))


def new_data_notes(data: str, resolved: Resolved) -> tuple[str, ...]:
    """Return a banner line if no node has stored anything in `data`, because a mistyped path looks like lost data."""
    from blumfeld.node.plan import is_log_directory

    directories = (*resolved.config.log_dirs, *(node.directory for node in resolved.plan.nodes))
    if any(directory and is_log_directory(directory) for directory in directories):
        return ()
    created = "node" if resolved.cluster_directory is None else "cluster"  # such a node may join other nodes
    return (f"  new {created}  {os.path.abspath(data)} held no data; if you expected existing topics, check --data",)
