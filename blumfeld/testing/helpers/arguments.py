"""Validate the arguments of the test API and convert them to their wire types.

An unsupported type raises a TypeError that lists the accepted types. Text is encoded as UTF-8. A record value that is a
dict, a list, a dataclass or a pydantic model is encoded as JSON. Numbers are not serialized implicitly, because they
have many encodings.
"""

from __future__ import annotations

import json
import math
import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, is_dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, ClassVar, Protocol, TypeAlias

from blumfeld.client.producing import Message as WireMessage
from blumfeld.testing.helpers import values
from blumfeld.testing.helpers.enums import without_enums
from blumfeld.testing.helpers.notices import note_each_test

if TYPE_CHECKING:
    from blumfeld.launch.security.certificates import Fault


class _Dataclass(Protocol):
    __dataclass_fields__: ClassVar[dict[str, Any]]


class _Model(Protocol):
    def model_dump(self) -> Any: ...


Data: TypeAlias = bytes | bytearray | memoryview | str | values.TextScalar | None
"""A record key, value or header value. None is Kafka's null. A datetime, UUID or Decimal is written as text."""
Value: TypeAlias = Data | Mapping[str, Any] | list[Any] | _Dataclass | _Model
"""A record value. A dict, list, dataclass or pydantic model is encoded as JSON."""
Key: TypeAlias = Value | int
"""A record key. Types other than bytes and text require a key schema in the registry."""
Headers: TypeAlias = Mapping[str, Data] | Iterable[tuple[str, Data]]
Timestamp: TypeAlias = int | datetime
"""Unix milliseconds or a datetime. A naive datetime is interpreted as local time."""
Seconds: TypeAlias = float | timedelta
ConfigValue: TypeAlias = (
    str | int | float | timedelta | os.PathLike[str] | Sequence[str | int] | set[str] | frozenset[str]
)
Configs: TypeAlias = Mapping[str, ConfigValue]

ACKS = {"all": -1, "-1": -1, "0": 0, "1": 1}
_UNITS_MS = {"ms": 1, "seconds": 1000, "minutes": 60_000, "hours": 3_600_000}


@dataclass(slots=True)
class Message:
    """A record to produce with `Kafka.produce_messages`.

    Args:
        value: The value in any form that `Kafka.produce` accepts, or None for a tombstone.
        key: The key as bytes or text, or None for no key.
        headers: A mapping or a sequence of (name, value) pairs.
        timestamp: Unix milliseconds or a datetime. The default is the current time.
        partition: The partition. By default it is chosen from the key, as the Java producer does.
    """

    value: Value
    key: Key = None
    headers: Headers = ()
    timestamp: Timestamp | None = None
    partition: int | None = None


def data(label: str, argument: object) -> bytes | None:
    """Convert a key, value or header value to bytes or None. `label` names the argument in errors."""
    match argument:
        case None | bytes():
            return argument
        case str():
            return argument.encode()
        case bytearray() | memoryview():
            return bytes(argument)
        case _ if isinstance(argument, values.TextScalar):
            return values.to_text(argument).encode()
    raise TypeError(
        f"{label}: expected str, bytes or None, got {_describe(argument)}; serialize it first, for example "
        "with json.dumps()"
    )


def value(label: str, argument: object) -> bytes | None:
    """Convert a record value to bytes or None. Text is encoded as UTF-8, and structured data as JSON."""
    if not (isinstance(argument, Mapping | list) or is_dataclass(argument) or values.is_model(argument)):
        return data(label, argument)
    try:
        return json.dumps(values.to_data(argument, as_json=True), allow_nan=False).encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise TypeError(f"{label}: cannot encode {_describe(argument)} as JSON: {error}") from None


def headers(argument: object) -> tuple[tuple[str, bytes | None], ...]:
    """Convert headers to a tuple of (name, bytes) pairs, keeping their order and duplicate names."""
    pairs = [(text("header name", name), content) for name, content in header_pairs(argument)]
    return tuple((name, data(f"header {name}", content)) for name, content in pairs)


def header_pairs(argument: object) -> list[tuple[object, object]]:
    """Convert headers to (name, value) pairs without converting the names and values."""
    if argument is None:
        return []
    if isinstance(argument, Mapping):
        argument = argument.items()
    if isinstance(argument, str | bytes) or not isinstance(argument, Iterable):
        raise TypeError(f"headers: expected a mapping or (name, value) pairs, got {_describe(argument)}")
    found = []
    for pair in argument:
        if not isinstance(pair, tuple | list) or len(pair) != 2:
            raise TypeError(f"headers: expected a (name, value) pair, got {_describe(pair)}")
        found.append((pair[0], pair[1]))
    return found


def text(label: str, argument: object) -> str:
    """Return a string argument or an enum member's string, or raise TypeError for any other type."""
    if isinstance(found := without_enums(argument), str):
        return str(found)
    raise TypeError(f"{label}: expected str, got {_describe(argument)}")


def names(argument: str | Iterable[str]) -> list[str]:
    """Convert one name or any iterable of names to a list. An empty string is no name."""
    if isinstance(argument, str):
        return [argument] if argument else []
    return [without_enums(name) for name in argument]


def number(label: str, argument: object) -> int:
    """Return an integer argument, or raise TypeError for any other type, including bool."""
    if isinstance(argument, int) and not isinstance(argument, bool):
        return argument
    raise TypeError(f"{label}: expected int, got {_describe(argument)}")


def count(label: str, argument: object) -> int:
    """Return a non-negative integer argument.

    Raises TypeError if it is not an integer, and ValueError if it is negative.
    """
    if (found := number(label, argument)) < 0:
        raise ValueError(f"{label}: expected at least 0, got {found}")
    return found


