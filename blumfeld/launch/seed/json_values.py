"""Encode the structured record values of a seed, such as `value: {table: 4}`, as JSON text."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import date, time
from typing import Any, Final

from blumfeld.client import exact_json

MAX_ITEMS: Final = 1_000_000
MAX_CHARS: Final = 64 << 20
"""The maximum number of characters in one JSON value. `MAX_ITEMS` limits the number of its elements.

Without these limits, nested YAML aliases could make a small file expand exponentially.
"""
_CAPITALIZED_BOOLEANS: Final = {"True": True, "TRUE": True, "False": False, "FALSE": False}


class UnquotedScalar(str):
    """An unquoted YAML scalar that looks like a JSON number or boolean.

    It is kept as a string. Only `to_json` converts it to a number or boolean.
    """

    __slots__ = ()


def to_json(value: Any, *, capitalized_booleans: bool = False) -> str:
    """Return a value as JSON text. Raises ValueError if it is too large or has no JSON form.

    `capitalized_booleans` also converts an unquoted `True` or `FALSE`, which a schema could define as an enum symbol.
    """
    items = chars = 0

    def convert(item: Any) -> Any:
        nonlocal items, chars
        items += 1
        chars += len(item) if isinstance(item, str) else 0
        if items > MAX_ITEMS or chars > MAX_CHARS:
            raise ValueError(f"the value is too large (the limit is {MAX_ITEMS:,} items or {MAX_CHARS:,} characters)")
        if isinstance(item, Mapping):
            chars += sum(len(str(name)) for name in item)
            return {name: convert(member) for name, member in item.items()}
        if isinstance(item, list | tuple):
            return [convert(member) for member in item]
        if isinstance(item, date | time):
            return item.isoformat()
        if not isinstance(item, UnquotedScalar):
            return item
        if item in _CAPITALIZED_BOOLEANS:
            return _CAPITALIZED_BOOLEANS[item] if capitalized_booleans else str(item)
        return exact_json.loads(item)

    try:
        return exact_json.dumps(convert(value), allow_nan=False)
    except RecursionError:
        raise ValueError(f"the value is {exact_json.TOO_DEEP}") from None
    except TypeError as error:
        raise ValueError(str(error)) from None
