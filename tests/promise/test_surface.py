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


def test_nothing_was_removed_from_the_public_interface(released: dict[str, Any], today: dict[str, Any]) -> None:
    gone = {name: sorted(set(lines) - set(today["offers"][name])) for name, lines in released["offers"].items()}
    assert {name: lines for name, lines in gone.items() if lines} == {}


def test_no_new_required_arguments(released: dict[str, Any], today: dict[str, Any]) -> None:
    demands = today["demands"]  # The test above reports commands and calls that were removed.
    more = {name: sorted(set(demands.get(name, ())) - set(asked)) for name, asked in released["demands"].items()}
    assert {name: asked for name, asked in more.items() if asked} == {}


def test_fatal_error_exit_code_is_70() -> None:
    from blumfeld.launch.main import EXIT_FAULT

    assert EXIT_FAULT == 70
