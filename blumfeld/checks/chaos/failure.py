"""Read what a test's failure message says about the result: too much, too little, or another order.

The messages of pytest, unittest, mock, JUnit, AssertJ, Jest, Go, testify and the `kafka` fixture are recognised.
A message that cannot be read supports no cause. This module does no I/O.
"""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import dataclass, field
from typing import Final

MAX_CHARACTERS: Final = 12_000

_ACTUAL, _EXPECTED = r"(?P<actual>\S.*?)", r"(?P<expected>\S.*?)"
_COMPARISONS: Final = (
    rf"^(?:\w+: )?assert {_ACTUAL} (?:==|is) {_EXPECTED}$",
    rf"^(?:\w+: ){{0,2}}(?:\w+ differ: )?(?!assert ){_ACTUAL} !==? {_EXPECTED}(?: : .*)?$",
    r"(?:called|awaited) (?P<expected>once|\d+)(?: times)?\. \w+ (?P<actual>\d+) times",
    r" has (?P<actual>\d+|one) records? with .*? \(expected (?P<expected>\d+)\);",
    r"to commit offset (?P<expected>\d+) of \S+, but found (?P<actual>\d+|no)",
    # The atomic groups try only the first such word of each line, which keeps the search linear.
    (
        rf"^(?>.*?\bexpected[a-z ]{{0,20}}:\s+){_EXPECTED}(?<!\s)\s+"
        rf"(?:but was|actual|received)[a-z ]{{0,20}}:\s+{_ACTUAL}(?: in:)?$"
    ),
    rf"^(?>.*?\b(?:expected|want) ){_EXPECTED},? (?:but )?got {_ACTUAL}$",
    rf"^(?>.*?\bgot:? ){_ACTUAL}[,;]? (?:want|expected):? {_EXPECTED}$",
)
_ITEM: Final = r"""'([^'\n]*)'|"([^"\n]*)"|(-?\w+(?:[-.]\w+)*)"""
_EXTRA_ITEMS: Final = r"(?:Left|First \w+) contains (one|\d{1,9}) (?:more item|additional element)"
_TOO_LITTLE: Final = (
    r"TimeoutE|[Tt]imed out|Timeout >|[Ee]xceeded timeout|deadline exceeded|Right contains|Second \w+ contains"
    r"|assert (?:False|None|0|\[\])(?: is not None)?$(?!\n.*empty)"
    r"|unexpectedly None|not (?:called|awaited)|been (?:called|awaited)\.$"
    r"| has no record with |expected group \S+ to consume "
)
_NOT_RAISED: Final = r"DID NOT RAISE|not raised"
_EXPECTED_END: Final = r"(?:DID NOT RAISE|Expected) [^\n]{0,80}\b(?:EndOfPartition|Empty|QueueEmpty)\b"
_WITHOUT_VALUES: Final = r"AssertionError$|(?:\w+: )?assert False\n.*empty\(\)"
_NEXT_RECORD: Final = (
    r"(?is)(?!.*commit).*(?:poll\([^()]*\) (?:==|in|is None)|\.offset\b|(?:messag|record|receiv)\w*\.empty\(\))"
)
_OFFSETS: Final = r"(?i)offset|position|(?<![a-z])high|watermark"
_RECORDS: Final = r"(?i)record|messag|msg|consum|receiv|poll|call(?:ed|s\b|_count)|awaited"
_JEST_LABELS: Final = r"expect\(received\)|\bReceived\b"
NOTHING: Final = frozenset({"set", "None", "nil", "null", "undefined"})


@dataclass(slots=True)
class Failure:
    """The evidence in one failure."""

    message: str
    is_short: bool = False
    """Whether the test timed out, or got less than it expected."""
    is_repeated: bool = False
    """Whether the result differs from the expected one only by repeated items."""
    is_reordered: bool = False
    is_wrong_record: bool = False
    """Whether the test expected another record or none, but the message does not show which one it got."""
    mentions_offsets: bool = False
    mentions_records: bool = False
    excess: int = 0
    """The amount by which a number or the length of a list exceeds the expected one."""
    numbers: tuple[int, int] | None = None
    """The actual and the expected number, if the results differ only in numbers."""
    unexpected: list[str] = field(default_factory=list)
    """The values that the result contains more often than expected."""
    missing: list[str] = field(default_factory=list)
    matching: list[str] = field(default_factory=list)
    """The values that the result contains, but no more often than expected."""

    def names(self, name: str) -> bool:
        """Return whether the message contains the name of a topic or group as a whole word."""
        return bool(name and re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w-]|\.\w)", self.message))


