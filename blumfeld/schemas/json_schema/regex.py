"""Translate the regular expressions of JSON schemas to the syntax of Python's `re` module.

JSON Schema prescribes ECMAScript's syntax and meaning: `\\d` and `\\w` match only ASCII, and `$` only the end.
Schemas for Java clients also use Java's additions, which are accepted where ECMAScript gives them no meaning.
"""

from __future__ import annotations

import hashlib
import re
import sys
import unicodedata
from functools import cache, lru_cache
from itertools import groupby
from typing import Final, TypeAlias

from blumfeld.config.java_patterns import without_possessive_groups

_Ranges: TypeAlias = list[tuple[int, int]]

_MAX_CHARS: Final = 200_000
"""The maximum length of a translation. Each Unicode property adds up to 2,000 characters."""
_ESCAPE: Final = (
    r"\\(?:[pP](?:\{[\w= -]{1,50}\}|\w)|[ux]\{[0-9a-fA-F]{1,6}\}|u[dD][89abAB]\w\w\\u[dD][c-fC-F]\w\w|u\w{4}|x\w\w"
    r"|c[A-Za-z]|k<[\w$]+>|Q.*?(?:\\E|\Z)|0[0-7]{0,2}|\d+|.)"
)
_UNIT: Final = (
    rf"(?s){_ESCAPE}"
    # In `[^]]`, the first `]` is a member, as in Java. ECMAScript's Unicode mode rejects the unpaired second one.
    r"|\[(?P<members>(?>\^?\](?=(?>\\.|[^\[\]\\])*+\]))?+(?:\\.|[^\]\\])*?)(?:&&\[(?P<also>(?>\\.|[^\[\]\\])*+)\])?(?:\]|(?P<unclosed>\\?\Z))"
    r"|\(\?P?<(?P<name>[\w$]+)>|\(\?(?P<flags>[a-z]{0,5}-?[a-z]{1,5})(?P<scope>[:)])|\(\??|\{,|."
)
_SETS: Final = {
    "d": "09",
    "w": "09AZ__az",
    "s": "\t\r  \xa0\xa0\u1680\u1680\u2000\u200a\u2028\u2029\u202f\u202f\u205f\u205f\u3000\u3000\ufeff\ufeff",
    "h": "\t\t  \xa0\xa0\u1680\u1680\u180e\u180e\u2000\u200a\u202f\u202f\u205f\u205f\u3000\u3000",
}
"""The sets of characters that have an escape. Each pair of characters is the first and the last of a range."""
_POSIX_SETS: Final = {
    "Lower": "az",
    "Upper": "AZ",
    "Alpha": "AZaz",
    "Digit": "09",
    "Alnum": "09AZaz",
    "XDigit": "09AFaf",
    "Punct": "!/:@[`{~",
    "Graph": "!~",
    "Print": " ~",
    "Blank": "\t\t  ",
    "Space": "\t\r  ",
    "Cntrl": "\0\x1f\x7f\x7f",
    "ASCII": "\0\x7f",
    "Any": "\0\U0010ffff",
    "White_Space": _SETS["s"],
}
_CATEGORIES: Final = {
    "Letter": "L",
    "Uppercase_Letter": "Lu",
    "Lowercase_Letter": "Ll",
    "Titlecase_Letter": "Lt",
    "Mark": "M",
    "Modifier_Letter": "Lm",
    "Other_Letter": "Lo",
    "Nonspacing_Mark": "Mn",
    "Number": "N",
    "Decimal_Number": "Nd",
    "Punctuation": "P",
    "Dash_Punctuation": "Pd",
    "Symbol": "S",
    "Currency_Symbol": "Sc",
    "Math_Symbol": "Sm",
    "Separator": "Z",
    "Space_Separator": "Zs",
    "Other": "C",
    "Control": "Cc",
    "Format": "Cf",
    "Alphabetic": "L Nl",
    "Uppercase": "Lu",
    "Lowercase": "Ll",
    "Cased_Letter": "Lu Ll Lt",
    "LC": "Lu Ll Lt",
}
_SUBSTITUTES: Final = {r"\z": r"\Z", r"\Z": r"(?=\n?\Z)", r"\R": r"(?:\r\n|[\n-\r\x85\u2028\u2029])", "{,": r"\{,"}


