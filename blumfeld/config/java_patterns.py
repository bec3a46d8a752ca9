"""Translate Java regular expressions in broker properties into Python's syntax.

Matching can backtrack, so use this only for patterns that an operator writes, never for patterns that clients send.

Invariant: syntax that cannot be translated is an error. It is never silently given a different meaning.
"""

from __future__ import annotations

import re
from functools import cache
from itertools import groupby
from typing import Final

_POSIX: Final = {
    "Lower": "a-z",
    "Upper": "A-Z",
    "ASCII": r"\x00-\x7f",
    "Alpha": "a-zA-Z",
    "Digit": "0-9",
    "Alnum": "a-zA-Z0-9",
    "Punct": r"!-/:-@\[-`{-~",
    "Graph": "!-~",
    "Print": " -~",
    "Blank": r" \t",
    "Cntrl": r"\x00-\x1f\x7f",
    "XDigit": "0-9a-fA-F",
    "Space": r" \t-\r",
}
_SHORTHANDS: Final = {
    "d": "0-9",
    "w": "a-zA-Z0-9_",
    "s": r" \t-\r",
    "h": r" \t\xa0\u1680\u180e\u2000-\u200a\u202f\u205f\u3000",
    "v": r"\n-\r\x85\u2028\u2029",
}
_CATEGORIES: Final = {
    "Letter": "L",
    "Alphabetic": "L Nl",
    "Digit": "Nd",
    "Punctuation": "P",
    "Lowercase": "Ll",
    "Uppercase": "Lu",
    "javaLowerCase": "Ll",
    "javaUpperCase": "Lu",
    "javaLetter": "L",
    "javaDigit": "Nd",
    "javaLetterOrDigit": "L Nd",
}
"""Java's names for sets of Unicode general categories."""
_CONTROLS: Final = {"t": "\t", "n": "\n", "r": "\r", "f": "\f", "a": "\a", "e": "\x1b"}
_ANCHORS: Final = {"A": r"\A", "b": r"\b", "B": r"\B", "z": r"\Z", "Z": r"(?=\n?\Z)"}
_CODE_POINTS: Final = 0x110000
_QUOTED: Final = r"(?s)\\Q(.*?)(?:\\E|\Z)|\\."


def compile_java_pattern(pattern: str) -> re.Pattern[str]:
    """Compile a pattern written for `java.util.regex`.

    Raises:
        re.error: The pattern is invalid, or uses syntax that is not supported.
    """
    unquoted = re.sub(_QUOTED, lambda match: match[0] if match[1] is None else re.escape(match[1]), pattern)
    translator = _Translator(unquoted)
    try:
        translated = without_possessive_groups(translator.sequence())
        if not translator.is_done:
            raise re.error("unbalanced parenthesis")
        return re.compile(translated, 0 if translator.flags_seen & {"u", "U"} else re.ASCII)
    except (RecursionError, OverflowError, ValueError) as error:
        raise re.error("the pattern is nested too deeply, or a number in it is too large") from error


def without_possessive_groups(pattern: str) -> str:
    """Replace each group with a possessive quantifier by the equivalent atomic group, in a pattern in Python's syntax.

    Python before 3.11.5 matches the possessive form incorrectly.
    """
    parts = re.findall(r"(?s)\\.|\[(?>\\.|[^\]\\])*+\]?|\)(?:[*+?]|\{[\d,]+\})\+|.", pattern)
    openings: list[int] = []
    for index, part in enumerate(parts):
        if part == "(":
            openings.append(index)
        elif part.startswith(")") and openings:
            opening = openings.pop()
            if part != ")":
                parts[opening], parts[index] = "(?>(", part[:-1] + ")"
    return "".join(parts)


