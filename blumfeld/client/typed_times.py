"""The values that a schema declares as a date or time. Each equals, and is printed as, a plain string or integer.

Kafka Connect's JSON and Avro produce these classes, and filters compare them by time.
"""

from __future__ import annotations

from typing import Final

from blumfeld.env.times import iso_utc

INFINITE_DATES: Final = {
    **dict.fromkeys((2146033979, -2147472692, -622191234, -622191233), "infinity"),
    **dict.fromkeys((-2147472691, -625821272, -625821271), "-infinity"),
}
"""The numbers of days that Debezium writes for PostgreSQL's infinite dates. Most have overflowed 32 bits.

They depend on Debezium's version. A snapshot has other numbers than the stream, and they are one higher east of UTC.
"""


class Temporal(str):
    """A date or time as text. `stored` is its number of days or of fractions of a second, if it has one."""

    stored: int | None = None

    @classmethod
    def of(cls, text: str, stored: int) -> Temporal:
        """Create a date or time that is stored as a number."""
        time = cls(text)
        time.stored = stored
        return time


class AvroTime(Temporal):
    """A date or time whose stored number no output shows, so that a short number in a filter is a year or an hour."""


class NumericTime(int):
    """A date or time that is printed as its stored number, although it has a `text_form`."""

    text_form: Temporal

    @classmethod
    def of(cls, text: str, stored: int) -> NumericTime:
        """Create the number `stored` with its text form."""
        number = cls(stored)
        number.text_form = Temporal.of(text, stored)
        return number


class DistantTime(int):
    """The stored number of a date or timestamp outside the years 1 to 9999, which has no text form."""

    __slots__ = ()


def format_date(days: int) -> str:
    """Format a number of days since 1970. Raises OverflowError outside the years 1 to 9999."""
    date, _, time = iso_utc(days * 86_400_000).partition("T")
    if not time:
        raise OverflowError("the year is not between 1 and 9999")
    return date


def format_time(count: int, digits: int) -> str:
    """Format a time of day or a duration. A duration, like MySQL's TIME, can be negative or exceed 24 hours.

    `digits` is the number of decimal places of a second that `count` counts.
    """
    seconds, fraction = divmod(abs(count), 10**digits)
    text = f"{'-' if count < 0 else ''}{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"
    return f"{text}.{fraction:0{digits}}".rstrip("0") if fraction else text


def format_timestamp(count: int, digits: int) -> str:
    """Format fractions of a second since 1970, without a zone. Raises OverflowError outside the years 1 to 9999."""
    days, rest = divmod(count, 86_400 * 10**digits)
    return f"{format_date(days)}T{format_time(rest, digits)}"
