"""Serialize Python values, or their JSON representation, as Avro. Errors name the invalid field.

fastavro's writer is not used, because it does not accept the JSON representation of bytes or logical types, and
therefore cannot choose a union branch for such values.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Any, Final
from uuid import UUID

from blumfeld.protocol.primitives import encode_varint

MAX_FAILED_BRANCHES: Final = 1_000_000
"""The maximum number of failed attempts to match a union branch while serializing one value.

Nested unions can otherwise require exponentially many attempts.
"""
_MAX_DECIMAL_EXPONENT: Final = 10_000
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_UNITS_PER_SECOND: Final = {"millis": 10**3, "micros": 10**6, "nanos": 10**9}
_INTEGER_BITS: Final = {"int": 32, "long": 64}
_NON_FINITE: Final = ("NaN", "Infinity", "-Infinity")


class _Mismatch(ValueError):
    """The error raised when a value does not match its Avro type.

    `path` lists the names of the fields that contain the value, innermost first.
    """

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.path: list[str] = []

    def __str__(self) -> str:
        return f"field {'.'.join(reversed(self.path))}: {self.args[0]}" if self.path else str(self.args[0])


class AvroWriter:
    """A single-use serializer that converts one value to Avro's binary encoding.

    `named` holds the named types of a schema that fastavro has parsed.
    """

    def __init__(self, named: Mapping[str, Any]) -> None:
        self._named = named
        self._output = bytearray()
        self._failed_branches = 0

    def serialize(self, schema: Any, value: Any) -> bytes:
        """Return the binary encoding of a value. Raises ValueError."""
        try:
            self._write(schema, value)
        except RecursionError:
            raise ValueError("the value is nested too deeply") from None
        return bytes(self._output)

    @staticmethod
    def to_bytes(value: Any) -> bytes:
        """Convert bytes, or a string of the code points 0 to 255, to bytes. Raises ValueError."""
        if isinstance(value, bytes | bytearray):
            return bytes(value)
        if isinstance(value, str) and max(value, default="") <= "\xff":
            return value.encode("latin-1")
        raise _expected("bytes, as a string of the code points 0 to 255", value)

    def _resolve(self, schema: Any) -> Any:
        return self._named.get(schema, {"type": schema}) if isinstance(schema, str) else schema

    def _write(self, schema: Any, value: Any) -> None:
        schema = self._resolve(schema)
        if isinstance(schema, list):
            self._write_union(schema, value)
            return
        kind = schema["type"]
        if "logicalType" in schema:
            try:
                value = _to_underlying(schema, value)
            except (ValueError, ArithmeticError):
                limits = ", ".join(f"{name} {schema[name]}" for name in ("precision", "scale") if name in schema)
                raise _expected(f"{schema['logicalType']} ({limits or kind})", value) from None
        match kind, value:
            case "null", None:
                pass
            case "boolean", bool():
                self._output.append(value)
            case _, bool():
                raise _expected(kind, value)
            case "int" | "long", int() if (value if value >= 0 else ~value).bit_length() < _INTEGER_BITS[kind]:
                self._write_long(value)
            case "float" | "double", _ if isinstance(value, int | float | Decimal) or value in _NON_FINITE:
                try:
                    self._output += struct.pack("<f" if kind == "float" else "<d", float(value))
                except OverflowError:
                    raise _expected(kind, value) from None
            case "string", str():
                self._write_bytes(value.encode())
            case "string", UUID() | Decimal() | date() | time():
                self._write_bytes((value.isoformat() if isinstance(value, date | time) else str(value)).encode())
            case "bytes", _:
                self._write_bytes(self.to_bytes(value))
            case "fixed", _:
                if len(data := self.to_bytes(value)) != schema["size"]:
                    raise _expected(f"{schema['size']} bytes", value)
                self._output += data
            case "enum", _:
                if value not in schema["symbols"]:
                    raise _expected(f"one of {', '.join(schema['symbols'][:20])}", value)
                self._write_long(schema["symbols"].index(value))
            case "array", list() | tuple():
                self._write_block(schema["items"], dict(enumerate(value)), has_keys=False)
            case "map", Mapping():
                self._write_block(schema["values"], value, has_keys=True)
            case "record" | "error", Mapping():
                self._write_record(schema, value)
            case _:
                raise _expected(kind, value)

    def _write_long(self, number: int) -> None:
        self._output += encode_varint(number)

    def _write_bytes(self, data: bytes) -> None:
        self._write_long(len(data))
        self._output += data

    def _write_child(self, name: object, schema: Any, value: Any) -> None:
        try:
            self._write(schema, value)
        except _Mismatch as error:
            error.path.append(str(name))
            raise

    def _write_block(self, schema: Any, items: Mapping[Any, Any], *, has_keys: bool) -> None:
        if items:
            self._write_long(len(items))
        for key, item in items.items():
            if has_keys:
                self._write_child(key, "string", key)
            self._write_child(key, schema, item)
        self._write_long(0)

    def _write_record(self, schema: Any, value: Mapping[str, Any]) -> None:
        if unknown := value.keys() - {field["name"] for field in schema["fields"]}:
            raise _Mismatch(f"{schema['name']} has no field {min(map(str, unknown))}")
        for field in schema["fields"]:
            name, kind = field["name"], field["type"]
            if name not in value and "default" not in field and not (isinstance(kind, list) and "null" in kind):
                raise _Mismatch(f"the field {name} of {schema['name']} is missing and has no default")
            self._write_child(name, kind, value.get(name, field.get("default")))

    def _write_union(self, union: list[Any], value: Any) -> None:
        """Serialize a union value, using the first branch that the value matches.

        A value in Avro's JSON encoding, `{"branch name": value}`, can name the branch explicitly.
        """
        branches = [self._resolve(branch) for branch in union]
        names = [branch.get("name", branch["type"]) for branch in branches]
        # A float would round a value that another branch can hold exactly.
        ranks = {"double": 1, "float": 2}
        if isinstance(value, Decimal | date | time):  # these become text only if no other branch accepts them
            ranks["string"] = 3
        order = sorted(range(len(union)), key=lambda index: ranks.get(names[index], 0))
        attempts = [(index, value) for index in order]
        if isinstance(value, Mapping) and len(value) == 1:
            attempts += [(index, value[name]) for index, name in enumerate(names) if name in value]
        start, errors = len(self._output), []
        for index, candidate in attempts:
            self._write_long(index)
            try:
                self._write(branches[index], candidate)
            except _Mismatch as error:
                del self._output[start:]
                self._failed_branches += isinstance(candidate, Mapping) and names[index] != "null"
                if self._failed_branches > MAX_FAILED_BRANCHES:
                    raise ValueError(
                        f"no matching union branch was found for the value within {MAX_FAILED_BRANCHES} attempts"
                    ) from None
                if names[index] != "null":
                    errors.append(error)
            else:
                return
        closest = max(errors, key=lambda error: len(error.path), default=None)
        if closest is not None and (closest.path or len(errors) == 1):
            raise closest
        raise _expected(" or ".join(names), value)


def _expected(kind: object, value: Any) -> _Mismatch:
    shown = "an object" if isinstance(value, Mapping) else "an array" if isinstance(value, list) else repr(value)[:60]
    return _Mismatch(f"expected {kind}, got {'null' if value is None else shown}")


def _to_underlying(schema: Mapping[str, Any], value: Any) -> Any:
    """Convert a value of a logical type to its underlying type. Other values are returned unchanged."""
    logical, _, unit = str(schema["logicalType"]).removeprefix("local-").partition("-")
    match logical, schema["type"], value:
        case "decimal", "bytes" | "fixed", str() | int() | float() | Decimal() if not isinstance(value, bool):
            return _decimal_bytes(schema, Decimal(str(value)))
        case "uuid", "string", str() | UUID():
            return str(UUID(str(value)))
        case "uuid", "fixed", UUID():
            return value.bytes
        case "date", "int", str() | date() if not isinstance(value, datetime):
            return (date.fromisoformat(str(value)) - _EPOCH.date()).days
        case "time", "int" | "long", str() | time() if unit in _UNITS_PER_SECOND:
            moment = datetime.combine(_EPOCH.date(), time.fromisoformat(str(value)), UTC)
        case "timestamp", "long", str() | datetime() if unit in _UNITS_PER_SECOND:
            moment = datetime.fromisoformat(str(value))
            if moment.tzinfo is None or schema["logicalType"].startswith("local-"):
                moment = moment.replace(tzinfo=UTC)
        case _:
            return value
    return (moment - _EPOCH) // timedelta(microseconds=1) * _UNITS_PER_SECOND[unit] // 10**6


def _decimal_bytes(schema: Mapping[str, Any], number: Decimal) -> bytes:
    """Encode an Avro decimal as its unscaled integer in big-endian two's complement.

    Raises ValueError if the number does not fit the schema's precision and scale.
    """
    scale = schema.get("scale", 0)
    if not number.is_finite() or abs(number.adjusted()) + scale > _MAX_DECIMAL_EXPONENT:
        raise ValueError
    unscaled = Fraction(number) * 10**scale
    if unscaled.denominator != 1 or len(str(abs(unscaled))) > schema.get("precision", 0):
        raise ValueError
    integer = int(unscaled)
    size = schema.get("size") or (integer if integer >= 0 else ~integer).bit_length() // 8 + 1
    return integer.to_bytes(size, "big", signed=True)