class _Translator:
    """A single-pass translator from Java's regular expression syntax to Python's."""

    def __init__(self, pattern: str) -> None:
        self._pattern = pattern
        self._position = 0
        self.flags_seen: set[str] = set()

    @property
    def is_done(self) -> bool:
        return self._position == len(self._pattern)

    def _take(self, syntax: str) -> re.Match[str] | None:
        match = re.compile(syntax, re.DOTALL).match(self._pattern, self._position)
        if match is not None:
            self._position = match.end()
        return match

    def sequence(self) -> str:
        """Translate the Java pattern from the current position to the end of the enclosing group."""
        parts: list[str] = []
        scopes: list[str] = []  # Java's `(?i)` lasts until the group ends; Python needs `(?i:...)` in each branch
        while not self.is_done and self._pattern[self._position] != ")":
            if flags := self._take(r"\(\?([a-zA-Z]*)(?:-([a-zA-Z]*))?([:)])"):
                opening = self._flags(flags[1], flags[2] or "")
                if flags[3] == ")":
                    scopes.append(opening)
                parts.append(opening if flags[3] == ")" else self._group(opening))
            elif named := self._take(r"\(\?P?<(\w+)>"):
                parts.append(self._group(f"(?P<{named[1]}>"))
            elif group := self._take(r"\((?:\?(?:<?[=!]|>))?"):
                parts.append(self._group(group[0]))
            elif self._take(r"\|"):
                parts.append(")" * len(scopes) + "|" + "".join(scopes))
            elif self._take(r"\["):
                parts.append(self._character_class())
            else:
                parts.append(self._atom())
        return "".join(parts) + ")" * len(scopes)

    def _flags(self, on: str, off: str) -> str:
        if unknown := set(on + off) - set("idmsuxU"):
            raise re.error(f"unknown flag {unknown.pop()}")
        self.flags_seen |= set(on)
        on, off = ("".join(flag for flag in flags if flag in "imsx") for flags in (on, off))
        return f"(?{on}-{off}:" if off else f"(?{on}:"

    def _group(self, opening: str) -> str:
        body = self.sequence()
        if not self._take(r"\)"):
            raise re.error("missing )")
        return f"{opening}{body})"

    def _atom(self) -> str:
        if anchor := self._take(r"\\([AbBzZ])"):
            return _ANCHORS[anchor[1]]
        if reference := self._take(r"\\k<(\w+)>"):
            return f"(?P={reference[1]})"
        if self._take(r"\\R"):
            return rf"(?:\r\n|[{_SHORTHANDS['v']}])"
        if same := self._take(r"\\[1-9]|[^\\]"):
            return same[0]
        return self._predefined_class() or _escape(self._character())

    def _character_class(self) -> str:
        """Translate a regex character class, starting after its opening `[`.

        Python supports neither nested classes nor `&&`, so these are translated to lookaheads.
        """
        is_negated = self._take(r"\^") is not None
        operands: list[list[str]] = [[]]
        is_first = True
        while is_first or not self._take(r"\]"):
            is_first = False
            if self._take("&&"):
                operands.append([])
            elif self._take(r"\["):
                operands[-1].append(self._character_class())
            else:
                operands[-1].append(self._predefined_class() or self._range())
        conditions = "".join(f"(?={'|'.join(members)})" for members in operands if members)
        return rf"(?:(?!{conditions})[\s\S])" if is_negated else rf"(?:{conditions}[\s\S])"

    def _range(self) -> str:
        first = _escape(self._character())
        return f"[{first}-{_escape(self._character())}]" if self._take(r"-(?![\[\]]|\\[dDwWsShHvVpP])") else first

    def _predefined_class(self) -> str | None:
        is_unicode = "U" in self.flags_seen
        if shorthand := self._take(r"\\([dDwWsShHvV])"):
            letter = shorthand[1]
            if is_unicode and letter in "dDwWsS":
                return shorthand[0]
            members = _SHORTHANDS[letter.lower()]
        elif named := self._take(r"\\([pP])(?:\{([^}]*)\}|(\w))"):
            letter, name = named[1], named[2] or named[3] or ""
            if is_unicode and name in _POSIX:
                raise re.error(rf"\p{{{name}}} is not supported with (?U); use a category such as \p{{L}}")
            members = _POSIX.get(name) or _category_ranges(name)
        else:
            return None
        return f"[^{members}]" if letter.isupper() else f"[{members}]"

    def _character(self) -> str:
        if code := self._take(r"\\x\{([0-9a-fA-F]+)\}|\\x([0-9a-fA-F]{2})|\\u([0-9a-fA-F]{4})"):
            return chr(int(code[1] or code[2] or code[3], 16))
        if octal := self._take(r"\\0([0-3][0-7]{2}|[0-7]{1,2})"):
            return chr(int(octal[1], 8))
        if control := self._take(r"\\c(.)"):
            return chr(ord(control[1]) ^ 64)
        if control := self._take(r"\\([tnrfae])"):
            return _CONTROLS[control[1]]
        if plain := self._take(r"\\([^a-zA-Z0-9])|([^\\])"):
            return plain[1] or plain[2]
        rest = self._pattern[self._position : self._position + 2]
        raise re.error(f"unsupported escape {rest}" if rest else "unterminated character class")


def _escape(character: str) -> str:
    return f"\\U{ord(character):08x}"


@cache
def _category_ranges(name: str) -> str:
    """Return the characters of a Unicode general category, formatted as the ranges of a regex character class."""
    from unicodedata import category

    short = name.removeprefix("Is").removeprefix("gc=").removeprefix("general_category=")
    ranges, start = [], 0
    if short in _CATEGORIES or re.fullmatch("[LMNPSZC][a-z]?", short):
        prefixes = tuple(_CATEGORIES.get(short, short).split())
        for found, run in groupby(map(category, map(chr, range(_CODE_POINTS)))):
            end = start + len(list(run))
            if found.startswith(prefixes):
                ranges.append(f"{_escape(chr(start))}-{_escape(chr(end - 1))}")
            start = end
    if not ranges:
        raise re.error(rf"unsupported character property \p{{{name}}}")
    return "".join(ranges)
