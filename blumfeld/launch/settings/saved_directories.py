"""The checks of a single node whose saved settings keep its data outside the `--data` directory.

Such a node has no other node to copy from. If it started while its disk is not mounted, it would create an empty
cluster, which would hide the real data at every later start.
"""

from __future__ import annotations

import os

from blumfeld.config.kafka_config import parse_settings
from blumfeld.config.values import split_list
from blumfeld.launch.settings.saved_settings import Settings, of_cluster
from blumfeld.node.plan import Plan, PlanError, is_log_directory, stored_cluster_id
from blumfeld.storage.directories.checkpoint import RECOVERY_POINTS

_LOGS = "log.dirs"
_METADATA = "metadata.log.dir"
_RECOVER = "If the metadata is lost, run `blumfeld recover quorum` to recreate the topics from their logs"


def check_saved_directories(plan: Plan, changes: Settings, *, prefers_own: bool, grows: bool = False) -> None:
    """Raise PlanError if a start of the saved `plan` with `changes` would not find the data of its only node.

    `prefers_own` is true if data in the node's directory inside `--data` takes precedence over the saved `log.dirs`.
    """
    own = plan.nodes[0].directory
    if len(plan.nodes) > 1 or own is None:
        return
    saved = of_cluster(plan)
    wanted = saved.updated_with(changes)
    log_dirs, roots = _paths(wanted, _LOGS), _paths(wanted, _METADATA)
    if (prefers_own or grows) and is_log_directory(own) and not _paths(changes, _LOGS):
        log_dirs = []
    if log_dirs and log_dirs[0] in _paths(saved, _LOGS):
        # The first directory has the metadata by default. While that survives, the node handles the loss of a disk.
        if all(stored_cluster_id(path) != plan.cluster_id for path in (log_dirs if roots else log_dirs[:1])):
            how = f"To start empty on purpose, give an unused path, or replace the setting with `--unset {_LOGS}`"
            if any(stored_cluster_id(path) == plan.cluster_id for path in log_dirs):
                how = f"{_RECOVER}. {how}"
            raise PlanError(f"{_describe_loss(_LOGS, log_dirs[0], own)}. {how}")
        if grows and log_dirs != [own]:
            raise PlanError(
                f"Cannot add brokers while the data is in the saved {_LOGS}, because each node of a larger cluster "
                f"uses a directory inside --data. Nothing was changed. Move the contents of {log_dirs[0]}, and the "
                f"partition directories of any other log directory, to {own} first"
            )
    if roots and roots == _paths(saved, _METADATA) and not grows:
        from blumfeld.node.formatting import METADATA_DIRECTORY

        has_run = any(os.path.exists(os.path.join(path, RECOVERY_POINTS)) for path in log_dirs or [own])
        if has_run and not os.path.exists(os.path.join(roots[0], METADATA_DIRECTORY)):
            raise PlanError(f"{_describe_loss(_METADATA, roots[0], own)}. {_RECOVER}")


def lacks_saved_log_directory(plan: Plan) -> bool:
    """Return whether `plan` has a saved `log.dirs` whose first directory is not formatted."""
    return any(not is_log_directory(path) for path in _paths(of_cluster(plan), _LOGS)[:1])


def unused_directory_warnings(settings: Settings, used: str) -> list[str]:
    """Return a warning if `settings` have a `log.dirs` without the log directory `used`."""
    saved = _paths(settings, _LOGS)
    if not saved or os.path.realpath(used) in map(os.path.realpath, saved):
        return []
    warning = (
        f"the saved {_LOGS}={','.join(saved)} is not used, because {used} holds this node's data. If topics are "
        f"missing, stop the node and move {used} elsewhere. Otherwise remove the setting with --unset {_LOGS}"
    )
    return [warning]


def _paths(settings: Settings, name: str) -> list[str]:
    """Return the absolute paths in a setting, or none if a config provider supplies them."""
    text = parse_settings(settings.values).get(name, "").strip()
    if not text or "${" in text:
        return []
    return [os.path.abspath(path) for path in (split_list(text) if name == _LOGS else [text])]


def _describe_loss(name: str, path: str, own: str) -> str:
    return (
        f"{path}, the saved {name} of {os.path.dirname(own)}, does not hold this cluster's data. Nothing was changed. "
        f"Mount or restore that directory, or give its new path with `--set {name}=PATH`"
    )