def read_failure(message: str, statement: str = "") -> Failure:
    """Return the evidence in the message of a test's exception, and in the source code that raised it."""
    message, statement = re.sub(r"\x1b\[[\d;]*m", "", message[:MAX_CHARACTERS]), statement[:MAX_CHARACTERS]
    failure = Failure(message)
    if found := re.search(_EXTRA_ITEMS, message):
        failure.excess = 1 if found[1] == "one" else int(found[1])
    if sides := _sides(message, statement):
        _compare(failure, *sides)
    if not (failure.excess or failure.is_repeated or failure.is_reordered or re.search(_NOT_RAISED, message)):
        failure.is_short |= bool(re.search(_TOO_LITTLE, message, re.MULTILINE))
    failure.is_wrong_record = bool(re.match(_WITHOUT_VALUES, message) and re.match(_NEXT_RECORD, statement))
    failure.is_wrong_record |= bool(re.search(_EXPECTED_END, message))
    failure.mentions_offsets = bool(re.search(_OFFSETS, message + statement))
    failure.mentions_records = bool(re.search(_RECORDS, re.sub(_JEST_LABELS, "", message) + statement))
    return failure


def _sides(message: str, statement: str) -> tuple[str, str] | None:
    """Return the actual and the expected value of a comparison, unless the message has shortened them."""
    if diff := re.search(r"^\+ Received.*\n\n((?:[-+ ] .*\n?)+)", message, re.MULTILINE):  # Jest
        actual, expected = (" ".join(re.findall(rf"^[{sign} ] (.*)", diff[1], re.MULTILINE)) for sign in "+-")
        return actual, expected
    matches = (re.search(pattern, message, re.MULTILINE | re.IGNORECASE) for pattern in _COMPARISONS)
    found = next(filter(None, matches), None)
    both = " ".join(found.group("actual", "expected")) if found else ""
    if found is None or re.search(r"\.\.\.|\d chars\]", both) or both.count("[") > both.count("]"):
        return None
    actual, expected = ("1" if side in ("one", "once") else side for side in found.group("actual", "expected"))
    is_reversed = f"where {expected} = " in message and f"where {actual} = " not in message  # assert 3 == len(records)
    is_reversed |= f"assertEqual({actual}, " in statement or f"assert {actual} == " in statement
    return (expected, actual) if is_reversed else (actual, expected)


def _tokens(side: str) -> list[str]:
    """Split a value into its strings, numbers and words, without the `b` of Python's bytes."""
    return ["".join(groups) for groups in re.findall(_ITEM, re.sub(r"""(?<![\w'"])b(?=['"])""", "", side))]


def _compare(failure: Failure, *sides: str) -> None:
    actual, expected = map(_tokens, sides)
    is_text = len(actual) == 1 and bool(re.search("['\"]", sides[0]))
    differing = [pair for pair in zip(actual, expected, strict=False) if pair[0] != pair[1]]
    pairs = [(_number(first), _number(second)) for first, second in differing]
    numbers = [(first, second) for first, second in pairs if first is not None and second is not None]
    is_numeric = not is_text and len(actual) == len(expected) and len(numbers) == len(pairs)
    if is_numeric and len({first - second for first, second in numbers}) == 1:
        failure.numbers = first, second = numbers[0]
        failure.excess, failure.is_short = (max(first - second, 0) if second >= 0 else 0), first < second
        if len(actual) == 1:  # a count that equals a record's value is a coincidence
            return
    unexpected, missing = Counter(actual) - Counter(expected), Counter(expected) - Counter(actual)
    failure.unexpected, failure.missing = list(unexpected), list(missing)
    failure.matching = [token for token in dict.fromkeys(actual) if token not in unexpected]
    # If a test reads a fixed number of records, a repeat shifts the later ones and displaces the last.
    distinct = list(dict.fromkeys(actual))
    is_shifted = len(differing) > 1 and len(distinct) > 1 and distinct == list(dict.fromkeys(expected))[: len(distinct)]
    failure.is_repeated = bool(unexpected) and unexpected.keys() <= set(expected) and (is_shifted or not missing)
    failure.is_reordered = bool(differing) and not unexpected and not missing
    failure.is_short &= not failure.is_repeated
    failure.is_short |= bool(missing) and unexpected.keys() <= NOTHING


def _number(text: str) -> int | None:
    """Return text as a number. A group without a committed offset has `None` or `no` commit."""
    return -1 if text in ("None", "no") else int(text) if re.fullmatch(r"-?[0-9]{1,18}", text) else None
