"""Describe and change the log levels of this process at run time (KIP-412).

The loggers are `root` and those named `blumfeld.*`. Levels use Apache Kafka's names, and changes last until the process
exits.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.api.alter_configs import Operation
from blumfeld.cluster.controller.decision import NO_ERROR, ApiError
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest

ROOT: Final = "root"
_PACKAGE: Final = "blumfeld"
_RETIRED: Final = ("blumfeld.coordinator.patterns",)
"""Loggers of earlier releases that no longer log anything. Scripts that set their level must not fail."""
_IMPORTED_LATER: Final = (
    "blumfeld.cluster.fetcher",
    "blumfeld.cluster.replication",
    "blumfeld.coordinator.group.rebalance",
    "blumfeld.coordinator.internal_topic",
    "blumfeld.coordinator.runtime",
    "blumfeld.storage.compaction",
    "blumfeld.storage.looking_up",
)
"""Loggers of core components that are imported on first use. Their levels can be set before that."""
_ALIASES: Final = {
    "blumfeld.broker.connection_limits": "blumfeld.broker.admission",
    "blumfeld.broker.auto_topic_creation": "blumfeld.broker.auto_creation",
    "blumfeld.broker.tls_listener": "blumfeld.broker.encryption",
    "blumfeld.broker.file_sender": "blumfeld.broker.stream",
    "blumfeld.cluster.controller.quorum_controller": "blumfeld.cluster.controller.shell",
    "blumfeld.cluster.controller.liveness_probe": "blumfeld.cluster.controller.watch",
    "blumfeld.cluster.log_dir_mover": "blumfeld.cluster.moves",
    "blumfeld.cluster.log_dir_move": "blumfeld.cluster.moving",
    "blumfeld.cluster.raft.network_channel": "blumfeld.cluster.raft.calls",
    "blumfeld.cluster.raft.effect_executor": "blumfeld.cluster.raft.carrying",
    "blumfeld.cluster.raft.damaged_log": "blumfeld.cluster.raft.healing",
    "blumfeld.coordinator.marker_sender": "blumfeld.coordinator.marking",
    "blumfeld.coordinator.partition_verifier": "blumfeld.coordinator.verifying",
    "blumfeld.launch.broker_server": "blumfeld.launch.broker_role",
    "blumfeld.storage.append": "blumfeld.storage.appending",
    "blumfeld.storage.log_loader": "blumfeld.storage.loading",
    "blumfeld.storage.timestamp_lookup": "blumfeld.storage.looking_up",
    "blumfeld.storage.read": "blumfeld.storage.reading",
    "blumfeld.storage.batch_recovery": "blumfeld.storage.recalling",
}
"""Standard names for the loggers whose original names do not identify their component. Both names set one level."""
_LEVELS: Final = {
    "FATAL": logging.CRITICAL,
    "ERROR": logging.ERROR,
    "WARN": logging.WARNING,
    "INFO": logging.INFO,
    "DEBUG": logging.DEBUG,
    "TRACE": logging.DEBUG // 2,
}

_log = logging.getLogger("blumfeld.broker.loggers")


def levels() -> dict[str, str]:
    """Return the effective level of each logger by name."""
    return {name: _name(_logger(name).getEffectiveLevel()) for name in (ROOT, *sorted(_names()))}


def change_levels(
    changes: Iterable[IncrementalAlterConfigsRequest.Resource.Config], *, validate_only: bool
) -> ApiError:
    """Set or clear log levels atomically.

    If one change is invalid, return its error and leave all levels unchanged. With `validate_only`, check the changes
    without applying them.
    """
    changes = list(changes)
    for change in changes:
        error = _validate_change(change.name, change.config_operation, change.value)
        if error is not None:
            return error
    for change in changes if not validate_only else ():
        level = _LEVELS[change.value] if change.value and change.config_operation == Operation.SET else logging.NOTSET
        _logger(change.name).setLevel(level)
        _log.warning("Log level of %s changed to %s", change.name, levels()[change.name])
    return NO_ERROR


def _names() -> set[str]:
    """Return the names of the `blumfeld` logger and all loggers below it."""
    known = (*logging.root.manager.loggerDict, *_RETIRED, *_IMPORTED_LATER)
    names = {name for name in known if name == _PACKAGE or name.startswith(_PACKAGE + ".")}
    return names | {alias for alias, original in _ALIASES.items() if original in names}


def _logger(name: str) -> logging.Logger:
    return logging.getLogger(None if name == ROOT else _ALIASES.get(name, name))


def _name(level: int) -> str:
    """Convert a Python log level to a Kafka level name.

    A level that lies between two Kafka levels gets the name of the more severe one.
    """
    return min((name for name, value in _LEVELS.items() if value >= level), key=_LEVELS.__getitem__, default="FATAL")


def _validate_change(name: str, operation: int, level: str | None) -> ApiError | None:
    if operation not in (Operation.SET, Operation.DELETE):
        known = operation in tuple(Operation)
        description = f"{Operation(operation).name} operation" if known else f"Unknown operation type {operation}"
        return ApiError(ErrorCode.INVALID_REQUEST, f"{description} is not allowed for the BROKER_LOGGER resource")
    if name != ROOT and name not in _names():
        return ApiError(ErrorCode.INVALID_CONFIG, f"Logger {name} does not exist!")
    if operation == Operation.SET and level not in _LEVELS:
        valid = ", ".join(sorted(_LEVELS))
        return ApiError(
            ErrorCode.INVALID_CONFIG,
            f"Cannot set the log level of {name} to {level} as it is not a supported log level."
            f" Valid log levels are {valid}",
        )
    if operation == Operation.DELETE and name == ROOT:
        return ApiError(ErrorCode.INVALID_REQUEST, f"Removing the log level of the {ROOT} logger is not allowed")
    return None
