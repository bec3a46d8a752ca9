"""What a cluster has, emptied, saved and there again: `cluster.reset()` and `blumfeld snapshot` come here.

Takes the control ports of all brokers, and asks them what `client/admin/snapshots.py` says.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.client.admin import snapshots
from blumfeld.testing.controlling import ControlRefused

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.testing.controlling import Control


def reset(nodes: Sequence[Control]) -> None:
    """Remove all topics, groups, transactions and configs."""
    _take(snapshots.reset(nodes))


def save(nodes: Sequence[Control], name: str) -> None:
    """Have every broker keep what it has."""
    _take(snapshots.save(nodes, name))


def restore(nodes: Sequence[Control], name: str) -> None:
    """Have again what was saved."""
    _take(snapshots.restore(nodes, name))


def _take(steps: snapshots.Steps[Control]) -> None:
    try:
        node, verb, what = next(steps)
        while True:
            try:
                answer: Any = node.ask(verb, **what)
            except BaseException as error:  # noqa: BLE001  the steps end as they have to, and raise it
                node, verb, what = steps.throw(error)
            else:
                node, verb, what = steps.send(answer)
    except StopIteration:
        return
    except snapshots.Impossible as error:
        raise ControlRefused(str(error)) from error
