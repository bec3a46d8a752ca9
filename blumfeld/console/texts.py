"""Format numbers, times and untrusted text for display. None, meaning unknown, is shown as a dash."""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

PLACEHOLDER: Final = "–"
_INVISIBLE: Final = re.compile(
    "[\x00-\x08\x0b-\x1f\x7f-\x9f\xad\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff\ud800-\udfff\ufff9-\ufffb]"
)
_SCALE: Final = ("", "k", "M", "G", "T", "P", "E")
_SPANS: Final = (("day", 86_400), ("h", 3_600), ("min", 60), ("s", 1))


def visible(value: Any) -> Any:
    """Replace control, invisible and bidirectional characters with visible backslash escapes.

    Templates apply this function to all output. Values that are not plain strings are returned unchanged.
    """
    return _INVISIBLE.sub(_escaped, value) if type(value) is str else value


def _escaped(found: re.Match[str]) -> str:
    code = ord(found[0])
    return f"\\x{code:02x}" if code < 0x100 else f"\\u{code:04x}"


def count(value: float | None) -> str:
    """Format a count, such as `12,345` or `1.23 M`."""
    if value is None:
        return PLACEHOLDER
    return f"{value:,.0f}" if abs(value) < 1_000_000 else _scaled(value)


def offset(value: int | None) -> str:
    """Format an offset with all of its digits, such as `1,234,567`."""
    return PLACEHOLDER if value is None else f"{value:,}"


def size(value: float | None) -> str:
    """Format a size in bytes, such as `1.23 MB`."""
    return PLACEHOLDER if value is None else f"{_scaled(value)}B" if value >= 1000 else f"{value:.0f} B"


def rate(value: float | None) -> str:
    """Format a rate per second, such as `2.5/s`."""
    if value is None:
        return PLACEHOLDER
    return f"{value:.1f}/s" if 0 < value < 10 else f"{count(value)}/s"


def growth(value: float | None) -> str:
    """Format a signed change per second, such as `+12/s`."""
    return PLACEHOLDER if value is None else f"{round(value):+,}/s" if round(value) else "0/s"


def _scaled(value: float) -> str:
    """Format a number with three significant digits and an SI prefix."""
    step = 0
    while abs(value) >= 999.5 and step < len(_SCALE) - 1:
        value /= 1000
        step += 1
    return f"{value:.3g} {_SCALE[step]}"


def duration(seconds: float | None) -> str:
    """Format a duration in the largest unit that fits, such as `4 s`, `3 min` or `2 days`."""
    if seconds is None:
        return PLACEHOLDER
    for name, length in _SPANS:
        if seconds >= length:
            number = int(seconds // length)
            return f"{number} {name}{'s' if name == 'day' and number > 1 else ''}"
    return "0 s"


def timestamp(time_ms: int | None) -> str:
    """Format Unix milliseconds as an ISO 8601 time in UTC. The page's script converts it to local time."""
    if time_ms is None or time_ms < 0:
        return PLACEHOLDER
    try:
        return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    except (ValueError, OverflowError, OSError):  # a record's timestamp can be any integer
        return str(time_ms)


# Earlier names, kept for compatibility.
span = duration
moment = timestamp

NUMBERS: Final[frozenset[Callable[..., str]]] = frozenset({count, offset, size, rate, growth, duration})
"""The formatters whose columns are numeric and right-aligned."""


class Status(NamedTuple):
    """A health status for a table cell. A larger `weight` is more severe, and 0 means healthy."""

    weight: int
    text: str = ""

    def __str__(self) -> str:
        return self.text

    @property
    def severity(self) -> str:
        """The CSS class that colours the status: "bad", "warn" or an empty string."""
        return "" if not self.weight else "bad" if self.weight >= BAD else "warn"


BAD: Final = 1 << 32
"""The severity level at or above which a health status means unavailable rather than degraded."""


UNLIMITED: Final = (1 << 63) - 1
"""The config value that means no limit (Java's `Long.MAX_VALUE`)."""


def humanize_config(name: str, value: str | None) -> str:
    """Return a duration or size config value in readable units, such as `7 days` or `1 GiB`.

    Return an empty string for other configs, and for values below one second or 64 KiB.
    """
    if value is None or not value.isdecimal() or len(value) > 19:
        return ""
    number = int(value)
    if number == UNLIMITED:
        return "no limit"
    if name.endswith(".ms"):
        return duration(number / 1000) if number >= 1000 else ""
    if not name.endswith(".bytes") or number < 1 << 16:
        return ""
    for step, prefix in ((30, "G"), (20, "M"), (10, "K")):
        if number % (1 << step) == 0:
            return f"{number >> step:,} {prefix}iB"
    return size(number)
