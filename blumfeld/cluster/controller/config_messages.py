"""Validates a config value against the type and the allowed values in the config's definition (`Option`).

The error messages match Apache Kafka's, because clients display them and scripts search for them.
"""

from __future__ import annotations

import re

from blumfeld.config.values import Between, Members, OneOf, Option, Type, Value, format_value, split_list

_THROTTLED_REPLICAS = frozenset({"follower.replication.throttled.replicas", "leader.replication.throttled.replicas"})
_PARTITION_AND_BROKER = re.compile("[0-9]+:[0-9]+")
_INTEGER_BITS = {Type.INT: 31, Type.SHORT: 15, Type.LONG: 63}


def validate_value(option: Option, text: str) -> str | None:
    """Return an error message if `text` is not a valid value for `option`, and None otherwise."""
    stripped = text.strip()
    value: Value = stripped
    if option.type is Type.BOOLEAN:
        if stripped.lower() not in {"true", "false"}:
            return _invalid(option, text, "Expected value to be either true or false")
        return None
    if option.type in _INTEGER_BITS or option.type is Type.DOUBLE:
        number = _parse_number(option.type, stripped)
        if number is None:
            return _invalid(option, text, f"Not a number of type {option.type.name}")
        value = number
    if option.type is Type.LIST:
        return _validate_list(option, split_list(text))
    if isinstance(option.valid, Between) and isinstance(value, int | float):
        return _validate_range(option, option.valid, value)
    if isinstance(option.valid, OneOf) and not option.valid.allows(stripped):
        return _invalid(option, stripped, _one_of(option.valid))
    return None


def _parse_number(kind: Type, text: str) -> int | float | None:
    try:
        if kind is Type.DOUBLE:
            return float(text)
        number = int(text, 10)
    except ValueError:
        return None
    limit = 1 << _INTEGER_BITS[kind]
    return number if -limit <= number < limit and "_" not in text else None


def _validate_range(option: Option, valid: Between, number: float) -> str | None:
    if valid.allows(number):
        return None
    value_text = format_value(option, number) or ""
    if valid.also is not None:
        return _invalid(
            option, value_text, f"Value must be between {valid.low} and {valid.high} or equal to {valid.also}"
        )
    if valid.low is not None and number < valid.low:
        return _invalid(option, value_text, f"Value must be at least {valid.low}")
    return _invalid(option, value_text, f"Value must be no more than {valid.high}")


def _validate_list(option: Option, members: list[str]) -> str | None:
    if option.name in _THROTTLED_REPLICAS:
        return _validate_throttled_replicas(option, members)
    if not isinstance(option.valid, Members) or option.valid.allows(members):
        return None
    choices = option.valid.choices
    if not members:
        include = f"[{', '.join(choices)}]" if choices else "any non-empty value"
        return f"Configuration '{option.name}' must not be empty. Valid values include: {include}"
    if "" in members:
        return f"Configuration '{option.name}' values must not be empty."
    invalid_member = next(member for member in members if member not in choices)
    return _invalid(option, invalid_member, _one_of(OneOf(choices)))


def _validate_throttled_replicas(option: Option, members: list[str]) -> str | None:
    if members == ["*"] or all(_PARTITION_AND_BROKER.fullmatch(member) for member in members):
        return None
    return _invalid(
        option,
        f"[{', '.join(members)}]",
        f"{option.name} must be the literal '*' or a list of replicas in the following format:"
        " [partitionId]:[brokerId],[partitionId]:[brokerId],...",
    )


def _one_of(valid: OneOf) -> str:
    case = "" if valid.case_sensitive else " (case insensitive)"
    return f"String must be one of{case}: {', '.join(valid.choices)}"


def _invalid(option: Option, value_text: str, reason: str) -> str:
    return f"Invalid value {'[hidden]' if option.sensitive else value_text} for configuration {option.name}: {reason}"
