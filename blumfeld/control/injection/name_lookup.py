"""Look up APIs and error codes by name, in any spelling such as `END_TXN`, `EndTxn` or `end txn`."""

from __future__ import annotations

from difflib import get_close_matches
from enum import IntEnum
from typing import TypeVar

from blumfeld.control.node import BadRequest
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey

E = TypeVar("E", bound=IntEnum)


def parse_api(name: str) -> ApiKey:
    """Return the API with the given name or number. Raises `BadRequest` with suggestions if there is none."""
    return _look_up(ApiKey, name, "API")


def parse_apis(names: str) -> frozenset[ApiKey]:
    """Parse a comma-separated list of API names. An empty string yields an empty set."""
    return frozenset(parse_api(name) for name in names.split(",") if name.strip())


def parse_error(name: str) -> ErrorCode:
    """Return the error code with the given name, number or Java exception name. Raises `BadRequest` if unknown."""
    found = _look_up(ErrorCode, name.strip().removesuffix("Exception") or name, "error")
    if found is ErrorCode.NONE:
        raise BadRequest("NONE is not an error code that can be injected")
    return found


def _look_up(kind: type[E], name: str, label: str) -> E:
    known = {_normalize(member.name): member for member in kind}
    known |= {str(member.value): member for member in kind}
    found = known.get(_normalize(name), known.get(name.strip()))
    if found is None:
        suggestions = get_close_matches(_normalize(name), known, n=3)
        hint = (
            f"did you mean {' or '.join(known[member].name for member in suggestions)}?"
            if suggestions
            else f"use an Apache Kafka {label} name or number"
        )
        raise BadRequest(f"unknown {label} {name!r}: {hint}")
    return found


def _normalize(name: str) -> str:
    return "".join(filter(str.isalnum, name)).lower()
