"""Parse the time at which the command line or the console starts to read a topic."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final

from blumfeld.config.durations import duration
from blumfeld.env.times import parse_timestamp_ms

_AGO: Final = r"(\d{1,6}) ?(s|sec|min|m|h|hours?|d|days?)(?: ago)?"


def parse_time(text: str, now_ms: int) -> int:
    """Parse a time and return it in Unix milliseconds.

    The text is a date and time such as `2026-12-24 18:00` (UTC by default), an age such as `15 min`, `1d12h` or
    `PT1H`, or a Unix time in milliseconds. Raises ValueError if it is invalid.
    """
    if text.isascii() and text.isdecimal() and 8 < len(text) < 16:
        return int(text)
    ago = re.fullmatch(_AGO, text.lower())
    with suppress(ValueError):
        return max(now_ms - duration(ago[1] + ago[2][0] if ago else text), 0)
    with suppress(ValueError, OverflowError):
        return parse_timestamp_ms(text)
    raise ValueError(f"Invalid time {text!r}: use a format such as 15 min, 2 h, 3 days or 2026-12-24 18:00")
