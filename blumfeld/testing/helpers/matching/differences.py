"""Compare decoded data with a pattern, field by field.

A comparison has three results. No difference means a match, and a certain difference means no match. If every
difference is uncertain, the data may be what the test means, so it satisfies neither a positive nor a negative
assertion.
"""

from __future__ import annotations

import copy
import json
import operator
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum, Flag, auto
from functools import partial
from itertools import takewhile
from typing import Any, Final, NamedTuple, cast
from uuid import UUID

from blumfeld.checks.events import printable
from blumfeld.client.union_values import NamedBranch, without_branch_names
from blumfeld.testing.helpers.matching import forms
from blumfeld.testing.helpers.matching.patterns import (
    IS_SET,
    Branch,
    ByClass,
    Check,
    Default,
    Fields,
    Misfit,
    OneOf,
    SomeFields,
    key_name,
    to_pattern,
)
from blumfeld.testing.helpers.matching.stand_ins import Enclose, StandIn, equal_if, stand_in

MAX_SHOWN_CHARS: Final = 500
MAX_VERBOSE_CHARS: Final = 100_000
is_verbose = False
"""Whether values are shown up to `MAX_VERBOSE_CHARS`. The pytest plugin sets it for `-vv`."""
_CONTEXT_CHARS: Final = 40
_EXACT_TYPES: Final = (str, int, bool, type(None))
"""The types for which `==` decides, if both values have the same one and no matcher is involved."""
_is_certain: Final = operator.attrgetter("is_certain")
_KINDS: Final = {
    "a boolean": bool,
    "a number": int | float | Decimal,
    "a string": str,
    "an object": dict,
    "a list": list,
    "bytes": bytes,
}


class Mode(Flag):
    """The variants of a comparison."""

    PLAIN = 0
    IN_MATCHER = auto()
    """The pattern is part of a matcher, so a scalar is ruled out only if no form of the value equals it."""
    BY_CLASS = auto()
    """A dataclass or model matches only the Avro branch that has its name, if there is one."""


class Difference(NamedTuple):
    """One reason why a record does not match. `weight` estimates the number of fields that it affects."""

    path: str
    reason: str | Callable[[], str]
    """The text, or a function that returns it. Formatting costs more than comparing, and few texts are shown."""
    is_certain: bool = True
    weight: int = 1
    is_absent: bool = False
    """Whether the reason is that the record lacks a field."""
    is_from_predicate: bool = False

    @property
    def text(self) -> str:
        return self.reason if isinstance(self.reason, str) else self.reason()

    def __str__(self) -> str:
        return f"{printable(self.path)}: {self.text}"  # the path can have a record's field names


def _read_number(digits: str) -> float:
    parsed = forms.JsonNumber(digits)
    parsed.digits = digits
    return parsed


_DECODER: Final = json.JSONDecoder(parse_float=_read_number)


def parse_json(data: bytes | str) -> Any:
    """Parse JSON for `compare`. Raises ValueError or RecursionError."""
    if isinstance(data, bytes):  # `json.loads` creates a decoder, which takes longer than parsing a small record
        return _DECODER.decode(data.decode(json.detect_encoding(data), "surrogatepass"))
    return json.loads(data, parse_float=_read_number)


def is_mismatch(differences: Sequence[Difference]) -> bool:
    """Return whether differences prove that a record does not match."""
    return any(map(_is_certain, differences))


def distance(differences: Sequence[Difference]) -> tuple[int, int]:
    """Return a sort key that puts the closest match first."""
    return sum(difference.weight for difference in differences if difference.is_certain), len(differences)


def size(pattern: Any) -> int:
    """Return one more than the number of values in a pattern, so that a wrong type outweighs any wrong fields."""
    if isinstance(pattern, OneOf):
        return size(pattern.options[0])
    if isinstance(pattern, Branch):
        return size(pattern.value)
    children = pattern.values() if isinstance(pattern, dict) else pattern if isinstance(pattern, list) else ()
    return 1 + sum(map(size, children))


