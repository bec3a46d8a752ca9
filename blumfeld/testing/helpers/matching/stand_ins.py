"""Values whose `==` calls a function, so that a matcher compares its expected values as an assertion does."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from blumfeld.client.union_values import NamedBranch, without_branch_names
from blumfeld.testing.helpers.matching.patterns import SomeFields

Enclose = Callable[[Any, Any], tuple[Any, Any]]
"""Puts a pattern and a nested value into the lists and objects that enclose the value, where the schema applies."""


class StandIn:
    """An object whose `==` calls `equals`, and whose hash and other attributes are those of a real value."""

    equals: Callable[[Any], bool]
    _real: Any = None

    def __eq__(self, other: object) -> bool:
        return self.equals(other)

    def __ne__(self, other: object) -> bool:
        return not self.equals(other)

    def __hash__(self) -> int:
        return hash(self._real)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)


_SUBCLASSES = {kind: type(kind.__name__, (StandIn, kind), {}) for kind in (str, int, float, list, dict)}


def equal_if(equals: Callable[[Any], bool]) -> StandIn:
    """Return an object whose `==` calls `equals`."""
    result = StandIn()
    result.equals = equals
    return result


def stand_in(actual: Any, equals: Callable[[Any, Any, Enclose], bool], enclose: Enclose = lambda *pair: pair) -> Any:
    """Copy decoded data so that `==` calls `equals(other, value, enclose)` for the value at any depth."""
    content = inner = actual.value if isinstance(actual, NamedBranch) else actual
    if inner is None or isinstance(inner, bool):  # matchers test these with `is`
        return inner
    if isinstance(inner, list):
        content = [stand_in(item, equals, lambda pattern, value: enclose([pattern], [value])) for item in inner]
    elif isinstance(inner, dict):

        def in_field(name: str) -> Enclose:
            return lambda pattern, value: enclose(SomeFields({name: pattern}), {name: value})

        content = {name: stand_in(item, equals, in_field(name)) for name, item in inner.items()}
    result = next((subclass(content) for kind, subclass in _SUBCLASSES.items() if isinstance(inner, kind)), StandIn())
    result.equals, result._real = lambda other: equals(other, actual, enclose), without_branch_names(actual)
    return result
