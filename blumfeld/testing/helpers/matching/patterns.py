"""Convert a test's expected value to a pattern.

A pattern consists of dicts, lists, scalars, `SomeFields`, `OneOf`, `Default`, `Branch` and `Check`. An object that
could never equal decoded data is rejected, because it would make every negative assertion pass.
"""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from enum import Enum
from itertools import product
from typing import Any, Final, Literal

from blumfeld.testing.helpers import values
from blumfeld.testing.helpers.conditions import note_if_always_true
from blumfeld.testing.helpers.matching.forms import Undecided, with_plain_types

_PROBES: Final[tuple[object, ...]] = (object(), "", 0, 0.0, {}, [])


class Misfit(ValueError):
    """The error raised when no record with a certain schema can match a pattern."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"{path}: {reason}")
        self.path = path


class Fields(dict[str, Any]):
    """The pattern of an object. `class_name` is set if the test gave a dataclass or a model."""

    class_name = ""
    may_omit_none = False
    is_message = False


class SomeFields(Fields):
    """The pattern of an object that may have other fields too."""


@dataclass(frozen=True, slots=True)
class OneOf:
    """Several encodings of one expected value. Data matches if it matches any of them."""

    options: list[Any]

    def __repr__(self) -> str:
        return repr(self.options[0])


@dataclass(frozen=True, slots=True, repr=False)
class ByClass(OneOf):
    """The pattern of a dataclass or model in an Avro union in which `branch` has the name of its class."""

    branch: str


@dataclass(frozen=True, slots=True, repr=False)
class ModelDumps(OneOf):
    """The pattern of a pydantic model, with an option for each way to dump it."""

    model: Any = field(compare=False)


class Member:
    """The value of an enum member, with the name that a schema may have as a symbol."""

    name: str
    value: str | int


class _TextMember(Member, str):
    pass


class _NumberMember(Member, int):
    pass


@dataclass(frozen=True, slots=True)
class Default:
    """The value that a schema supplies for a field that the test omitted."""

    value: Any


@dataclass(frozen=True, slots=True)
class Branch:
    """The pattern of a value in an Avro union, whose branch the test named."""

    name: str
    value: Any


@dataclass(frozen=True, slots=True, eq=False)
class Check:
    """A matcher, which is offered each form of a value, or a predicate, which receives only the decoded value.

    `source` is the test's object. The matchers of dirty-equals that hold expected values are taken apart: `operator`
    combines the patterns in `parts`, and each part of "items" is a list of one item. Other matchers reveal their values
    only when they compare them, so they keep the functions that convert and adapt a value.
    """

    accepts: Callable[[Any], object]
    label: str
    is_matcher: bool = False
    source: Any = None
    operator: Literal["", "any", "all", "not", "items", "json"] = ""
    parts: list[Any] = field(default_factory=list)
    partial: bool = False
    adapt: Callable[[Any], Any] = lambda pattern: pattern
    misfit: Misfit | None = None

    def __repr__(self) -> str:
        return self.label

    def adapted(self, adapt: Callable[[Any], Any]) -> Check:
        """Adapt a matcher's values to a schema. A value that does not fit stays as it is, as in `~IsOneOf(None)`."""
        if not self.is_matcher or self.operator == "json":  # a schema does not describe the JSON in a string
            return self
        parts, misfits = [], []
        for part in self.parts:
            try:
                parts.append(adapt(part))
            except Misfit as error:
                parts.append(part)
                misfits.append(error)
        is_hopeless = self.operator == "any" and len(misfits) == len(parts)
        with suppress(Misfit):  # `Contains` also applies to strings and maps, which have no items
            is_hopeless |= self.operator == "items" and adapt([]) == []
        return replace(self, parts=parts, adapt=adapt, misfit=misfits[0] if misfits and is_hopeless else None)


ANYTHING: Final = Check(lambda _: True, "<ANY>")
IS_SET: Final = Check(lambda value: value is not None, "this member of the oneof to be set")