def compare(pattern: Any, actual: Any, path: str, mode: Mode = Mode.PLAIN) -> list[Difference]:
    """Return the differences between a pattern and decoded data. An exception in a predicate propagates."""
    __tracebackhide__ = True
    if type(pattern) is type(actual) and type(pattern) in _EXACT_TYPES and mode is Mode.PLAIN:
        return [] if pattern == actual else [Difference(path, partial(contrast, pattern, actual))]
    is_named = isinstance(actual, NamedBranch)
    if isinstance(pattern, ByClass) and Mode.BY_CLASS in mode and is_named and actual.name != pattern.branch:
        return [Difference(path, f"expected the union branch {pattern.branch}, found {actual.name}")]
    if isinstance(pattern, OneOf):
        return min([compare(option, actual, path, mode) for option in pattern.options], key=distance)
    if isinstance(pattern, Check):
        return check(pattern, actual, path, mode=mode)
    if isinstance(pattern, Default):
        note = "; an omitted field must have its default value, unless partial=True"
        return [each._replace(reason=each.text + note) for each in compare(pattern.value, actual, path, mode)]
    if isinstance(pattern, Branch):
        if isinstance(actual, NamedBranch) and actual.name == pattern.name:
            return compare(pattern.value, actual.value, path, mode)
        other = actual.name if isinstance(actual, NamedBranch) else _show_plain(actual)
        return [Difference(path, f"expected the union branch {pattern.name}, found {other}", weight=size(pattern))]
    if isinstance(actual, NamedBranch):
        actual = actual.value
    if isinstance(pattern, dict) and isinstance(actual, dict):
        return _compare_objects(pattern, actual, path, mode)
    if isinstance(pattern, list) and isinstance(actual, list):
        return _compare_lists(pattern, actual, path, mode)
    actual = without_branch_names(actual)
    if _is_equal(pattern, actual):
        return []
    doubt = _doubt(pattern, actual)
    if Mode.IN_MATCHER in mode and isinstance(pattern, Fields) and pattern.is_message and isinstance(actual, bytes):
        doubt = "the record has no schema, so pass the Protobuf message without a matcher"
    if Mode.IN_MATCHER in mode and not isinstance(pattern, dict | list | bool) and not isinstance(actual, bool):
        try:
            if forms.matches(lambda form: pattern == form, actual):
                if doubt:
                    return []
                doubt = "the two are written differently, but may mean the same"
        except forms.Undecided as error:
            doubt = doubt or str(error)
        doubt = doubt or binary_doubt(pattern, actual)
    note = f"; {doubt}" if doubt else ""
    return [Difference(path, lambda: contrast(pattern, actual) + note, not doubt, size(pattern))]


def _compare_objects(pattern: dict[str, Any], actual: dict[str, Any], path: str, mode: Mode) -> list[Difference]:
    __tracebackhide__ = True
    found: list[Difference] = []
    for name, item in pattern.items():
        if item is IS_SET and name not in getattr(actual, "stored", actual):  # proto2 can give it a default
            found += compare(item, None, f"{path}.{name}", mode)
        elif name in actual:
            found += compare(item, actual[name], f"{path}.{name}", mode)
        elif not (item is None and isinstance(pattern, Fields) and pattern.may_omit_none):
            found.append(Difference(f"{path}.{name}", partial(_absent_field, item), weight=size(item), is_absent=True))
    if not isinstance(pattern, SomeFields):
        for name, item in actual.items():
            if name not in pattern:
                found.append(Difference(f"{path}.{name}", partial(_extra_field, item)))
    return found


def _absent_field(expected: Any) -> str:
    return f"expected {show(expected)}, but the record has no such field"


def _extra_field(actual: Any) -> str:
    return f"found {_show_plain(actual)}, but the expected value has no such field (partial=True ignores it)"


def _compare_lists(pattern: list[Any], actual: list[Any], path: str, mode: Mode) -> list[Difference]:
    __tracebackhide__ = True
    found: list[Difference] = []
    if len(pattern) != len(actual):
        found.append(Difference(path, f"expected {len(pattern)} item(s), found {len(actual)}"))
    for index, (item, other) in enumerate(zip(pattern, actual, strict=False)):
        found += compare(item, other, f"{path}[{index}]", mode)
    for index in range(len(actual), len(pattern)):
        found.append(Difference(f"{path}[{index}]", f"{show(pattern[index])} is missing"))
    for index in range(len(pattern), len(actual)):
        found.append(Difference(f"{path}[{index}]", f"{_show_plain(actual[index])} is extra"))
    return found


