"""Find out which fixtures a test uses. Names cannot tell, because several definitions and parameters can share one."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import pytest


def definitions(item: pytest.Item | None) -> set[Any]:
    """Return the fixture definitions that a test declares, or has requested so far with `getfixturevalue`."""
    return _closure(item, getattr(getattr(item, "_fixtureinfo", None), "initialnames", ())) | set_up(item)


def set_up(item: pytest.Item | None) -> set[Any]:
    """Return the definitions of the fixtures whose values a test has received."""
    return set(getattr(getattr(item, "_request", None), "_fixture_defs", {}).values())


def record_requests(definition: Any, request: Any, record: Callable[[Any], None]) -> None:
    """Record the definitions of a fixture's arguments, and of what it requests with `getfixturevalue`.

    No hook shows a request for a fixture that is already set up, so this wraps the method of the fixture's `request`.
    The wrapper stays, because a factory can use that `request` in later tests.
    """
    received, get_value = getattr(request, "_fixture_defs", {}), request.getfixturevalue
    for name in definition.argnames:
        record(received.get(name))

    def get_and_record(argname: str) -> Any:
        __tracebackhide__ = True
        value = get_value(argname)
        record(received.get(argname))
        return value

    request.getfixturevalue = get_and_record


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
        self._first_test = self._latest_test = item
        self._names = {each.argname for each in {definition} | _closure(item, definition.argnames)}
        self.dependencies: set[FixtureInstance] = set()
        self.dependents: set[FixtureInstance] = set()
        """The live setups that have received this one's value, directly or through others."""

    def depend_on(self, other: FixtureInstance) -> None:
        """Record that this setup has received the value of another."""
        for each in (other, *other.dependencies):
            self.dependencies.add(each)
            each.dependents.add(self)

    def give_to(self, item: pytest.Item | None) -> None:
        """Record that a test has received the value through the `request` of a shared fixture."""
        self._latest_test = item

    def end(self) -> None:
        """Record the teardown. The next setup of the definition may request other fixtures."""
        for each in self.dependencies:
            each.dependents.discard(self)
        self.dependents.clear()

    def is_used_by(self, item: pytest.Item | None) -> bool:
        """Return whether a test gets the value of this setup, or of one that depends on it."""
        used = definitions(item)
        return any(each.is_among(used, item) for each in (self, *self.dependents))

    def is_among(self, used: set[Any], item: pytest.Item | None) -> bool:
        """Return whether this setup is among the definitions that a test uses, with that test's parameters."""
        if item is self._first_test or item is self._latest_test:
            return True
        try:
            return self._definition in used and self._parameters(item) == self._parameters(self._first_test)
        except (ValueError, RuntimeError):  # pytest also treats parameters as different if `==` fails
            return False

    def _parameters(self, item: pytest.Item | None) -> dict[str, object]:
        given = getattr(getattr(item, "callspec", None), "params", {})
        return {name: given.get(name) for name in self._names}