def to_pattern(expected: Any, path: str, *, partial: bool = False) -> Any:
    """Convert an expected value to a pattern. With `partial`, its objects may have other fields too.

    Raises TypeError if the value contains an object that cannot be compared with decoded data.
    """
    if isinstance(expected, Enum):
        if type(value := to_pattern(expected.value, path)) not in (str, int):
            return value
        member = _TextMember(value) if isinstance(value, str) else _NumberMember(value)
        member.name, member.value = expected.name, value
        return member
    if expected is ...:
        return ANYTHING
    if expected is None or isinstance(expected, str | int | float | bytes | values.TextScalar):
        return expected
    if isinstance(expected, bytearray | memoryview):
        return bytes(expected)
    if isinstance(expected, Mapping):
        fields = {key_name(key): to_pattern(item, f"{path}.{key}", partial=partial) for key, item in expected.items()}
        pattern = SomeFields(fields) if partial else Fields(fields)
        if isinstance(expected, Fields):
            pattern.class_name, pattern.may_omit_none = expected.class_name, expected.may_omit_none and partial
        return pattern
    if isinstance(expected, list) and type(expected).__eq__ is not list.__eq__:  # such as pytest-unordered's lists
        return _matcher_pattern(expected, path, partial)
    if isinstance(expected, list | tuple):
        return [to_pattern(item, f"{path}[{index}]", partial=partial) for index, item in enumerate(expected)]
    if values.message_name(expected):
        from blumfeld.schemas.protobuf.json_printer import JsonPrinter

        printer = JsonPrinter([expected.DESCRIPTOR.file.pool], as_json=True)
        if isinstance(message := to_pattern(printer.message(expected), path, partial=partial), Fields):
            message.is_message = True
        return message
    if values.is_model(expected):  # the service may serialize the model with any of these options
        dumps = [
            _with_members(
                values.dump_model(expected, as_json=as_json, by_alias=by_alias, exclude_none=exclude_none),
                expected.model_dump(warnings=False, by_alias=by_alias, exclude_none=exclude_none),
                expected,
            )
            for as_json, by_alias, exclude_none in product((False, True), (False, True), (False, not partial))
        ]
        options = [to_pattern(dump, path, partial=partial) for dump in {repr(d): d for d in dumps}.values()]
        return ModelDumps(options, expected)
    if is_matcher(expected):
        return _matcher_pattern(expected, path, partial)
    if (attributes := values.dataclass_fields(expected)) is not None:
        return to_pattern(_of_class(expected, attributes), path, partial=partial)
    if callable(expected) and not isinstance(expected, type):
        return predicate(expected, path)
    raise TypeError(
        f"{path}: cannot compare a record with {type(expected).__name__} {expected!r:.60}; use JSON values, a "
        "dataclass, a pydantic model, datetime, UUID, Decimal, a predicate or a matcher such as mock.ANY"
    )


def _of_class(instance: object, items: dict[str, Any]) -> Fields:
    fields = Fields(items)
    fields.class_name, fields.may_omit_none = type(instance).__name__, values.is_model(instance)
    return fields


def _with_members(dump: Any, native: Any, source: Any) -> Any:
    """Restore the enum members and class names that a model's dump has lost. `source` is the dumped object."""
    if isinstance(dump, dict | list) and isinstance(native, dict | list | tuple) and len(dump) != len(native):
        return dump  # the model has a serializer only for JSON
    if isinstance(dump, dict) and isinstance(native, dict):
        is_object = values.is_model(source) or values.dataclass_fields(source) is not None
        items = {
            name: _with_members(item, other, getattr(source, str(name), None))
            for (name, item), other in zip(dump.items(), native.values(), strict=False)
        }
        return _of_class(source, items) if is_object else items
    if isinstance(dump, list) and isinstance(native, list | tuple):
        sources = source if isinstance(source, list | tuple) and len(source) == len(dump) else native
        return list(map(_with_members, dump, native, sources))
    return native if isinstance(native, Enum) and native.value == dump else dump


def _to_operand(expected: Any, path: str, partial: bool) -> Any:
    """Convert a value inside a matcher to a pattern. A value that cannot be compared leaves the result undecided."""
    try:
        return to_pattern(expected, path, partial=partial)
    except TypeError as error:
        reason = str(error).removeprefix(f"{path}: ")

    def refuse(_: object) -> bool:
        raise Undecided(reason)

    return Check(refuse, repr(expected))


def walk(pattern: Any) -> Iterator[Any]:
    """Yield a pattern and the patterns in it at any depth, except for negated ones."""
    yield pattern
    children: Iterable[Any] = ()
    if isinstance(pattern, dict | list):
        children = pattern.values() if isinstance(pattern, dict) else pattern
    elif isinstance(pattern, OneOf | Branch):
        children = pattern.options if isinstance(pattern, OneOf) else [pattern.value]
    elif isinstance(pattern, Check) and pattern.operator != "not":
        children = pattern.parts
    for child in children:
        yield from walk(child)


def is_user_code(pattern: Any) -> bool:
    """Return whether a pattern is a predicate or a matcher, whose result for the same value can change."""
    if isinstance(pattern, str | bytes | int | float):
        return inspect.isfunction(type(pattern).__eq__)  # a matcher can be a subclass
    return isinstance(pattern, Check) and pattern is not ANYTHING


def predicate(function: Callable[[Any], object], path: str) -> Check:
    """Wrap a predicate. Raises TypeError for a coroutine function, whose result would always be true."""
    problem = f"{path}: expected a regular function, got the coroutine function {function!r}"
    if inspect.iscoroutinefunction(function):
        raise TypeError(problem)
    is_first = True

    def accepts(actual: object) -> object:
        __tracebackhide__ = True
        nonlocal is_first
        if inspect.iscoroutine(result := function(with_plain_types(actual))):
            result.close()
            raise TypeError(problem)
        if is_first:
            is_first = False
            note_if_always_true(path, function, result)
        return result

    return Check(accepts, str(getattr(function, "__name__", function)), source=function)