def check(
    pattern: Check, actual: Any, path: str, other_forms: Sequence[object] = (), mode: Mode = Mode.PLAIN
) -> list[Difference]:
    """Apply a predicate to a value, or a matcher to the value and its other forms."""
    __tracebackhide__ = True
    plain = without_branch_names(actual)
    inner: list[list[Difference]] = []  # the results for the expected values in the matcher

    def is_equal(part: Any, value: Any, if_unsure: bool, others: Sequence[object] = ()) -> bool:
        if isinstance(part, Check):
            found = check(part, value, path, others, mode)
        else:  # with other forms, the last one is the record's bytes
            candidates = others[-1:] if others and isinstance(part, bytes) else [value, *others]
            found = min([compare(part, each, path, mode | Mode.IN_MATCHER) for each in candidates], key=distance)
        inner.append(found)
        return not found or (if_unsure and not is_mismatch(found))

    try:
        if pattern.operator:
            is_match = _decide(partial(_combine, pattern, actual, other_forms, is_equal), inner)
            if is_match:
                with suppress(forms.Undecided):
                    forms.matches(pattern.accepts, plain, other_forms)  # lets the matcher capture the value
        elif pattern.is_matcher:
            is_match = _apply_whole(pattern, actual, path, other_forms, is_equal, inner)
        else:
            is_match = bool(pattern.accepts(plain))
    except forms.Undecided as doubt:
        return [Difference(path, f"expected {pattern}, found {show(plain)}; {doubt}", is_certain=False)]
    if is_match:
        return []
    is_absent = any(found and all(each.is_absent for each in found) for found in inner)
    is_predicate = not pattern.is_matcher

    def reason() -> str:
        return f"expected {pattern}, found {show(plain)}"

    return [Difference(path, reason, is_absent=is_absent, is_from_predicate=is_predicate)]


def _decide(answer: Callable[[bool], bool], inner: list[list[Difference]]) -> bool:
    """Return a matcher's answer. Raises `Undecided` if it depends on how the undecided `inner` results are counted."""
    result = answer(False)
    doubt = next((found[0] for found in inner if found and not is_mismatch(found)), None)
    if doubt is not None and answer(True) != result:
        raise forms.Undecided(doubt.text.partition("; ")[2] or doubt.text)
    return result


def _combine(
    pattern: Check, actual: Any, other_forms: Sequence[object], is_equal: Callable[..., bool], if_unsure: bool
) -> bool:
    """Evaluate a matcher that was taken apart, counting each undecided comparison as `if_unsure`."""
    __tracebackhide__ = True
    if pattern.operator == "json":
        for text in (without_branch_names(actual), *other_forms):
            try:
                document = parse_json(cast("bytes", text))
            except (TypeError, ValueError, RecursionError):
                continue
            if is_equal(pattern.parts[0], document, if_unsure):
                return True
        return False
    if pattern.operator != "items":
        results = (is_equal(part, actual, if_unsure, other_forms) for part in pattern.parts)
        return all(results) if pattern.operator == "all" else any(results) != (pattern.operator == "not")
    items = actual.value if isinstance(actual, NamedBranch) else actual
    matcher = copy.copy(pattern.source)
    is_contains = hasattr(matcher, "contained_values")
    if not isinstance(items, list):
        if not is_contains:
            return False
        # `Contains` also finds a substring or an object's key.
        is_object = isinstance(items, dict)
        matcher.contained_values = [
            key_name(value) if isinstance(value, UUID | Enum) or (type(value) is int and is_object) else value
            for value in matcher.contained_values
        ]
        plain = without_branch_names(items)
        return any(forms.matches(each.__eq__, plain, other_forms) for each in (pattern.source, matcher))

    def is_item(part: Any, index: int) -> bool:
        return is_equal(part, [items[index]], if_unsure)

    # The library keeps its rules for order and length, and compares the items' indexes with stand-ins.
    operands = [equal_if(partial(is_item, part)) for part in pattern.parts]
    if is_contains:
        return all(operand in range(len(items)) for operand in operands)
    matcher.allowed_type, matcher.items = list, operands
    if matcher.positions is not None:
        matcher.positions = dict(zip(matcher.positions, operands, strict=True))
        if not all(-len(items) <= position < len(items) for position in matcher.positions):
            return False
    return bool(matcher.equals(list(range(len(items)))))


def _apply_whole(
    pattern: Check,
    actual: Any,
    path: str,
    other_forms: Sequence[object],
    is_equal: Callable[..., bool],
    inner: list[list[Difference]],
) -> bool:
    """Apply a matcher to a value's forms, and to a stand-in, which decides if it corrects a result of `==`."""
    is_misled = False

    def answer(if_unsure: bool) -> bool:
        def equals(other: Any, value: Any, enclose: Enclose) -> bool:
            nonlocal is_misled
            native = bool(without_branch_names(value) == other)
            if isinstance(other, StandIn):
                return native
            try:
                operand, enclosed = enclose(to_pattern(other, path, partial=pattern.partial), value)
            except TypeError:  # a sentinel or a type
                return native
            with suppress(Misfit):
                operand = pattern.adapt(operand)
            result = is_equal(operand, enclosed, if_unsure)
            is_misled |= result != native
            return result

        return bool(pattern.accepts(stand_in(actual, equals)))

    corrected = doubt = None
    try:
        corrected = _decide(answer, inner)
    except forms.Undecided as error:
        doubt = error
    except Exception:  # noqa: BLE001  the matcher needs the real value
        is_misled = False
    verdict = forms.matches(pattern.accepts, without_branch_names(actual), other_forms)
    if doubt is not None and verdict == answer(False):
        raise doubt
    return corrected if is_misled and corrected is not None else verdict


