"""Prepares a replica with a damaged metadata log to fetch the log again from the other voters.

The damaged log may have been part of the majority that committed its records. The replica therefore records where that
log ended (the vote floor) and, until it has caught up, votes as if it still had that log
(`cluster/raft/eligibility.py`).
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from blumfeld.cluster.raft import quorum_state
from blumfeld.cluster.raft.io import backups, marker_files
from blumfeld.cluster.raft.io.salvage import Salvaged, salvage
from blumfeld.env import paths

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core.voters import VoterSet
    from blumfeld.env.disk import Disk
    from blumfeld.env.environment import Env

_log = logging.getLogger("blumfeld.cluster.raft.healing")

MAX_DAMAGED_BACKUPS = 5


def discard_damaged_log(
    env: Env, directory: str, error: Exception, *, node_id: int, static_voters: VoterSet, has_other_servers: bool
) -> bool:
    """Back up and delete a damaged metadata log, so that it can be fetched again from other voters.

    Return whether that was done. Nothing is changed if no other voter can supply the log.

    Args:
        error: the damage that was found.
        has_other_servers: whether the configuration names other controllers. It is used if no voter set is readable.
    """
    disk = env.disk
    found = salvage(disk, directory)
    earlier_floor = marker_files.read(disk, directory, marker_files.VOTE_FLOOR)
    if earlier_floor is None and not has_other_voters(found, node_id, static_voters, has_other_servers):
        return False
    backup = backups.back_up(env, directory, backups.DAMAGED)
    floor = max(found.end, earlier_floor or marker_files.START, key=marker_files.in_log_order)
    disk.write_file_atomically(paths.join(directory, marker_files.VOTE_FLOOR), marker_files.encode(floor))
    is_state_damaged = isinstance(error, quorum_state.CorruptQuorumStateError)
    backups.clear(
        disk, directory, keep=[marker_files.VOTE_FLOOR, *(() if is_state_damaged else (quorum_state.FILE_NAME,))]
    )
    _remove_outdated_backups(disk, directory, backup)
    _log.warning(
        "The metadata log is damaged: %s. The log was moved to %s and will be fetched again from the other controllers."
        " If no other controller has the log, stop all nodes and run `blumfeld recover quorum` on this node",
        error,
        backup,
    )
    return True


def has_other_voters(found: Salvaged, node_id: int, static_voters: VoterSet, has_other_servers: bool) -> bool:
    """Return whether another voter can supply the records of a damaged log, of which `found` is the readable part."""
    voters = found.voters.ids or static_voters.ids
    return bool(voters - {node_id}) if voters else has_other_servers


def _remove_outdated_backups(disk: Disk, directory: str, latest: str) -> None:
    """Delete backups of damaged metadata logs until at most `MAX_DAMAGED_BACKUPS` remain.

    The backup at the path `latest` is always kept. Of the others, those with the most up-to-date logs are kept.
    """
    earlier = [p for p in backups.list_backups(disk, directory) if p.endswith(backups.DAMAGED) and p != latest]
    if len(earlier) >= MAX_DAMAGED_BACKUPS:
        earlier.sort(key=lambda path: marker_files.in_log_order(salvage(disk, path).end), reverse=True)
        for path in earlier[MAX_DAMAGED_BACKUPS - 1 :]:
            disk.remove_tree(path)
