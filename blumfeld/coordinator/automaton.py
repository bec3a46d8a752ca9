"""A regular expression matcher without backtracking, for installations that lack RE2.

Python's parser reads the pattern. Matching runs a position automaton (Glushkov's construction): every character or
class in the pattern is one bit of an integer, and each character of the text takes one step.

Invariant: matching takes time proportional to the length of the text times the number of positions. The number of
positions has a fixed limit.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from functools import lru_cache, reduce
from re import _parser  # type: ignore[attr-defined]  # the standard library has no public parser
from typing import Any, Final, NamedTuple

MAX_NODES: Final = 2_000
"""The maximum number of characters, classes and groups after repetitions such as `a{3}` are expanded."""
_MAX_PATTERN_LENGTH: Final = 10_000
_START: Final = 1
_NIBBLES: Final = bytes.maketrans(b"0123456789abcdef", bytes(range(16)))
_CATEGORIES: Final = {
    "DIGIT": re.compile("[0-9]"),
    "SPACE": re.compile("[\t\n\f\r ]"),
    "WORD": re.compile("[0-9A-Za-z_]"),
}
_POSIX_CLASSES: Final = {
    "[:alnum:]": "0-9A-Za-z",
    "[:alpha:]": "A-Za-z",
    "[:digit:]": "0-9",
    "[:lower:]": "a-z",
    "[:upper:]": "A-Z",
    "[:word:]": r"\w",
    "[:xdigit:]": "0-9A-Fa-f",
}
_RE2_ONLY: Final = re.compile(r"\\Q(.*?)(?:\\E|$)|\\.|\[:\w+:\]|\(\?<(?=\w)|\{,", re.DOTALL)


class Unsupported(ValueError):
    """The pattern is invalid, too large, or uses syntax that this matcher lacks."""


class _Fragment(NamedTuple):
    """A compiled part of a regular expression.

    It holds the automaton states in which a match can begin and end, and whether the part matches the empty string.
    """

    first: int = 0
    last: int = 0
    matches_empty: bool = True


class Automaton:
    """A compiled regular expression that matches in linear time.

    The constructor raises `Unsupported` if the pattern is invalid, too large or uses unsupported syntax.
    """

    def __init__(self, pattern: str) -> None:
        self._follows = [0]
        """For each automaton state, the bit mask of the states that can follow it. State 0 is the start state."""
        self._classes: dict[tuple[int, int], tuple[Any, int, int]] = {}
        """The parse tree node, regex flags and automaton states of each character or character class.

        The copies that a repetition such as `a{3}` creates share one entry.
        """
        self._anchors = {"begin": 0, "end": 0}
        self._nodes = 0
        if len(pattern) > _MAX_PATTERN_LENGTH:
            raise Unsupported(f"the pattern is longer than {_MAX_PATTERN_LENGTH} characters")
        try:
            parsed = _parser.parse(_RE2_ONLY.sub(_translate, pattern), re.ASCII)
            whole = self._join(_Fragment(0, _START, False), self._sequence(parsed, parsed.state.flags))
        except Unsupported:
            raise
        except (re.error, ValueError, OverflowError, RecursionError, Warning) as error:
            raise Unsupported(str(error)) from None
        self._final = whole.last
        self._follows_by_nibble = [
            _unions(self._follows[start : start + 4]) for start in range(0, len(self._follows), 4)
        ]
        self._next = lru_cache(4096)(self._find_next)
        self._accepting = lru_cache(256)(self._find_accepting)

    def matches(self, text: str) -> bool:
        """Return whether the whole text matches."""
        positions = self._pass_anchors(_START, "begin")
        for character in text:
            positions = self._next(positions) & self._accepting(character)
            if not positions:
                return False
        return bool(self._pass_anchors(positions, "end") & self._final)

    def _pass_anchors(self, positions: int, anchor: str) -> int:
        while more := self._next(positions) & self._anchors[anchor] & ~positions:
            positions |= more
        return positions

    def _find_next(self, positions: int) -> int:
        """Return the bit mask of the automaton states that can follow any state in the bit mask `positions`.

        Each hex digit of the mask stands for four states and indexes a precomputed table, which avoids a Python loop.
        """
        nibbles = (b"%x" % positions)[::-1].translate(_NIBBLES)
        return reduce(int.__or__, filter(None, map(list.__getitem__, self._follows_by_nibble, nibbles)), 0)

    def _find_accepting(self, character: str) -> int:
        return sum(bits for node, flags, bits in self._classes.values() if _accepts(node, flags, character))

    def _sequence(self, nodes: Iterable[tuple[Any, Any]], flags: int) -> _Fragment:
        self._nodes += 1
        return reduce(self._join, (self._node(node, flags) for node in nodes), _Fragment())

    def _node(self, node: tuple[Any, Any], flags: int) -> _Fragment:
        self._count()
        kind, value = node
        match kind.name:
            case "LITERAL" | "NOT_LITERAL" | "ANY" | "IN":
                bit = self._new_position()
                _, _, copies = self._classes.get((id(node), flags), (node, flags, 0))
                self._classes[id(node), flags] = node, flags, copies | bit
                return _Fragment(bit, bit, False)
            case "AT" if value.name.startswith(("AT_BEGINNING", "AT_END")):
                bit = self._new_position()
                self._anchors["end" if value.name.startswith("AT_END") else "begin"] |= bit
                return _Fragment(bit, bit, False)
            case "SUBPATTERN":
                _, added, removed, inner = value
                return self._sequence(inner, (flags | added) & ~removed)
            case "BRANCH":
                options = [self._sequence(option, flags) for option in value[1]]
                first, last, matches_empty = zip(*options, strict=True)
                return _Fragment(sum(first), sum(last), any(matches_empty))
            case "MAX_REPEAT" | "MIN_REPEAT":
                min_count, max_count, inner = value
                return self._repeat(min_count, max_count, inner, flags)
        raise Unsupported("the pattern has a word boundary, a lookaround, a backreference or a possessive quantifier")

    def _repeat(self, min_count: int, max_count: int, inner: Iterable[tuple[Any, Any]], flags: int) -> _Fragment:
        is_unbounded = max_count == _parser.MAXREPEAT
        whole = copy = _Fragment()
        for index in range(max(min_count, 1) if is_unbounded else max_count):
            self._count()
            copy = self._sequence(inner, flags)
            whole = self._join(whole, copy if index < min_count else copy._replace(matches_empty=True))
        if is_unbounded:
            self._join(copy, copy)
        return whole

    def _join(self, left: _Fragment, right: _Fragment) -> _Fragment:
        for index in _bits(left.last):
            self._follows[index] |= right.first
        return _Fragment(
            left.first | (right.first if left.matches_empty else 0),
            right.last | (left.last if right.matches_empty else 0),
            left.matches_empty and right.matches_empty,
        )

    def _count(self) -> None:
        self._nodes += 1
        if self._nodes > MAX_NODES:
            raise Unsupported("the pattern is too complex for the built-in regular expression engine")

    def _new_position(self) -> int:
        self._follows.append(0)
        return 1 << (len(self._follows) - 1)


def _accepts(node: tuple[Any, Any], flags: int, character: str) -> bool:
    """Return whether a character matches a literal or character class of a parsed regular expression.

    The `re` module is not used because compiling a wide character range takes milliseconds.
    """
    kind, value = node
    cases = {character, character.swapcase()} if flags & re.IGNORECASE and character.isascii() else {character}
    match kind.name:
        case "ANY":
            return character != "\n" or bool(flags & re.DOTALL)
        case "LITERAL":
            return chr(value) in cases
        case "NOT_LITERAL":
            return chr(value) not in cases
        case "RANGE":
            return any(value[0] <= ord(case) <= value[1] for case in cases)
        case "CATEGORY":
            return bool(_CATEGORIES[value.name.rpartition("_")[2]].match(character)) != ("_NOT_" in value.name)
    is_negated: bool = value[0][0].name == "NEGATE"
    return any(_accepts(item, flags, character) for item in value[is_negated:]) != is_negated


def _unions(sets: Iterable[int]) -> list[int]:
    """Return a lookup table with the union of every subset of the given bit masks.

    Entry `i` is the bitwise OR of the masks whose positions in `sets` correspond to the 1 bits of `i`.
    """
    unions = [0]
    for positions in sets:
        unions += [union | positions for union in unions]
    return unions


def _bits(number: int) -> Iterator[int]:
    while number:
        index = number.bit_length() - 1
        yield index
        number ^= 1 << index


def _translate(matched: re.Match[str]) -> str:
    """Translate one element of RE2 syntax into Python's regular expression syntax."""
    if matched[1] is not None:
        return re.escape(matched[1])
    if matched[0].startswith("[:") and matched[0] not in _POSIX_CLASSES:
        raise Unsupported(f"the pattern has the unsupported character class {matched[0]}")
    return {r"\z": r"\Z", "(?<": "(?P<", "{,": r"\{,", **_POSIX_CLASSES}.get(matched[0], matched[0])
