"""Field declarations for protocol messages: version ranges, nullability, tags and default values.

Message modules import `field` from `declare.py`.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, overload

from blumfeld.protocol.primitives import ZERO_UUID

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Struct

    _StructClass = type[Struct]

_Value = TypeVar("_Value")
MISSING: Any = object()
_UNBOUNDED = 32767


class UnsupportedFieldError(ValueError):
    """A message cannot be encoded in the requested version. This is a bug in the sender, never in the peer."""


class VersionRange(NamedTuple):
    """An inclusive range of API versions, which supports the `in` operator."""

    low: int
    high: int

    def __contains__(self, version: object) -> bool:
        return isinstance(version, int) and self.low <= version <= self.high

    def __str__(self) -> str:
        return f"{self.low}" if self.low == self.high else f"{self.low}-{self.high}"

    @property
    def all(self) -> range:
        return range(self.low, self.high + 1)


NO_VERSIONS = VersionRange(0, -1)


def parse_versions(text: str) -> VersionRange:
    """Parse a version range in Kafka's notation, such as "3", "3-13", "9+" or "none"."""
    if text == "none":
        return NO_VERSIONS
    if text.endswith("+"):
        return VersionRange(int(text[:-1]), _UNBOUNDED)
    low, _, high = text.partition("-")
    return VersionRange(int(low), int(high or low))


ZERO_VALUES: dict[str, object] = {
    "Bool": False,
    "Int8": 0,
    "Int16": 0,
    "Int32": 0,
    "Int64": 0,
    "UInt16": 0,
    "UInt32": 0,
    "Float64": 0.0,
    "String": "",
    "Bytes": b"",
    "Uuid": ZERO_UUID,
    "Records": b"",
}
"""The implicit default value of each primitive type, by the type's name in annotations."""


class Declared(NamedTuple):
    """The arguments of a `field(…)` call, kept unparsed until the class is first used."""

    versions: str | None = None
    nullable: str | None = None
    tag: int | None = None
    tagged: str | None = None
    default: Any = MISSING
    ignorable: bool = False
    flexible: str | None = None


@overload
def field(
    *,
    default: _Value,
    versions: str | None = None,
    nullable: str | None = None,
    tag: int | None = None,
    tagged: str | None = None,
    ignorable: bool = False,
    flexible: str | None = None,
) -> _Value: ...
@overload
def field(
    *,
    default_factory: Callable[[], _Value],
    versions: str | None = None,
    nullable: str | None = None,
    tag: int | None = None,
    tagged: str | None = None,
    ignorable: bool = False,
    flexible: str | None = None,
) -> _Value: ...
@overload
def field(
    *,
    versions: str | None = None,
    nullable: str | None = None,
    tag: int | None = None,
    tagged: str | None = None,
    ignorable: bool = False,
    flexible: str | None = None,
) -> Any: ...
def field(
    *,
    default: Any = MISSING,
    default_factory: Any = MISSING,
    versions: str | None = None,
    nullable: str | None = None,
    tag: int | None = None,
    tagged: str | None = None,
    ignorable: bool = False,
    flexible: str | None = None,
) -> Any:
    """Declare a message field's versions and options. Version ranges use Kafka's notation ("3-7", "9+", "none").

    Args:
        default: the default value. `[]` gives each instance a new list.
        default_factory: creates the default for any other mutable value, such as `lambda: Message.Inner()`.
        versions: the versions that have the field; by default all.
        nullable: the versions in which the field may be None; by default all, if the annotation has `| None`.
        tag: the tag of a tagged field (KIP-482).
        tagged: the versions in which the field is tagged; by default all versions that have it.
        ignorable: whether to drop the value silently when encoding a version that lacks the field. Otherwise, a
            non-default value raises UnsupportedFieldError.
        flexible: the versions in which the field uses compact lengths; by default the message's flexible versions.
    """
    value = default_factory if default is MISSING else default
    return Declared(versions, nullable, tag, tagged, value, ignorable, flexible)


_ANNOTATION = re.compile(r"(?:Array\[(?P<array>[\w.]+)\]|(?P<plain>[\w.]+))(?P<null> \| None)?")


class Field:
    """A parsed field declaration: its name, type, default value and version ranges."""

    __slots__ = (
        "default",
        "flexible",
        "ignorable",
        "is_array",
        "name",
        "nullable",
        "tag",
        "tagged",
        "type",
        "versions",
    )

    name: str
    type: str | _StructClass
    """The name of a primitive type, or a Struct class. For an array, this is the element type."""
    is_array: bool
    versions: VersionRange
    """The versions that have the field."""
    nullable: VersionRange
    """The versions in which the field may be None."""
    tag: int | None
    tagged: VersionRange
    """The versions in which the field is tagged. In other versions it is encoded in declaration order."""
    flexible: VersionRange | None
    """The field's own flexible versions, which override those of the message.

    The client id in RequestHeader is an example.
    """
    ignorable: bool
    """Whether encoding may silently drop the value in a version that lacks the field."""
    default: Any
    """The default value, or a callable that creates it."""

    def __init__(
        self, name: str, annotation: str, declared: object, find_struct: Callable[[str], _StructClass]
    ) -> None:
        given = declared if isinstance(declared, Declared) else Declared(default=declared)
        match = _ANNOTATION.fullmatch(annotation)
        if match is None:
            raise TypeError(f"{name}: {annotation!r} is not a valid field type")
        type_name = match["array"] or match["plain"]
        self.name = name
        self.is_array = match["array"] is not None
        self.type = type_name if type_name in ZERO_VALUES else find_struct(type_name)
        self.versions = parse_versions(given.versions or "0+")
        self.tag = given.tag
        self.tagged = NO_VERSIONS if given.tag is None else parse_versions(given.tagged or given.versions or "0+")
        self.flexible = parse_versions(given.flexible) if given.flexible else None
        self.ignorable = given.ignorable
        self.nullable = parse_versions(given.nullable or "0+") if match["null"] else NO_VERSIONS
        self.default = self._default(given.default)
        if given.nullable and not match["null"]:
            raise TypeError(f"{name}: declared as nullable, but the annotation does not allow None")

    def _default(self, given: Any) -> Any:
        if given is not MISSING:
            return list if given == [] else given
        if self.is_array:
            return list
        if isinstance(self.type, str):
            return None if self.type == "Records" and self.nullable != NO_VERSIONS else ZERO_VALUES[self.type]
        return self.type


def shared_default_error(default: Struct, name: str) -> AttributeError:
    """Return the exception for an assignment to a field of a shared default."""
    struct = type(default).__qualname__
    return AttributeError(
        f"cannot set {name} on the shared default {struct}; assign a new instance to the field instead"
    )
