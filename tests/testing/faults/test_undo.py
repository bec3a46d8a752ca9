"""Tests that each action is undone once: at the end of its block, or in reverse order after the test."""

from __future__ import annotations

import time
from contextlib import ExitStack, nullcontext

import pytest

from blumfeld.testing.faults.undo import UndoHandle, releases, undo_all
from blumfeld.testing.services.verdict import isolated_block
from tests.testing.fresh_owners import use_fresh_owners


def test_undo_all_undoes_actions_outside_blocks_in_reverse_order() -> None:
    done: list[str] = []
    with UndoHandle("of a block", lambda: done.append("block")) as block:
        UndoHandle("first", lambda: done.append("first"))
        second = UndoHandle("second", lambda: done.append("second"))
        undo_all()
        assert done == ["second", "first"]
        second.undo()
        assert "undone" in repr(second)
        assert "undone" not in repr(block)
    assert done == ["second", "first", "block"]


def test_failing_undo_does_not_prevent_the_others() -> None:
    done: list[str] = []
    UndoHandle("first", lambda: done.append("first"))
    UndoHandle("second", lambda: int("second"))
    with pytest.raises(ValueError, match="second"):
        undo_all()
    assert done == ["first"]
    undo_all()


def test_an_isolated_block_releases_its_own_delays_before_its_cleanup() -> None:
    done: list[str] = []
    cleanup = ExitStack()
    cleanup.callback(done.append, "cleanup")
    with pytest.MonkeyPatch.context() as patch:
        use_fresh_owners(patch, time.time)
        with isolated_block(str, nullcontext, None):
            releases.append(lambda: done.append("outer"))
            with isolated_block(str, lambda: cleanup, None):
                releases.append(lambda: done.append("inner"))
    assert done == ["inner", "cleanup", "outer"]
