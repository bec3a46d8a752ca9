"""Parse the time at which the command line or the console starts to read a topic."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from blumfeld.config.durations import duration, refuse_ambiguous_unit
from blumfeld.env.times import iso_utc, parse_exactly, parse_timestamp_ms

_COMPACT_DATES: Final = ("%Y%m%d", "%Y%m%d%H%M", "%Y%m%d%H%M%S", "%d%m%Y%H%M%S", "%m%d%Y%H%M%S")
_FINER_UNITS: Final = {"microseconds": 1000, "nanoseconds": 1_000_000}
_PLAUSIBLE_MS: Final = range(631_152_000_000, 4_102_444_800_000)
"""The years 1990 to 2099."""


def refuse_ambiguous_number(text: str) -> None:
    """Raise ValueError if a number of Unix milliseconds can also be a date, or a Unix time in a finer unit."""
    digits = text.strip().replace("_", "")  # `int` accepts 20200131_000000
    if not re.fullmatch("[0-9]{1,19}", digits):
        return
    number = int(digits)
    for name, time_ms in _other_readings(digits):
        if time_ms in _PLAUSIBLE_MS:
            as_milliseconds = "after the year 9999" if iso_utc(number).isdecimal() else iso_utc(number)
            raise ValueError(
                f"{text} can mean {name} ({iso_utc(time_ms)}) or Unix milliseconds ({as_milliseconds}). Give the time "
                "in the form 2026-01-31T18:00."
            )


def _other_readings(digits: str) -> Iterator[tuple[str, int]]:
    for unit, per_ms in _FINER_UNITS.items():
        yield f"Unix {unit}", int(digits) // per_ms
    whole_seconds = digits[: len("YYYYmmddHHMMSS")]
    for pattern in _COMPACT_DATES:
        if (date_ms := parse_exactly(whole_seconds, pattern)) is not None:
            yield "a date", date_ms


def parse_time(text: str, now_ms: int) -> int:
    """Parse a time and return it in Unix milliseconds.

    The text is a date and time such as `2026-12-24 18:00` (UTC by default), an age such as `15 min`, `1d12h` or
    `PT1H`, or a Unix time in milliseconds. Raises ValueError if it is invalid or ambiguous.
    """
    if text.isascii() and text.isdecimal() and 8 < len(text) < 20:
        refuse_ambiguous_number(text)
        if int(text) * 1000 in _PLAUSIBLE_MS:
            raise ValueError(f"{text} can mean Unix seconds or milliseconds, in 1970. For seconds, use {text}000.")
        if len(text) < 16:
            return int(text)
    refuse_ambiguous_unit(text)
    with suppress(ValueError):
        return max(now_ms - duration(re.sub("(?i) ago$", "", text)), 0)
    with suppress(ValueError, OverflowError):
        return parse_timestamp_ms(text)
    raise ValueError(f"Invalid time {text!r}: use a format such as 15 min, 2 h, 3 days or 2026-12-24 18:00")