def search(pattern: str, text: str) -> bool:
    """Return whether a pattern matches anywhere in a text. Raises ValueError if the pattern cannot be used."""
    try:
        return re.search(translate(pattern), text) is not None
    except (re.error, ValueError, OverflowError) as error:
        cause = error.msg if isinstance(error, re.error) else error
        raise ValueError(f"the pattern {pattern[:100]!r} is invalid or not supported: {cause}") from None


@lru_cache(maxsize=256)
def translate(pattern: str) -> str:
    """Return a pattern in Python's syntax. Raises ValueError.

    The translations of different patterns can be joined with `|`, because they have no global flags, and their groups
    have different names.
    """
    prefix = f"g{hashlib.sha256(pattern.encode()).hexdigest()[:12]}_"
    parts, size, groups = ["(?a:"], 0, 0
    numbers: dict[str, int] = {}
    switches: list[list[str]] = [[]]  # for each open group, the flags such as (?i) that apply until its end
    flags = ""
    for match in re.finditer(_UNIT, pattern):
        part = unit = match[0]
        if match["members"] is not None:
            if match["unclosed"] is not None:
                raise ValueError("a character class is not closed")
            part = _character_class(match["members"])
            if match["also"] is not None:
                part = f"(?:(?={_character_class(match['also'])}){part})"
        elif match["flags"]:
            part = f"(?{match['flags'].replace('u', '')}:"
            flags += match["flags"].partition("-")[0]
            if match["scope"] == ":":
                switches.append([])
            else:
                switches[-1].append(part)
        elif unit == "(" or match["name"]:
            numbers[match["name"] or ""] = groups = groups + 1
            part = f"(?P<{prefix}{groups}>"
            switches.append([])
        elif unit == "(?":
            switches.append([])
        elif unit == ")":
            if len(switches) == 1:
                raise ValueError("a parenthesis is not opened")
            part += ")" * len(switches.pop())
        elif unit == "|":
            part = ")" * len(switches[-1]) + "|" + "".join(switches[-1])
        elif unit == "$" and "m" not in flags:
            part = r"\Z"
        elif unit == "." and "s" not in flags:
            part = r"[^\n\r\u2028\u2029]"
        elif reference := re.fullmatch(r"\\(?:k<(.+)>|([1-9]\d*))", unit):
            group = f"{prefix}{reference[2] or numbers.get(reference[1])}"
            part = f"(?({group})(?P={group}))"  # a group that did not take part matches the empty string
        elif unit in _SUBSTITUTES:
            part = _SUBSTITUTES[unit]
        elif unit.startswith("\\"):
            ranges = _set_of(unit)
            part = _character(unit) if ranges is None else f"[{_members(ranges)}]"
        parts.append(part)
        size = _checked_size(size + len(part))
    return without_possessive_groups("".join(parts) + ")" * (1 + len(switches[0])))


def _checked_size(size: int) -> int:
    if size > _MAX_CHARS:
        raise ValueError("it is too large")
    return size


def _character_class(members: str) -> str:
    """Translate the text between a pair of square brackets."""
    if members in ("", "^"):
        return r"[\s\S]" if members else "(?!)"
    text = "^" if members.startswith("^") else ""
    units = re.findall(rf"(?s){_ESCAPE}|.", members.removeprefix("^"))
    for index, unit in enumerate(units):
        if (ranges := _set_of(unit)) is not None:
            text += _members(ranges)
        elif unit == "-" and 0 < index < len(units) - 1 and not text.endswith("-"):
            is_range = _set_of(units[index - 1]) is None and _set_of(units[index + 1]) is None
            text += "-" if is_range else r"\x2d"
        else:
            text += r"\x2d" if unit in ("-", r"\-") else _character(unit)
        _checked_size(len(text))
    return f"[{text}]"