def timestamp(argument: object) -> int:
    """Convert a datetime or an integer to Unix milliseconds."""
    if isinstance(argument, datetime):
        return round(argument.timestamp() * 1000)
    if isinstance(argument, int) and not isinstance(argument, bool):
        return argument
    raise TypeError(f"timestamp: expected a datetime or Unix milliseconds as int, got {_describe(argument)}")


class DefaultSeconds(float):
    """A time that the user has not chosen."""


def seconds(label: str, argument: object) -> float:
    """Convert a number or a timedelta to seconds."""
    if isinstance(argument, timedelta):
        return argument.total_seconds()
    if isinstance(argument, int | float) and not isinstance(argument, bool):
        if math.isnan(argument):  # a deadline of NaN never passes
            raise ValueError(f"{label}: expected seconds or a timedelta, got NaN")
        return argument
    raise TypeError(f"{label}: expected seconds or a timedelta, got {_describe(argument)}")


def duration(label: str, argument: object) -> float:
    """Convert a number or a timedelta to seconds that a wait can last in full."""
    if not 0 <= (found := seconds(label, argument)) < math.inf:
        raise ValueError(f"{label}: expected a finite time of 0 seconds or more, got {argument!r}")
    return found


FAULTS: dict[str, Fault] = {"expired": "expired", "wrong host": "wrong host"}
BEARER = "OAUTHBEARER"
SASL_MECHANISMS = ("SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN", BEARER)


def bearer(argument: object) -> str:
    """Validate the `user` argument of a cluster that uses OAUTHBEARER, and return the user name (default "alice")."""
    if argument is None:
        return "alice"
    if not isinstance(argument, str) or not argument or ":" in argument:
        raise ValueError(f"user: expected a name without a password, because sasl={BEARER!r} authenticates with tokens")
    return argument


def users(argument: object, sasl: object) -> list[str]:
    """Validate the `user` and `sasl` arguments and return the users as a list of `name:password` strings."""
    if sasl is not None and str(sasl).upper() not in SASL_MECHANISMS:
        raise ValueError(f"sasl: expected one of {', '.join(SASL_MECHANISMS)}, got {sasl!r}")
    found = [argument] if isinstance(argument, str) else list(argument) if isinstance(argument, list | tuple) else []
    if not found or not all(isinstance(user, str) and all(user.partition(":")) for user in found):
        raise ValueError("user: expected 'name:password' or a list of such strings")
    return found


def tls_fault(argument: object) -> Fault | None:
    """Return how the broker's certificate should be invalid according to the `tls` argument of `Cluster`.

    The argument can request an expired certificate or one for the wrong host. Return None if it is True or False.
    """
    if isinstance(argument, bool):
        return None
    if isinstance(argument, str) and argument in FAULTS:
        return FAULTS[argument]
    raise ValueError(f"tls: expected True, False, 'expired' or 'wrong host', got {argument!r}")


def acks(argument: object) -> int:
    """Convert the `acks` argument to -1 (all in-sync replicas), 1 (the leader) or 0 (no response)."""
    found = ACKS.get(str(argument))
    if found is None or isinstance(argument, bool):
        raise ValueError(f"acks: expected 'all', -1, 1 or 0, got {argument!r}")
    return found


def configs(argument: Configs | None) -> dict[str, str]:
    """Convert config values to strings.

    True becomes `true`, a list is joined with commas, and a timedelta is converted to the unit that the property's name
    specifies.
    """
    if argument is not None and not isinstance(argument, Mapping):
        raise TypeError(f"config: expected a mapping of names to values, got {_describe(argument)}")
    return {text("config name", name): _config(name, value) for name, value in without_enums(argument or {}).items()}


def to_wire_message(message: Message | WireMessage) -> WireMessage:
    """Convert a test's `Message` to the client's message type."""
    if not isinstance(message, Message | WireMessage):
        raise TypeError(f"messages: expected blumfeld.testing.Message objects, got {message!r:.60}")
    return WireMessage(
        value("value", message.value),
        data("key", message.key),
        headers(message.headers),
        None if message.timestamp is None else timestamp(message.timestamp),
        None if message.partition is None else number("partition", message.partition),
    )


def _config(name: str, value: object) -> str:
    match value:
        case str():
            return str(value)
        case bool():
            return str(value).lower()
        case int() | float():
            return str(value)
        case timedelta() if (unit := _UNITS_MS.get(name.rpartition(".")[2])) is not None:
            return str(_whole_units(name, value, unit))
        case os.PathLike():
            return text(name, os.fspath(value))
        case list() | tuple():
            return ",".join(_config(name, member) for member in value)
        case set() | frozenset():
            return ",".join(sorted(_config(name, member) for member in value))
    raise TypeError(
        f"{name}: expected a str, number, bool, path or list, or a timedelta if the name ends in a time "
        f"unit; got {_describe(value)}"
    )


def _whole_units(name: str, time: timedelta, unit_ms: int) -> int:
    """Round a time down to a property's unit, with a note if that changes it."""
    units, rest = divmod(time, timedelta(milliseconds=unit_ms))
    # A computed time, such as the difference of two datetimes, has microseconds that nobody means.
    is_negligible = rest < timedelta(milliseconds=1) and time >= timedelta(seconds=1)
    if rest and not is_negligible:
        unit = name.rpartition(".")[2]
        note_each_test(f"{name}: the time {time} was rounded down to {units} {unit}; pass a whole number of {unit}")
    return units


def _describe(argument: object) -> str:
    return "None" if argument is None else f"{type(argument).__name__} {argument!r:.60}"
