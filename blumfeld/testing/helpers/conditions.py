"""Notice a test's condition or predicate that cannot be false.

An arbitrary object is a valid result, because a lookup returns it or None. Only the objects that stand for an answer
which the test has not asked for yet are reported, such as a generator or a future.
"""

from __future__ import annotations

import functools
import types
from collections.abc import AsyncIterator, Awaitable, Iterator
from typing import Final

from blumfeld.testing.helpers.notices import note_each_test

_FUNCTIONS: Final = (
    types.FunctionType,
    types.MethodType,
    types.BuiltinFunctionType,
    types.MethodWrapperType,
    functools.partial,
)
_CONCURRENCY_PACKAGES: Final = frozenset({"asyncio", "concurrent", "multiprocessing", "queue", "_queue", "threading"})
"""The packages whose futures, events and queues are true in every state."""


def note_if_always_true(label: str, function: object, result: object) -> None:
    """Add a note if a function's first result shows that it cannot be false. `label` names the argument."""
    if fix := _fix(function, type(result)):
        name = function.__name__ if isinstance(function, type | types.FunctionType) else "the function"
        note_each_test(
            f"{label}: the condition cannot be false, because {name} returns an object of type "
            f"{type(result).__name__}; {fix}"
        )


def _fix(function: object, kind: type) -> str:
    """Return how to correct a function whose result has this type, or an empty string if it can be false."""
    bases = kind.__mro__
    if any(base.__name__ == "NonCallableMock" for base in bases):
        return "a mock has every attribute, so check `called` or `call_count`"
    has_truth = any("__bool__" in vars(base) or "__len__" in vars(base) for base in bases)
    is_named_tuple = issubclass(kind, tuple) and hasattr(kind, "_fields")
    if function is str or (isinstance(function, type) and (is_named_tuple or not has_truth)):
        return "a class is called and does not check a type, so pass a value or a function that returns True or False"
    if issubclass(kind, type):
        return "return True or False instead of a class"
    if has_truth:
        return ""
    if issubclass(kind, _FUNCTIONS):
        return "call it"
    if issubclass(kind, Iterator | AsyncIterator):
        return "read its items, for example with any() or list()"
    modules = {str(base.__module__) for base in bases}
    packages = {module.partition(".")[0] for module in modules}
    if issubclass(kind, Awaitable) or packages & _CONCURRENCY_PACKAGES or "kafka.future" in modules:
        return "return its state or result, such as done() or is_set()"
    return ""
