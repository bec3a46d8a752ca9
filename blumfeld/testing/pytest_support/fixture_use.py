"""Find out which fixtures a test uses. Names cannot tell, because several definitions and parameters can share one."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest


def definitions(item: pytest.Item | None) -> set[Any]:
    """Return the fixture definitions that a test declares, or has requested so far with `getfixturevalue`."""
    return declared(item) | set_up(item)


def declared(item: pytest.Item | None) -> set[Any]:
    """Return the fixture definitions that a test declares, directly or through other fixtures."""
    return _closure(item, getattr(getattr(item, "_fixtureinfo", None), "initialnames", ()))


def set_up(item: pytest.Item | None) -> set[Any]:
    """Return the definitions of the fixtures whose values a test has received."""
    return set(getattr(getattr(item, "_request", None), "_fixture_defs", {}).values())


def _closure(item: pytest.Item | None, names: Iterable[str]) -> set[Any]:
    """Return the definitions of these names and of their arguments. An override can request what it overrides."""
    candidates = getattr(getattr(item, "_fixtureinfo", None), "name2fixturedefs", {})
    found: set[Any] = set()

    def visit(name: str, requesters: tuple[str, ...]) -> None:
        closest_first = candidates.get(name, ())[::-1]
        level = requesters.count(name)
        if level < len(closest_first) and (definition := closest_first[level]) not in found:
            found.add(definition)
            for argument in definition.argnames:
                visit(argument, (*requesters, name))

    for name in names:
        visit(name, ())
    return found


class FixtureInstance:
    """One setup of a shared fixture: its definition, with its own parameter and those of its arguments."""

    def __init__(self, definition: Any, item: pytest.Item | None) -> None:
        self._definition = definition
        self._first_test = item
        self._names = {each.argname for each in {definition} | _closure(item, definition.argnames)}

    def is_used_by(self, item: pytest.Item | None) -> bool:
        """Return whether a test gets the value of this setup."""
        if item is self._first_test:
            return True
        try:
            return self._definition in definitions(item) and self._parameters(item) == self._parameters(
                self._first_test
            )
        except (ValueError, RuntimeError):  # pytest also treats parameters as different if `==` fails
            return False

    def _parameters(self, item: pytest.Item | None) -> dict[str, object]:
        given = getattr(getattr(item, "callspec", None), "params", {})
        return {name: given.get(name) for name in self._names}
