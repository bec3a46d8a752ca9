"""The warnings about filter terms with dates and times that probably do not select what the user meant.

Invariant: a warning contains nothing from a record, so a filter has few different ones and each can be shown once.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from blumfeld.client.consumer.time_operand import parse_moment, starts_like_timestamp

if TYPE_CHECKING:
    from blumfeld.client.consumer.time_operand import TimeOperand

_EXAMPLES: Final = {"date": "2026-03-01", "timestamp": "2026-03-01T09:00:00", "time": "09:00:00"}
_EQUALITY: Final = ("=", "!=")
_CLOCK_START: Final = re.compile(r"[0-9]{1,2}(?::[0-9]{2}|[ap]m$)", re.IGNORECASE)


def about_typed_time(field: str, operator: str, operand: TimeOperand, text: str) -> str:
    """Return the warning about a comparison with a date or time that has a schema, or an empty string.

    `field` is the field as the filter spells it.
    """
    actual = parse_moment(text)
    if actual is None:
        return ""
    is_ordered = operator not in _EQUALITY
    containing = f"NOT {field}:" if operator == "!=" else f"{field}:"
    if operand.is_comparable_with(actual):
        if not is_ordered and operand.day and actual.kind == "timestamp" and not actual.is_infinite:
            return (
                f"The filter compares {field} with midnight on {operand.day}, because the field is a timestamp. "
                f"Use {containing}{operand.day} for the whole day."
            )
        return ""
    is_prefix = operand.is_prefix_for(actual)
    if is_prefix and (is_ordered or not operand.text):
        return ""
    if is_prefix:
        return (
            f"No value of {field} equals {operand.text!r}, because that is only the start of a date or time. "
            f'Use {containing}"{operand.text}" for the whole period.'
        )
    cause = f"it is not a date or time of the field's type. Use a form such as {_EXAMPLES[actual.kind]}"
    return _as_text(operator, operand, cause)


def about_plain_text(field: str, operator: str, operand: TimeOperand, text: str) -> str:
    """Return the warning about two timestamps that can only be compared as text, or an empty string."""
    if not (operand.has_clock and starts_like_timestamp(text)):
        return ""
    actual, wanted = parse_moment(text), operand.moment
    is_ordered = operator not in _EQUALITY
    if actual and wanted:
        if actual.has_zone == wanted.has_zone:
            return ""
        if actual.has_zone:
            cause = f"it has no time zone and {field} has one. Add Z or an offset such as +01:00"
        else:
            cause = f"it has a time zone and {field} has none. Remove the zone"
    elif is_ordered and operand.is_spelled_like(text):
        return ""
    elif actual:
        example = _EXAMPLES["timestamp"] + ("Z" if actual.has_zone else "")
        cause = f"it is not a whole timestamp. Use a form such as {example}"
    elif is_ordered or wanted:
        cause = f"{field} has a timestamp in an unknown format. Spell the operand as the field does"
    else:
        return ""  # a test for the same text, such as a whole log line
    return _as_text(operator, operand, cause)


def _as_text(operator: str, operand: TimeOperand, cause: str) -> str:
    verb = "compares" if operator in _EQUALITY else "orders"
    return f"The filter {verb} {operand.text!r} as text, because {cause}."


def about_unquoted_time(comparison: str, operand: TimeOperand, word: str) -> str:
    """Return the warning about a time that follows a date as a separate term, or an empty string.

    `comparison` is the field and the operator of the term that precedes `word`.
    """
    if not (operand.day and _CLOCK_START.match(word)):
        return ""
    return (
        f"The filter searches for {word!r} as separate text, because a space ends the date before it. "
        f'Use double quotes, as in {comparison}"{operand.text} {word}".'
    )
