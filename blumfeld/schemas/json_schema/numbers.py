"""Exact arithmetic on JSON numbers, in a time that does not depend on their exponents.

Python's operators round a `Decimal` to the thread's precision, and `int()` or `Fraction()` would expand `1e999999999`.
"""

from __future__ import annotations

from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, ROUND_CEILING, ROUND_FLOOR, Context, Decimal
from typing import Final

from blumfeld.client.exact_json import to_decimal
from blumfeld.schemas.limits import MAX_NUMBER_DIGITS

_EXACT: Final = Context(MAX_PREC, Emin=MIN_EMIN, Emax=MAX_EMAX, traps=[])
_DOWNWARD: Final = Context(MAX_NUMBER_DIGITS + 1, ROUND_FLOOR, MIN_EMIN, MAX_EMAX, traps=[])
_MAX_PLAIN_DIGITS: Final = 40


def canonical(number: float | Decimal) -> int | Decimal:
    """Return a number in a form that has the same text for all equal numbers, such as 100, 100.0 and 1e2."""
    if isinstance(number, int) and abs(number) < 10**_MAX_PLAIN_DIGITS:
        return number
    reduced = _EXACT.normalize(to_decimal(number))
    return int(reduced) if is_integer(reduced) and reduced.adjusted() < _MAX_PLAIN_DIGITS else reduced


def is_integer(number: Decimal) -> bool:
    return number == number.to_integral_value(context=_EXACT)


def is_multiple(number: Decimal, divisor: Decimal) -> bool:
    """Return whether a number is an integer multiple of a positive divisor."""
    (_, digits, exponent), (_, divisor_digits, divisor_exponent) = number.as_tuple(), divisor.as_tuple()
    # The divisor has fewer than four factors of 2 or 5 per digit, so further powers of ten change nothing.
    shift = max(-len(digits), min(int(exponent) - int(divisor_exponent), 4 * len(divisor_digits)))
    return not _EXACT.remainder(Decimal((0, digits, shift)), Decimal((0, divisor_digits, 0)))


def lowest_integer(bound: Decimal, *, is_exclusive: bool) -> Decimal:
    """Return the lowest integer that satisfies a lower bound. A result with too many digits is rounded down."""
    if is_exclusive and is_integer(bound):
        return _DOWNWARD.add(bound, 1)
    return bound.to_integral_value(ROUND_CEILING, _EXACT)
