"""Build a string that matches the regular expression of a JSON schema. Lookarounds are ignored."""

from __future__ import annotations

import re
import string
from collections.abc import Iterable
from importlib import import_module
from typing import Any, Final

from blumfeld.console.examples.limits import MAX_CHARS, NoValue, Steps, TooLarge
from blumfeld.schemas.json_schema import regex

_PREFERRED: Final = f"{string.ascii_letters}1{string.digits}{string.punctuation} "


def matching(pattern: str, min_length: int, steps: Steps) -> str:
    """Return a short match of at least `min_length` characters, if the pattern's repetitions allow it."""
    try:
        parsed = import_module("re._parser").parse(regex.translate(pattern))  # `re` has no public parser
    except (re.error, ValueError, OverflowError):
        raise NoValue from None
    missing = 0

    def build(items: Iterable[tuple[Any, Any]], depth: int) -> str:
        nonlocal missing
        text = ""
        for operator, argument in items:
            steps.take(depth)
            match operator.name:
                case "LITERAL":
                    text += chr(argument)
                case "NOT_LITERAL" | "ANY":
                    text += "b" if argument == ord("a") else "a"
                case "IN":
                    text += _member(argument)
                case "BRANCH":
                    text += build(argument[1][0], depth + 1)
                case "SUBPATTERN":
                    text += build(argument[3], depth + 1)
                case "ATOMIC_GROUP":
                    text += build(argument, depth + 1)
                case "MAX_REPEAT" | "MIN_REPEAT" | "POSSESSIVE_REPEAT":
                    least, most, body = argument
                    unit = build(body, depth + 1) if least or missing > 0 else ""
                    extra = min(most - least, -(-missing // len(unit))) if unit and missing > 0 else 0
                    missing -= extra * len(unit)
                    if (least + extra) * len(unit) > MAX_CHARS:
                        raise TooLarge
                    text += unit * (least + extra)
        return text

    shortest = build(parsed, 0)
    missing = min_length - len(shortest)
    return build(parsed, 0) if missing > 0 else shortest


def _member(items: list[tuple[Any, Any]]) -> str:
    """Return a character of a character class."""
    is_negated = items[0][0].name == "NEGATE"
    ranges = [
        (argument, argument) if operator.name == "LITERAL" else argument
        for operator, argument in items
        if operator.name in ("LITERAL", "RANGE")
    ]
    categories = {"CATEGORY_DIGIT": r"\d", "CATEGORY_WORD": r"\w", "CATEGORY_SPACE": r"\s"}
    escapes = [
        categories.get(argument.name) or categories[argument.name.replace("NOT_", "")].upper()
        for operator, argument in items
        if operator.name == "CATEGORY"
    ]
    for char in (*_PREFERRED, *(chr(low) for low, _ in ranges[:1])):
        is_listed = any(low <= ord(char) <= high for low, high in ranges) or any(re.match(e, char) for e in escapes)
        if is_listed != is_negated:
            return char
    raise NoValue
