"""Tests that each action is undone once: at the end of its block, or in reverse order after the test."""

from __future__ import annotations

import pytest

from blumfeld.testing.undoing import UndoHandle, undo_all


def test_what_no_block_takes_back_ends_with_the_test() -> None:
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


def test_one_that_fails_keeps_no_other_from_being_undone() -> None:
    done: list[str] = []
    UndoHandle("first", lambda: done.append("first"))
    UndoHandle("second", lambda: done.index("second"))
    with pytest.raises(ValueError, match="second"):
        undo_all()
    assert done == ["first"]
    undo_all()
