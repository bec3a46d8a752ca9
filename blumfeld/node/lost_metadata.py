"""The check that keeps a sole controller from starting a new cluster beside the partition logs of its old one.

A broker creates a partition log only after the metadata has the partition, so such a log proves that empty metadata was
lost or is not mounted. A new cluster would rename the logs to stray logs, and their partitions would restart at offset
0 once the metadata is back.

Invariant: the check writes nothing, and precedes the node's first write.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.config.listeners import parse_voters
from blumfeld.env.paths import join, parent
from blumfeld.node.advertised_addresses import is_own_quorum
from blumfeld.node.errors import StartError
from blumfeld.node.formatting import METADATA_DIRECTORY, initial_voters, is_blank, metadata_directory
from blumfeld.storage.directories.checkpoint import META_PROPERTIES, decode_properties
from blumfeld.storage.directories.contents import has_metadata_records, has_partition_logs

if TYPE_CHECKING:
    from collections.abc import Iterable, Set

    from blumfeld.config.kafka_config import Config
    from blumfeld.config.listeners import Listeners
    from blumfeld.env.disk import Disk
    from blumfeld.env.environment import Env
    from blumfeld.node.plan import Plan


async def check_metadata_present(plan: Plan, node_id: int, config: Config, listeners: Listeners, env: Env) -> None:
    """Raise StartError if a controller has partition logs, but no metadata and no quorum to fetch it from.

    Raises OSError if the metadata directory cannot be read.
    """
    disk, root = env.disk, parent(metadata_directory(config))
    log_dir = _find_own_logs(disk, config, node_id)
    if log_dir is None or has_metadata_records(disk, root):
        return
    if await _voter_ids(plan, node_id, config, listeners, env) != {node_id}:
        return
    if has_grown_from(plan, node_id, disk):
        return
    raise StartError(
        f"Node {node_id} cannot start: it is the only controller and has partition logs in {log_dir}, but no metadata "
        f"in {metadata_directory(config)}. Nothing was changed. {_advise(disk, config, root)}. "
        "To discard all topics and start a new cluster instead, empty all log directories "
        f"(on this node: {', '.join(config.log_dirs)})"
    )


def has_grown_from(plan: Plan, node_id: int, disk: Disk) -> bool:
    """Return whether a local cluster began with only this node, and a node that was added has the metadata."""
    others = [node for node in plan.nodes if node.id != node_id]
    return all(node.joins for node in others) and _find_metadata(disk, (node.directory for node in others)) is not None


def _find_own_logs(disk: Disk, config: Config, node_id: int) -> str | None:
    """Return the first directory that has partition logs of this node.

    The cluster ID is not compared, because a node whose first directory is empty may have generated a new one.
    """
    for path in config.log_dirs:
        with suppress(OSError, ValueError, KeyError):  # The log manager reports a directory that it cannot use.
            identity = decode_properties(disk.read_file(join(path, META_PROPERTIES)))
            if identity["node.id"] == str(node_id) and has_partition_logs(disk, path):
                return path
    return None


async def _voter_ids(plan: Plan, node_id: int, config: Config, listeners: Listeners, env: Env) -> Set[int]:
    """Return the voters with which a node without metadata would start. A node that joins a quorum has none."""
    directory = metadata_directory(config)
    if is_blank(env.disk, directory):
        is_alone = await is_own_quorum(config, listeners, env.network.names)
        voters = initial_voters(plan, node_id, config, plan.node(node_id).directory_id, is_alone=is_alone)
    else:
        from blumfeld.cluster.raft.io.salvage import salvage

        voters = salvage(env.disk, directory).voters
    return voters.ids or {voter.id for voter in parse_voters(config)}


def _find_metadata(disk: Disk, roots: Iterable[str | None]) -> str | None:
    for root in filter(None, roots):
        with suppress(OSError):
            if has_metadata_records(disk, root):
                return root
    return None


def _advise(disk: Disk, config: Config, root: str) -> str:
    if found := _find_metadata(disk, config.log_dirs):
        if config.optional_str("metadata.log.dir"):
            return f"{found} has a metadata log. Move its {METADATA_DIRECTORY} to {root}, or unset metadata.log.dir"
        return f"{found} has a metadata log. List that directory first in log.dirs"
    return (
        f"Mount or restore {root}. If the metadata is lost, recreate the topics from their logs: run "
        "`blumfeld recover quorum --execute` with this node's --data or configuration. If another broker or a backup "
        "has a copy of the metadata, add it with --metadata. For a container, replace `blumfeld` with "
        f"`docker compose run --rm SERVICE`, and keep {root} on a volume"
    )
