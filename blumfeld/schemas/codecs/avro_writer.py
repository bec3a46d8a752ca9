"""Serialize Python values, or their JSON form, as Avro. Errors name the invalid field.

A union value selects its branch as follows. The reader uses the same code to decide whether to name a branch.

- A number or a string takes the first branch that fits. `double` and `float` come last, because they round.
- A value that fits two records or maps, or two enums or fixed types, is ambiguous.
- `{branch name: value}` names the branch. If that object also fits a record or a map, it is ambiguous, unless the
  value cannot select the named branch in any other way.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Mapping
from datetime import date, time
from decimal import Decimal, Inexact
from typing import Any, Final, Self, TypeGuard
from uuid import UUID

from blumfeld.client.exact_json import LongNumber
from blumfeld.client.union_values import UnionDict
from blumfeld.protocol.primitives import encode_varint
from blumfeld.schemas.avro.model import Field, Type
from blumfeld.schemas.codecs.avro_logical import RAW, TruncatedTime, logical_type, to_underlying
from blumfeld.schemas.codecs.codec import AmbiguousValueError

MAX_FAILED_BRANCHES: Final = 1_000_000
"""The maximum number of failed attempts to match a union branch while serializing one value."""
_INTEGER_BITS: Final = {"int": 32, "long": 64}
_NON_FINITE: Final = ("NaN", "Infinity", "-Infinity")


class _Mismatch(ValueError):
    """The error raised when a value does not match its Avro type. `path` names the fields that contain the value."""

    def __init__(self, reason: str, path: tuple[str, ...] = ()) -> None:
        super().__init__(reason)
        self.path = path

    def __str__(self) -> str:
        return f"field {'.'.join(self.path)}: {self.args[0]}" if self.path else str(self.args[0])

    def within(self, name: object) -> Self:
        return type(self)(self.args[0], (str(name), *self.path))


class _Ambiguous(_Mismatch, AmbiguousValueError):
    """The error raised when a value matches several branches of a union."""


def branch_names(union: Type) -> list[str]:
    """Return the names of a union's branches, as in Avro's JSON encoding."""
    kinds = {branch.kind for branch in union.children if not branch.full_name}
    # A record may be called `map` or `array`.
    return [branch.label if branch.full_name in kinds else branch.full_name or branch.kind for branch in union.children]


def is_optional(field: Field) -> bool:
    """Return whether a value may omit a field, which then has its default or else is null."""
    return field.has_default or (
        field.type.kind == "union" and any(branch.kind == "null" for branch in field.type.children)
    )


def to_bytes(value: Any) -> bytes:
    """Convert bytes, or a string of the code points 0 to 255, to bytes. Raises ValueError."""
    if isinstance(value, bytes | bytearray):
        return bytes(value)
    if isinstance(value, str) and max(value, default="") <= "\xff":
        return value.encode("latin-1")
    raise _expected("bytes, as a string of the code points 0 to 255", value)


class AvroWriter:
    """A serializer for one value, which must not change while the serializer is in use."""

    def __init__(self, max_failed_branches: int = MAX_FAILED_BRANCHES, *, truncates: bool = True) -> None:
        self._truncates = truncates
        self.truncation = ""
        """A description of the last time whose text had more digits than its type."""
        self._max_failed_branches = max_failed_branches
        self._failed_branches = 0
        self._names: dict[Type, dict[str, int]] = {}
        self._candidates: dict[tuple[Type, object], list[int]] = {}
        self._attempts: dict[tuple[Type, int], tuple[bytes | _Mismatch, object]] = {}
        """The results by branch and object ID, without which nested unions take exponential time.

        Each entry holds its object, so that the ID is not reused.
        """

    def serialize(self, schema: Type, value: Any) -> bytes:
        """Return the binary encoding of a value. Raises ValueError."""
        try:
            return self._encode(schema, value)
        except RecursionError:
            raise ValueError("the value is nested too deeply") from None

    def serialize_omitted(self, field: Field) -> bytes:
        """Return the binary encoding of an optional field that a value omits. Raises ValueError."""
        try:
            return self._encode_default(field.type, field.default if field.has_default else None)
        except _Mismatch as error:  # parsers do not check the characters or the length of bytes
            raise _Mismatch(f"a value is required, because the default is invalid: {error}") from None

    def selects(self, union: Type, index: int, value: Any) -> bool:
        """Return whether a value of a union's branch selects that branch without naming it."""
        named = self._named_index(union, value)
        if named is None and self._possible_branches(union, value) == [index]:
            return True
        try:
            if named is not None and not _is_misfit(self._attempt(union.children[named], *value.values())):
                return False
            return self._select(union, value)[0] == index
        except ValueError:
            return False

    def _encode(self, schema: Type, value: Any) -> bytes:
        if schema.kind == "union":
            index, result = self._select(schema, value)
            if isinstance(result, _Mismatch):
                raise result
            return encode_varint(index) + result
        if schema.properties and (name := logical_type(schema)):
            try:
                value = to_underlying(schema, value)
            except TruncatedTime as truncated:
                if not self._truncates:
                    raise _expected(name, value) from None
                self.truncation = f"{value[:60]!r} was truncated to the precision of {name}"
                value = truncated.args[0]
            except (ValueError, ArithmeticError) as error:
                limits = [
                    f"{key} {schema.properties[key]}" for key in ("precision", "scale") if key in schema.properties
                ]
                reason = ", which it cannot hold without rounding" if isinstance(error, Inexact) else ""
                raise _expected(f"{name} ({', '.join(limits) or schema.kind})", value, reason) from None
        match schema.kind, value:
            case "record", Mapping():
                return self._encode_record(schema, value)
            case "array", list() | tuple():
                return _block([self._encode_child(index, schema.children[0], item) for index, item in enumerate(value)])
            case "map", Mapping():
                items = schema.children[0]
                return _block([_key(key) + self._encode_child(key, items, item) for key, item in value.items()])
        return _encode_scalar(schema, value)

    def _encode_child(self, name: object, schema: Type, value: Any) -> bytes:
        try:
            return self._encode(schema, value)
        except _Mismatch as error:
            raise error.within(name) from None

    def _encode_record(self, schema: Type, value: Mapping[str, Any]) -> bytes:
        if unknown := value.keys() - {field.name for field in schema.fields}:
            raise _Mismatch(f"{schema.full_name} has no field {min(map(str, unknown))}")
        parts = []
        for field in schema.fields:
            name = field.name
            if name not in value and not is_optional(field):
                raise _Mismatch(f"the field {name} of {schema.full_name} is missing and has no {_default(field)}")
            try:
                parts.append(self._encode(field.type, value[name]) if name in value else self.serialize_omitted(field))
            except _Mismatch as error:
                raise error.within(name) from None
        return b"".join(parts)

    def _encode_default(self, schema: Type, value: Any) -> bytes:
        """Encode a default, which is a value of the underlying type and of the first union branch that fits."""
        match schema.kind, value:
            case "union", _:
                for index, branch in enumerate(schema.children):
                    try:
                        return encode_varint(index) + self._encode_default(branch, value)
                    except _Mismatch:
                        self._count_failure(branch)
            case "record", dict():
                if all(field.name in value or field.has_default for field in schema.fields):
                    return b"".join(self._encode_default(f.type, value.get(f.name, f.default)) for f in schema.fields)
            case "array", list():
                return _block([self._encode_default(schema.children[0], item) for item in value])
            case "map", dict():
                return _block([_key(key) + self._encode_default(schema.children[0], v) for key, v in value.items()])
        return _encode_scalar(schema, value)

    def _select(self, union: Type, value: Any) -> tuple[int, bytes | _Mismatch]:
        """Return the index of a value's branch, and its encoding or an ambiguity within it. Raises `_Mismatch`."""
        names = self._indexes(union)
        if isinstance(value, UnionDict) and value.branch in names:
            return names[value.branch], self._encode(union.children[names[value.branch]], value)
        fits: list[tuple[int, bytes | _Mismatch]] = []
        errors: list[_Mismatch] = []
        for index in self._possible_branches(union, value):
            branch = union.children[index]
            if (
                fits
                and not isinstance(value, Mapping)
                and not (branch.full_name and union.children[fits[0][0]].full_name)
            ):
                continue
            result = self._attempt(branch, value)
            if _is_misfit(result):
                errors.append(result)
                continue
            fits.append((index, result))
            if len(fits) > 1:
                break
        if (named := self._named_index(union, value)) is not None:
            ((name, inner),) = value.items()
            result = self._attempt(union.children[named], inner)
            if _is_misfit(result):
                errors.insert(0, result)
            elif fits and self.selects(union, named, inner):
                other = list(names)[fits[0][0]]
                raise _Ambiguous(
                    f"the object could name the union branch {name} or be a value of the branch {other}; "
                    f'remove the wrapper {{"{name}": ...}}, or wrap the object in {{"{other}": ...}}'
                )
            else:
                return named, result
        if len(fits) > 1:
            first, second = (list(names)[index] for index, _ in fits)
            raise _Ambiguous(
                f'the value fits the union branches {first} and {second}; name one, as in {{"{first}": ...}}'
            )
        if fits:
            return fits[0]
        closest = max(errors, key=lambda error: len(error.path), default=None)
        if closest is not None and (closest.path or len(errors) == 1 or named is not None):
            raise closest
        raise _expected(" or ".join(names), value)

    def _indexes(self, union: Type) -> dict[str, int]:
        if union not in self._names:
            self._names[union] = {name: index for index, name in enumerate(branch_names(union))}
        return self._names[union]

    def _named_index(self, union: Type, value: Any) -> int | None:
        return self._indexes(union).get(next(iter(value))) if isinstance(value, Mapping) and len(value) == 1 else None

    def _possible_branches(self, union: Type, value: Any) -> list[int]:
        """Return the branches to try for a value, in order of preference."""
        key = union, tuple(value) if isinstance(value, Mapping) else type(value)
        if key not in self._candidates:
            ranks = {"double": 1, "float": 2}
            if isinstance(value, Decimal | date | time):  # these become text only if no other branch accepts them
                ranks["string"] = 3
            branches = union.children
            found = [index for index, branch in enumerate(branches) if _has_shape(branch, value)]
            # If no branch has the value's shape, the attempts only find the most useful error.
            found = found or [index for index, branch in enumerate(branches) if branch.kind != "null"]
            self._candidates[key] = sorted(found, key=lambda index: ranks.get(branches[index].kind, 0))
        return self._candidates[key]

    def _attempt(self, branch: Type, value: Any) -> bytes | _Mismatch:
        key = branch, id(value)
        if key in self._attempts:
            return self._attempts[key][0]
        result: bytes | _Mismatch
        try:
            result = self._encode(branch, value)
        except _Mismatch as error:
            self._count_failure(branch)
            result = type(error)(error.args[0], error.path)  # a copy without the traceback, which is large
        if branch.kind in ("record", "map", "array"):
            self._attempts[key] = result, value
        return result

    def _count_failure(self, branch: Type) -> None:
        self._failed_branches += bool(branch.full_name)  # only named types can be numerous in a union
        if self._failed_branches > self._max_failed_branches:
            raise ValueError(
                f"no matching union branch was found for the value within {self._max_failed_branches} attempts"
            )


