"""Reset, save and restore a cluster's state, for `Cluster` and `blumfeld snapshot`.

`client/admin/snapshots.py` generates the sequence of control requests for each operation. This module sends those
requests to the brokers' control ports.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.client.admin import snapshots
from blumfeld.control.client import ControlError
from blumfeld.env.unpatched import real_time, sleep

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.control.client import Control


def reset(nodes: Sequence[Control]) -> None:
    """Delete all topics, groups, transactions, dynamic configs and quotas."""
    _run_steps(snapshots.reset(nodes))


def save(nodes: Sequence[Control], name: str) -> None:
    """Save a snapshot on every broker."""
    _run_steps(snapshots.save(nodes, name))


def restore(nodes: Sequence[Control], name: str) -> None:
    """Restore a snapshot on every broker."""
    _run_steps(snapshots.restore(nodes, name))


def _run_step(step: snapshots.Step[Control] | None) -> Any:
    if step is None:
        sleep(snapshots.RETRY_S)
        return real_time.monotonic()
    node, endpoint, arguments = step
    return node.call(endpoint, **arguments)


def _run_steps(steps: snapshots.Steps[Control]) -> None:
    try:
        step = next(steps)
        while True:
            try:
                response = _run_step(step)
            except BaseException as error:  # noqa: BLE001  the generator cleans up and re-raises the error
                step = steps.throw(error)
            else:
                step = steps.send(response)
    except StopIteration:
        return
    except snapshots.SnapshotError as error:
        raise ControlError(str(error)) from error