def is_matcher(expected: Any) -> bool:
    """Return whether an object defines `==` for values of other types, as `mock.ANY` and `pytest.approx` do."""
    if callable(expected) and not isinstance(expected, type):
        return False
    equals: Any = type(expected).__eq__
    try:
        return any(equals(expected, probe) is not NotImplemented for probe in _PROBES)
    except Exception:  # noqa: BLE001  a matcher that expects a particular type
        return True


def _matcher_pattern(matcher: Any, path: str, partial: bool) -> Any:
    # The fields of dirty-equals' IsDict and IsPartialDict are unpacked, so that schemas and differences apply to them.
    fields = getattr(matcher, "expected_values", None)
    if isinstance(fields, dict) and not (getattr(matcher, "strict", True) or getattr(matcher, "ignore", True)):
        pattern = to_pattern(fields, path, partial=partial)
        return SomeFields(pattern) if getattr(matcher, "partial", False) else pattern
    with suppress(Exception):
        _ = matcher == _PROBES[0]  # so that dirty-equals does not print a value from an earlier comparison
    label = type(matcher).__name__
    with suppress(AttributeError):  # dirty-equals cannot print an IsEnum
        label = repr(matcher)
    if label == ANYTHING.label:
        return ANYTHING
    if label == repr(_PROBES[0]):
        label = type(matcher).__name__  # dirty-equals prints the last value that matched
    whole = Check(lambda actual: matcher == actual, label, is_matcher=True, source=matcher, partial=partial)
    return _take_apart(whole, path) if type(matcher).__module__.startswith("dirty_equals.") else whole


def _take_apart(whole: Check, path: str) -> Check:
    """Convert the expected values in a matcher of dirty-equals, whose type checks would reject a stand-in value."""
    matcher = whole.source

    def convert(operands: Iterable[Any]) -> list[Any]:
        return [_to_operand(operand, path, whole.partial) for operand in operands]

    match type(matcher).__name__:
        case "IsOneOf":
            return replace(whole, operator="any", parts=convert(matcher.expected_values))
        case "Contains":
            return replace(whole, operator="items", parts=[[each] for each in convert(matcher.contained_values)])
        case "IsList" | "IsTuple" | "IsListOrTuple":
            items = matcher.items if matcher.positions is None else matcher.positions.values()
            return replace(whole, operator="items", parts=[[each] for each in convert(items)])
        case "IsJson" if isinstance(matcher.expected_value, dict | list) or values.is_model(matcher.expected_value):
            return replace(whole, operator="json", parts=convert([matcher.expected_value]))
        case "IsEnum" if members := list(getattr(matcher, "_enum_cls", ())):
            return replace(whole, operator="any", parts=convert(members))
        case "HasAttributes" | "IsDataclass" | "IsPartialDataclass" | "IsStrictDataclass":  # records decode to dicts
            (fields,) = convert([getattr(matcher, "_repr_kwargs", {})])
            is_open = isinstance(fields, dict) and (not fields or getattr(matcher, "partial", True))
            return replace(whole, operator="any", parts=[whole, SomeFields(fields) if is_open else fields])
        case "DirtyNot":
            whole = replace(whole, operator="not", parts=convert([matcher.subject]))
        case "DirtyOr" | "DirtyAnd" as name:
            whole = replace(whole, operator="any" if name == "DirtyOr" else "all", parts=convert(matcher.dirties))
    # Without expected values it stays whole, so that both sides of `IsStr() & ~IsPositive()` see the same form.
    is_plain = all(isinstance(part, Check) and part.is_matcher and not part.operator for part in whole.parts)
    return replace(whole, operator="", parts=[]) if is_plain else whole


def key_name(key: object) -> str:
    """Return a mapping's key as JSON spells it."""
    key = key.value if isinstance(key, Enum) else key
    return json.dumps(key) if key is None or isinstance(key, int | float) else values.to_text(key)


def fitting(attempts: Iterable[Callable[[], Any]]) -> Any:
    """Return the patterns of all attempts that succeed. If none does, raise the `Misfit` with the deepest path."""
    options, errors = [], []
    for attempt in attempts:
        try:
            options.append(attempt())
        except Misfit as error:
            errors.append(error)
    if not options:
        raise max(errors, key=lambda error: len(error.path))
    return options[0] if len(options) == 1 else OneOf(options)


def unknown_field(path: str, name: str, owner: str, names: Iterable[str]) -> Misfit:
    """Return the error for a field that a schema does not have."""
    names = list(names)
    close = get_close_matches(name, names, n=1)
    hint = f"did you mean {close[0]}?" if close else f"its fields are {', '.join(names[:30])}"
    return Misfit(f"{path}.{name}", f"{owner} has no such field; {hint}")


def missing_field(path: str, name: str, owner: str) -> Misfit:
    """Return the error for a required field that the expected value omits."""
    return Misfit(f"{path}.{name}", f"{owner} requires this field; add it, or pass partial=True to ignore it")