def binary_doubt(expected: Any, actual: Any) -> str:
    """Explain that bytes may be an expected integer or UUID in binary, or return an empty string."""
    number = expected.int if isinstance(expected, UUID) else expected
    if not (actual and isinstance(actual, bytes) and isinstance(number, int)):
        return ""
    is_same = number in (int.from_bytes(actual), int.from_bytes(actual, signed=True))
    return f"{show(actual)} may be {expected} in binary; pass these bytes" if is_same else ""


def _is_equal(expected: Any, actual: Any) -> bool:
    """Compare two scalars. Unlike with `==`, True is not 1, NaN equals NaN, and a `TextScalar` equals its text."""
    if isinstance(expected, bool) != isinstance(actual, bool):
        return False
    with suppress(ValueError, ArithmeticError):
        if isinstance(expected, Decimal) and isinstance(actual, str | int | float):
            actual = forms.to_decimal(actual)
        elif isinstance(expected, UUID) and isinstance(actual, str):
            actual = UUID(actual)
        elif isinstance(expected, date | time) and isinstance(actual, str):
            actual = type(expected).fromisoformat(actual)
        return bool(expected == actual or (expected != expected and actual != actual))
    return False


def _doubt(expected: Any, actual: Any) -> str:
    """Return why two unequal scalars may still mean the same, or an empty string."""
    if isinstance(expected, bytes) and isinstance(actual, str):
        return "JSON has no bytes, so pass the string that represents them"
    if isinstance(expected, str) and isinstance(actual, str):
        return ""
    with suppress(ValueError, ArithmeticError, OSError):
        for one, other in ((expected, actual), (actual, expected)):
            moment, number = forms.read_text(one), forms.read_number(other)
            # Serializers write decimals as strings, but not integers.
            if isinstance(one, float) and isinstance(other, str) and one == number:
                return "only one of the two is a string"
            if isinstance(moment, datetime) and forms.is_number(number):
                seconds = [instant.timestamp() for instant in forms.instants(moment)]
                # A float cannot hold a time to the nanosecond, so the tolerance is at least a microsecond.
                if any(abs(s - number / unit) < max(1 / unit, 1e-6) for s in seconds for unit in forms.EPOCH_UNITS):
                    return "only one of the two has this time as a number"
        if isinstance(expected, datetime) and isinstance(actual, str):
            shared = set(forms.instants(expected)) & set(forms.instants(datetime.fromisoformat(actual)))
            return "only one of the two has a time zone" if shared else ""
    return ""


def contrast(expected: Any, actual: Any) -> str:
    """Describe two different values. Long text is shown from shortly before its first difference."""
    if isinstance(expected, str | bytes) and type(expected) is type(actual):
        same = sum(1 for _ in takewhile(bool, map(operator.eq, expected, actual)))
        if same > 2 * _CONTEXT_CHARS:
            start = same - _CONTEXT_CHARS
            return f"differs at index {same}: expected …{show(expected[start:])}, found …{show(actual[start:])}"
    one, other = (
        next((f" ({n})" for n, kind in _KINDS.items() if isinstance(v, kind)), "") for v in (expected, actual)
    )
    is_comparable = isinstance(expected, Decimal) and forms.is_number(forms.read_number(actual))
    if one == other or is_comparable or not (one and other):
        one = other = ""
    return f"expected {show(expected)}{one}, found {show(actual)}{other}"


def show(value: object, limit: int = MAX_SHOWN_CHARS) -> str:
    """Format a pattern or decoded data like `repr`, but with times in ISO 8601 format and a limited length."""
    try:
        text = _format(value)
    except RecursionError:
        return "<deeply nested data>"
    limit = MAX_VERBOSE_CHARS if is_verbose else limit
    return text if len(text) <= limit else f"{text[:limit]}… ({len(text) - limit} more characters)"


def _show_plain(actual: object) -> str:
    return show(without_branch_names(actual))


def _format(value: object) -> str:
    if isinstance(value, OneOf):
        return _format(value.options[0])
    if isinstance(value, Default | Branch):
        return _format(value.value)
    if isinstance(value, dict):
        fields = [f"{name!r}: {_format(item)}" for name, item in value.items()]
        return f"{{{', '.join([*fields, '...'] if isinstance(value, SomeFields) else fields)}}}"
    if isinstance(value, list):
        return f"[{', '.join(map(_format, value))}]"
    if isinstance(value, forms.JsonNumber):
        return value.digits
    return value.isoformat() if isinstance(value, date | time) else repr(value)
