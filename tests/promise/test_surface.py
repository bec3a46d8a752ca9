"""Tests that the public interface of every release still exists. Additions are always allowed."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.promise.surface import surface

RELEASES = sorted(Path(__file__).parent.glob("surface-*.json"))


@pytest.fixture(scope="module")
def today() -> dict[str, Any]:
    return surface()


@pytest.fixture(params=RELEASES, ids=lambda path: path.stem)
def released(request: pytest.FixtureRequest) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(request.param.read_text())
    return found


def test_all_that_was_offered_is_there(released: dict[str, Any], today: dict[str, Any]) -> None:
    gone = {name: sorted(set(lines) - set(today["offers"][name])) for name, lines in released["offers"].items()}
    assert {name: lines for name, lines in gone.items() if lines} == {}


def test_nothing_more_is_asked_for(released: dict[str, Any], today: dict[str, Any]) -> None:
    demands = today["demands"]  # The test above reports commands and calls that were removed.
    more = {name: sorted(set(demands.get(name, ())) - set(asked)) for name, asked in released["demands"].items()}
    assert {name: asked for name, asked in more.items() if asked} == {}


def test_a_fault_has_its_exit_code() -> None:
    from blumfeld.launch.main import EXIT_FAULT

    assert EXIT_FAULT == 70
