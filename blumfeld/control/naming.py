"""Look up APIs and error codes by name, in any spelling such as `END_TXN`, `EndTxn` or `end txn`."""

from __future__ import annotations

from difflib import get_close_matches
from enum import IntEnum
from typing import TypeVar

from blumfeld.control.node import Refused
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey

E = TypeVar("E", bound=IntEnum)


def api_named(name: str) -> ApiKey:
    """Return the API with the given name or number. Raises `BadRequest` with suggestions if there is none."""
    return _named(ApiKey, name, "API")


def apis_named(names: str) -> frozenset[ApiKey]:
    """Parse a comma-separated list of API names. An empty string yields an empty set."""
    return frozenset(api_named(name) for name in names.split(",") if name.strip())


def error_named(name: str) -> ErrorCode:
    """Return the error code with the given name, number or Java exception name. Raises `BadRequest` if unknown."""
    found = _named(ErrorCode, name.strip().removesuffix("Exception") or name, "error")
    if found is ErrorCode.NONE:
        raise Refused("NONE is not an error code that can be injected")
    return found


def _named(kind: type[E], name: str, what: str) -> E:
    known = {_plain(each.name): each for each in kind}
    known |= {str(each.value): each for each in kind}
    found = known.get(_plain(name), known.get(name.strip()))
    if found is None:
        like = get_close_matches(_plain(name), known, n=3)
        hint = (
            f"did you mean {' or '.join(known[each].name for each in like)}?"
            if like
            else f"use an Apache Kafka {what} name or number"
        )
        raise Refused(f"unknown {what} {name!r}: {hint}")
    return found


def _plain(name: str) -> str:
    return "".join(filter(str.isalnum, name)).lower()
