"""Undo a test's changes to brokers when a `with` block ends or when the test ends.

The pytest plugin calls `undo_all` after each test. Without pytest, a change that is never undone lasts until
`Cluster.stop`.

A request that a fault has delayed stays delayed after the fault's `with` block, because the test may measure the delay
afterwards. `release_held` ends such waits once the test has been judged.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container
from contextlib import ExitStack
from typing import Any, Self

from blumfeld.testing.helpers.owners import Kind, owners

_pending: dict[UndoHandle, None] = {}
releases: deque[Callable[[], bool]] = deque(maxlen=1000)
"""For each removed delay or throttle, the function that releases what it holds and returns whether it held anything."""


class UndoHandle:
    """A change to the cluster that lasts until `undo` is called or its `with` block ends.

    Args:
        what: A description of the change.
        undo: The function that reverts the change.
        answer: An optional value, such as a control port's response, to store in the `answer` attribute.
    """

    def __init__(self, what: str, undo: Callable[[], object], answer: Any = None) -> None:
        self.what = what
        self.answer = answer
        self._undo: Callable[[], object] | None = undo
        self._is_shared = owners.fixture.kind is Kind.FIXTURE
        _pending[self] = None
        owners.disrupt()

    def undo(self) -> None:
        """Revert the change. Later calls do nothing."""
        _pending.pop(self, None)
        undo, self._undo = self._undo, None
        if undo is not None:
            owners.disrupt()
            owners.is_recovering = True
            undo()

    def __enter__(self) -> Self:
        _pending.pop(self, None)  # the block now owns the change, and a fixture's block can span several tests
        return self

    def __exit__(self, *exc: object) -> None:
        self.undo()

    def __repr__(self) -> str:
        return f"<{self.what}{'' if self._undo else ', undone'}>"


def is_in_block(handle: UndoHandle) -> bool:
    """Return whether an undo handle is in use by a `with` block and has not been undone yet."""
    return handle._undo is not None and handle not in _pending


def pending_of_shared_fixtures() -> list[UndoHandle]:
    """Return the changes that `undo_all` would undo although a fixture with a wider scope has made them."""
    return [handle for handle in _pending if handle._is_shared]


def release_held(earlier: Container[object] = ()) -> None:
    """Release what removed faults still delay or throttle. `earlier` has the older `releases` to keep."""
    while releases and releases[-1] not in earlier:
        release = releases.pop()
        if release():
            owners.is_recovering = True


def undo_all() -> None:
    """Undo all pending changes, newest first, except those that a `with` block manages.

    If undoing a change fails, the remaining changes are still undone before the error is raised.
    """
    with ExitStack() as stack:
        for handle in _pending:
            stack.callback(handle.undo)
