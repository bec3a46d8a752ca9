"""Convert config values with a unit, such as `retention.ms=7d`, to the plain numbers that brokers accept.

Invariant: a conversion is exact. A value that would have to be rounded, or whose unit has two meanings, is refused.
"""

from __future__ import annotations

import re
from fractions import Fraction
from typing import Final

from blumfeld.config.durations import UNIT_MS, exact_duration
from blumfeld.config.group_options import GROUP_OPTIONS
from blumfeld.config.options import TOPIC_OPTIONS, find_option
from blumfeld.config.values import Type

_SIZES: Final = {"B": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "TiB": 1 << 40}
_TIME_SUFFIXES: Final = ("ms", "seconds", "minutes", "hours")
_SIZE_NAME: Final = r"\.bytes\b|(buffer|receive)\.size$|throttled\.rate$"
_SIZE_PART: Final = r"([0-9]{1,19}(?:\.[0-9]{1,19})?) ?([A-Za-z]+)"
_TIME_WITH_UNIT: Final = r"(?i)\+?P?T?[0-9].*[A-Z]"
_BELOW_A_MILLISECOND: Final = r"(?i)[.,][0-9]{3}0*[1-9][0-9]*S$"


def to_plain_number(name: str, text: str) -> str:
    """Return the value of a config as a plain number if it has a unit, and otherwise unchanged. Raises ValueError."""
    option = TOPIC_OPTIONS.get(name) or GROUP_OPTIONS.get(name) or find_option(name)
    if option is None or option.type not in (Type.INT, Type.LONG):
        return text
    unit, value = name.rpartition(".")[2], text.strip()
    try:
        if unit in _TIME_SUFFIXES and re.fullmatch(_TIME_WITH_UNIT, value):
            total = _milliseconds(value) / UNIT_MS[unit]
        elif re.search(_SIZE_NAME, name) and re.fullmatch(f"(?:{_SIZE_PART})+", value):
            total, unit = _bytes(value), "bytes"
        else:
            return text
    except ValueError as error:
        raise ValueError(f"{name}={text}: {error}") from None
    if total.denominator != 1:
        raise ValueError(f"{name}={text} is not a whole number of {unit}. Use {int(total) + 1}, for example.")
    if total > (limit := 2**31 - 1 if option.type is Type.INT else 2**63 - 1):
        raise ValueError(f"{name}={text} is {total} {unit}. Use at most {limit}.")
    return str(total)


def _milliseconds(text: str) -> Fraction:
    total = exact_duration(text)
    is_iso = re.search("[PpTtM]", text) is not None
    if is_iso and re.search(_BELOW_A_MILLISECOND, text):  # the parser has dropped those digits
        raise ValueError("this is not a whole number of ms. Use at most three decimal places.")
    return total


def _bytes(text: str) -> Fraction:
    total = Fraction(0)
    for number, unit in re.findall(_SIZE_PART, text):
        if unit not in _SIZES:
            raise ValueError(_explain_size_unit(number, unit))
        total += Fraction(number) * _SIZES[unit]
    return total


def _explain_size_unit(number: str, unit: str) -> str:
    if found := re.fullmatch("([KMGT])B?", unit.upper()):
        decimal = int(Fraction(number) * 1000 ** ("KMGT".index(found[1]) + 1))
        return f"{unit} can mean a power of 1024 or of 1000. Use {number}{found[1]}iB or {decimal}."
    return f"{unit} is not a unit of this config. Use one of {', '.join(_SIZES)}."
