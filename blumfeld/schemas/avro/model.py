"""The types of a parsed Avro schema. They compare by identity, and records may refer to each other in cycles."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

PRIMITIVES: Final = frozenset({"null", "boolean", "int", "long", "float", "double", "bytes", "string"})
NO_DEFAULT: Final = object()


@dataclass(eq=False, repr=False, slots=True)
class Field:
    """A field of a record."""

    name: str
    type: Type
    doc: str | None
    default: Any
    order: str
    aliases: list[str]
    properties: dict[str, Any]
    invalid_default: Any = NO_DEFAULT
    """A default that is not a value of the field's type. Only lenient parsing sets it, instead of `default`."""

    @property
    def has_default(self) -> bool:
        return self.default is not NO_DEFAULT

    @property
    def declared_default(self) -> Any:
        """The default in the schema's text, whether or not it is valid, or `NO_DEFAULT`."""
        return self.default if self.has_default else self.invalid_default


@dataclass(eq=False, repr=False, slots=True)
class Type:
    """An Avro type. `kind` is a primitive's name, or record, enum, fixed, array, map or union."""

    kind: str
    properties: dict[str, Any] = field(default_factory=dict)
    children: list[Type] = field(default_factory=list)
    """The branches of a union, or the one element type of an array or a map."""
    full_name: str = ""
    aliases: list[str] = field(default_factory=list)
    doc: str | None = None
    is_error: bool = False
    fields: list[Field] = field(default_factory=list)
    symbols: dict[str, None] = field(default_factory=dict)
    default_symbol: str | None = None
    size: int = 0

    @property
    def name(self) -> str:
        """The name of this Avro type without its namespace."""
        return self.full_name.rpartition(".")[2]

    @property
    def namespace(self) -> str:
        return self.full_name.rpartition(".")[0]

    @property
    def label(self) -> str:
        """The kind and the name of this Avro type, which together identify a branch within a union."""
        return f"{self.kind} {self.full_name}" if self.full_name else self.kind