def _is_misfit(result: bytes | _Mismatch) -> TypeGuard[_Mismatch]:
    """Return whether an attempt ruled out its branch. A value with an ambiguous part still fits."""
    return isinstance(result, _Mismatch) and not isinstance(result, _Ambiguous)


def _default(field: Field) -> str:
    return "default" if field.declared_default is field.default else "valid default"


def _has_shape(branch: Type, value: Any) -> bool:
    """Return whether a branch may accept a value, judging only by the value's type or keys."""
    if not isinstance(value, Mapping):
        is_list = isinstance(value, list | tuple)
        return (
            (branch.kind == "null") == (value is None)
            and (branch.kind == "array") == is_list
            and (branch.kind not in ("record", "map"))
        )
    if branch.kind == "record":
        present = sum(field.name in value for field in branch.fields)
        return present == len(value) and all(field.name in value or is_optional(field) for field in branch.fields)
    return branch.kind == "map" or (RAW in value and bool(logical_type(branch)))


def _encode_scalar(schema: Type, value: Any) -> bytes:
    kind = schema.kind
    match kind, value:
        case "string", str():
            return _with_length(value.encode())
        case "null", None:
            return b""
        case "boolean", bool():
            return bytes([value])
        case _, bool():
            pass
        case "int" | "long", int() if (value if value >= 0 else ~value).bit_length() < _INTEGER_BITS[kind]:
            return encode_varint(value)
        case "float" | "double", _ if isinstance(value, int | float | Decimal) or value in _NON_FINITE:
            try:
                if not (isinstance(value, Decimal) and value.is_finite() and math.isinf(value)):
                    return struct.pack("<f" if kind == "float" else "<d", float(value))
            except OverflowError:
                pass
        case "string", UUID() | Decimal() | date() | time() if not isinstance(value, LongNumber):
            return _with_length((value.isoformat() if isinstance(value, date | time) else str(value)).encode())
        case "bytes", _:
            return _with_length(to_bytes(value))
        case "fixed", _:
            if len(data := to_bytes(value)) != schema.size:
                raise _expected(f"{schema.size} bytes", value)
            return data
        case "enum", _:
            if not isinstance(value, str) or value not in schema.symbols:
                raise _expected(f"one of {', '.join(list(schema.symbols)[:20])}", value)
            return encode_varint(list(schema.symbols).index(value))
    raise _expected(kind, value)


def _with_length(data: bytes) -> bytes:
    return encode_varint(len(data)) + data


def _key(key: Any) -> bytes:
    try:
        return _with_length(key.encode()) if isinstance(key, str) else _encode_scalar(Type("string"), key)
    except _Mismatch as error:
        raise error.within(key) from None


def _block(items: list[bytes]) -> bytes:
    return b"".join([encode_varint(len(items)), *items, b"\0"]) if items else b"\0"


def _expected(kind: object, value: Any, reason: str = "") -> _Mismatch:
    shown = "an object" if isinstance(value, Mapping) else "an array" if isinstance(value, list) else repr(value)[:60]
    return _Mismatch(f"expected {kind}, got {'null' if value is None else shown}{reason}")
