"""The parser for durations: ISO 8601 as Apache Kafka accepts it (`P1DT2H3M4.5S`), and short forms for users (`90m`)."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from fractions import Fraction

# The patterns are compiled on first use, because a broker imports this module at startup and rarely needs it.
_DURATION: Final = (
    r"(?P<sign>[+-]?)P(?=.)(?:(?P<days>[+-]?\d+)D)?"
    r"(?:T(?=.)(?:(?P<hours>[+-]?\d+)H)?(?:(?P<minutes>[+-]?\d+)M)?(?:(?P<seconds>[+-]?\d+(?:[.,]\d{0,9})?)S)?)?"
)
_SHORT: Final = r"P?(\d+D)?T?(\d+H)?(\d+M)?(\d+(?:\.\d+)?S)?"
"""ISO 8601 with an optional `P` and `T`. The position of an `M` shows that it means minutes."""
_PART: Final = r"(\d{1,19}(?:\.\d+)?) ?([A-Za-z]+) ?"
_MONTHS_OR_YEARS: Final = r"[+-]?P[+-]?\d+[YM]|[\d.]+ ?(?:Y|MO)"
_FLAGS: Final = re.IGNORECASE | re.ASCII
_LONGEST_DIGITS: Final = 18
UNIT_MS: Final = {
    "ms": 1,
    **dict.fromkeys(("s", "sec", "second", "seconds"), 1000),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60_000),
    **dict.fromkeys(("h", "hour", "hours"), 3_600_000),
    **dict.fromkeys(("d", "day", "days"), 86_400_000),
    **dict.fromkeys(("w", "week", "weeks"), 604_800_000),
}


def milliseconds(text: str) -> int:
    """Parse an ISO 8601 duration into milliseconds. Raises ValueError if it is malformed or negative."""
    found = re.fullmatch(_DURATION, text, _FLAGS)
    if found is None or any(len(part or "") > _LONGEST_DIGITS for part in found.groups()):
        raise ValueError(f"{text!r} is not an ISO 8601 duration such as P1DT2H3M4.5S")
    days, hours, minutes = (int(found[name] or 0) for name in ("days", "hours", "minutes"))
    whole, _, fraction = (found["seconds"] or "0").replace(",", ".").partition(".")
    thousandths = int((fraction + "000")[:3])
    total = ((days * 24 + hours) * 60 + minutes) * 60_000 + int(whole) * 1000
    total += -thousandths if whole.startswith("-") else thousandths
    total = -total if found["sign"] == "-" else total
    if total < 0:
        raise ValueError(f"{text!r} is a negative duration")
    return total


def refuse_ambiguous_unit(text: str) -> None:
    """Raise ValueError for a duration such as `6M`, which can mean months or minutes."""
    if found := re.fullmatch(r"([0-9]{1,18}) ?M(?: (?i:ago))?", text.strip()):
        count = int(found[1])
        raise ValueError(f"{text!r} can mean months or minutes: use {count * 30}d for days, or {count}m for minutes")


def duration(text: str) -> int:
    """Parse a duration as `exact_duration` does, and round it down to whole milliseconds."""
    return int(exact_duration(text))


def exact_duration(text: str) -> Fraction:
    """Parse a duration that a user has typed into milliseconds.

    The text consists of numbers with units, such as `1.5h`, `1d12h` or `7 days`, or is in ISO 8601. As in Kafka, the
    ISO form has a precision of one millisecond.

    Raises ValueError if the text is not a duration, or if it can mean months or years.
    """
    from fractions import Fraction

    text = text.strip()
    if re.match(_MONTHS_OR_YEARS, text, _FLAGS):
        raise ValueError(
            f"{text!r} uses months or years, which have no fixed length: use days (P30D or 30d);"
            " one minute is PT1M or 1m"
        )
    refuse_ambiguous_unit(text)
    parts = re.findall(_PART, text) if re.fullmatch(f"(?:{_PART})+", text) else []
    if parts and all(unit != "M" and unit.lower() in UNIT_MS for _, unit in parts):
        return sum((Fraction(number) * UNIT_MS[unit.lower()] for number, unit in parts), Fraction(0))
    iso = text
    if (short := re.fullmatch(_SHORT, text, _FLAGS)) is not None:
        days, *time = short.groups("")
        iso = f"P{days}T{''.join(time)}".removesuffix("T")
    try:
        return Fraction(milliseconds(iso))
    except ValueError:
        raise ValueError(
            f"{text!r} is not a duration such as PT1H30M, P7D or 90m. Use one of ms, s, m, h, d or w as the unit"
        ) from None