def _character(unit: str) -> str:
    """Translate a literal character, or an escape that does not stand for a set of characters."""
    if len(unit) == 1:
        return re.escape(unit)
    kind, rest = unit[1], unit[2:]
    if kind == "Q":
        return re.escape(rest.removesuffix(r"\E"))
    if kind in "ux" and rest.startswith("{"):
        return re.escape(chr(int(rest[1:-1], 16)))
    if kind == "u" and "\\" in rest:  # a surrogate pair
        return bytes.fromhex(unit.replace(r"\u", "")).decode("utf-16-be")
    if kind == "c" and rest:
        return re.escape(chr(ord(rest) % 32))
    return r"\x1b" if kind == "e" else unit


def _set_of(unit: str) -> _Ranges | None:
    """Return the characters that an escape such as `\\d` or `\\P{L}` matches, or None for other text."""
    kind = unit[1:2]
    if kind.lower() in _SETS:
        ranges = _pairs(_SETS[kind.lower()])
    elif kind in ("p", "P"):
        ranges = _property(unit[2:].strip("{}"))
    else:
        return None
    if kind.islower():
        return ranges
    starts, ends = [0, *(last + 1 for _, last in ranges)], [*(first - 1 for first, _ in ranges), sys.maxunicode]
    return [(first, last) for first, last in zip(starts, ends, strict=True) if first <= last]


def _pairs(text: str) -> _Ranges:
    return [(ord(first), ord(last)) for first, last in zip(text[::2], text[1::2], strict=True)]


def _members(ranges: _Ranges) -> str:
    return "".join(f"{re.escape(chr(first))}-{re.escape(chr(last))}" for first, last in ranges)


@lru_cache(maxsize=64)
def _property(name: str) -> _Ranges:
    """Return the characters of a Unicode category or script, or of one of Java's POSIX classes."""
    if name in _POSIX_SETS:
        return _pairs(_POSIX_SETS[name])
    value = re.sub("^(?:Is|gc=|[Gg]eneral_[Cc]ategory=|sc=|[Ss]cript=)", "", name)
    wanted = _CATEGORIES.get(value, value).split()
    ranges: _Ranges = []
    for category, first, last in _category_runs():
        if category in wanted or category[0] in wanted:
            ranges.append((ranges.pop()[0] if ranges and ranges[-1][1] == first - 1 else first, last))
    return ranges or _script(value)


@cache
def _category_runs() -> list[tuple[str, int, int]]:
    runs, first = [], 0
    for category, members in groupby(map(unicodedata.category, map(chr, range(sys.maxunicode + 1)))):
        end = first + len(list(members))
        runs.append((category, first, end - 1))
        first = end
    return runs


def _script(name: str) -> _Ranges:
    """Return the characters of a script such as Greek. Python's Unicode database has no scripts, but RE2's has."""
    try:
        import re2
    except ImportError:
        raise ValueError(f"{name} is not a Unicode category. For scripts, run: pip install 'google-re2>=1.1'") from None
    options = re2.Options()
    options.log_errors = False
    try:
        script = re2.compile(rf"\p{{{name.title()}}}+", options)
    except re2.error:
        raise ValueError(f"{name} is not a Unicode category or script") from None
    assigned = (range(first, last + 1) for category, first, last in _category_runs() if category not in "Cs Co Cn")
    text = "".join("".join(map(chr, codes)) for codes in assigned)
    ranges: _Ranges = []
    for code in map(ord, "".join(script.findall(text))):
        ranges.append((ranges.pop()[0] if ranges and ranges[-1][1] == code - 1 else code, code))
    return ranges
