"""Replace enum members with their values in the names, variables and configs that a test passes.

`str` and f-strings turn a member of `class Topic(str, Enum)` into `Topic.DEAD`, while `encode` and `json` use its
value. Arguments are therefore converted where they enter the test API, so that all later code sees the same name.
"""

from __future__ import annotations

import functools
import inspect
import operator
from collections.abc import Callable, Mapping
from enum import Enum
from typing import Any, Final, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])

_UNCHANGED_PARAMETERS: Final = frozenset({"self", "value", "values", "key", "headers", "messages", "error"})
"""The parameters in which a member's name matters too, such as record data, where it can be a schema's symbol."""
_COLLECTIONS: Final = (list, tuple, set, frozenset)


def without_enums(argument: Any) -> Any:
    """Replace enum members with their values at any depth. An argument that has none is returned itself."""
    try:
        return _convert(argument)
    except RecursionError:  # the code that validates the argument reports this
        return argument


def alias_of(name: object) -> str | None:
    """Return `str(member)` for a string member that has another value. confluent-kafka uses that as an ID."""
    return str(name) if isinstance(name, str) and isinstance(name, Enum) and str(name) != name else None


def _convert(item: Any) -> Any:
    if isinstance(item, Enum):
        # As in `json`, a member that is a string means that string, even if `__new__` gave it another value.
        return str.__str__(item) if isinstance(item, str) else _convert(item.value)
    if isinstance(item, Mapping):
        pairs = list(item.items())
        converted = _convert(pairs)
        return item if converted is pairs else dict(converted)
    if isinstance(item, _COLLECTIONS):
        converted = list(map(_convert, item))
        if not all(map(operator.is_, converted, item)):
            return next(kind for kind in _COLLECTIONS if isinstance(item, kind))(converted)
    return item


def accepts_enums(function: F) -> F:
    """Make a public function receive the values of the enum members in its arguments, except in record data."""
    parameters = inspect.signature(function).parameters.values()
    names = [each.name for each in parameters if each.kind <= inspect.Parameter.POSITIONAL_OR_KEYWORD]

    def convert(name: str, argument: object) -> Any:
        return argument if name in _UNCHANGED_PARAMETERS else without_enums(argument)

    def call(*arguments: Any, **keywords: Any) -> Any:
        __tracebackhide__ = True
        positional = [*map(convert, names, arguments), *arguments[len(names) :]]
        return function(*positional, **{name: convert(name, each) for name, each in keywords.items()})

    async def call_async(*arguments: Any, **keywords: Any) -> Any:
        __tracebackhide__ = True
        return await call(*arguments, **keywords)

    return cast("F", functools.wraps(function)(call_async if inspect.iscoroutinefunction(function) else call))
