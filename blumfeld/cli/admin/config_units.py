"""Convert config values with a unit, such as `retention.ms=7d`, to the plain numbers that brokers accept.

Invariant: a conversion is exact. A value that would have to be rounded, or whose unit has two meanings, is refused.
"""

from __future__ import annotations

import re
from fractions import Fraction
from typing import Final

import click

from blumfeld.config.group_options import GROUP_OPTIONS
from blumfeld.config.options import TOPIC_OPTIONS, find_option
from blumfeld.config.values import Type

_TIMES: Final = {"ms": 1, "s": 1000, "m": 60_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
_SIZES: Final = {"B": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "TiB": 1 << 40}
_TIME_SUFFIXES: Final = {"ms": "ms", "seconds": "s", "minutes": "m", "hours": "h"}
_PART: Final = r"([0-9]{1,19}(?:\.[0-9]{1,19})?) ?([A-Za-z]+)"


def without_unit(name: str, text: str) -> str:
    """Return the value of a config as a plain number if it has a unit, and otherwise unchanged. Raises BadParameter."""
    option = TOPIC_OPTIONS.get(name) or GROUP_OPTIONS.get(name) or find_option(name)
    if option is None or option.type not in (Type.INT, Type.LONG) or not re.fullmatch(f"(?:{_PART})+", text.strip()):
        return text
    if (suffix := name.rpartition(".")[2]) in _TIME_SUFFIXES:
        units, base = _TIMES, _TIMES[_TIME_SUFFIXES[suffix]]
    elif re.search(r"\.bytes\b|(buffer|receive)\.size$|throttled\.rate$", name):
        units, base, suffix = _SIZES, 1, "bytes"
    else:
        return text
    total = Fraction(0)
    for number, unit in re.findall(_PART, text):
        if unit not in units:
            raise click.BadParameter(f"{name}={text}: {_explain_unit(number, unit, units)}")
        total += Fraction(number) * units[unit] / base
    if total.denominator != 1:
        raise click.BadParameter(f"{name}={text} is not a whole number of {suffix}. Use {int(total) + 1}, for example.")
    if total > (limit := 2**31 - 1 if option.type is Type.INT else 2**63 - 1):
        raise click.BadParameter(f"{name}={text} is {total} {suffix}. Use at most {limit}.")
    return str(total)


def _explain_unit(number: str, unit: str, units: dict[str, int]) -> str:
    if units is _SIZES and (found := re.fullmatch("([KMGT])B?", unit.upper())):
        decimal = int(Fraction(number) * 1000 ** ("KMGT".index(found[1]) + 1))
        return f"{unit} can mean a power of 1024 or of 1000. Use {number}{found[1]}iB or {decimal}."
    if units is _TIMES and unit.lower() in ("m", "mo", "y"):
        return "months and years have no fixed length. Use d for days, or m for minutes."
    return f"{unit} is not a unit of this config. Use one of {', '.join(units)}."
