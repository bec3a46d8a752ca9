"""Conversion of a parsed Avro schema to JSON, with the keys in the order that Avro's Java library writes them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from blumfeld.schemas.avro.model import NO_DEFAULT, PRIMITIVES, Field, Type
from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.limits import MAX_JSON_DEPTH


class Printer:
    """A converter from one parsed Avro schema to JSON.

    It prints a named type's full definition where the type first occurs, and only the type's name after that.

    Args:
        local: The named types to print in full, or None for all. Other named types are printed by name only.
        normalize: Whether to sort custom properties and aliases.
        has_docs: Whether to print the `doc` of types and fields.
        has_invalid_defaults: Whether to print the invalid defaults of a leniently parsed schema.
    """

    def __init__(
        self,
        local: Iterable[Type] | None = None,
        *,
        normalize: bool = False,
        has_docs: bool = True,
        has_invalid_defaults: bool = True,
    ) -> None:
        self._has_docs = has_docs
        self._has_invalid_defaults = has_invalid_defaults
        self._local = None if local is None else set(local)
        self._normalize = normalize
        self._printed: set[str] = set()

    def print(self, item: Type, namespace: str = "", depth: int = 0) -> Any:
        """Convert an Avro type to its JSON representation.

        `namespace` is the enclosing namespace, which is omitted from the names of the types that belong to it.
        """
        if depth > MAX_JSON_DEPTH:
            raise InvalidSchemaError(
                f"The schema with its references exceeds the limit of {MAX_JSON_DEPTH} levels of nesting."
            )
        if item.full_name:
            return self._named(item, namespace, depth)
        children = [self.print(child, namespace, depth + 1) for child in item.children]
        if item.kind == "union":
            return children
        node = {"type": item.kind}
        if children:
            node["items" if item.kind == "array" else "values"] = children[0]
        node |= self._properties(item.properties)
        return node if len(node) > 1 else item.kind

    def _named(self, item: Type, namespace: str, depth: int) -> Any:
        if item.full_name in self._printed or (self._local is not None and item not in self._local):
            return _relative(item.full_name, namespace)
        self._printed.add(item.full_name)
        node: dict[str, Any] = {"type": "error" if item.is_error else item.kind, "name": item.name}
        if item.namespace != namespace:
            node["namespace"] = item.namespace
        if item.doc is not None and self._has_docs:
            node["doc"] = item.doc
        if item.kind == "record":
            node["fields"] = [self._field(field, item.namespace, depth) for field in item.fields]
        elif item.kind == "fixed":
            node["size"] = item.size
        else:
            node["symbols"] = list(item.symbols)
            if item.default_symbol is not None:
                node["default"] = item.default_symbol
        node |= self._properties(item.properties)
        if item.aliases:
            # A leading dot keeps an alias without a namespace from inheriting the type's.
            node["aliases"] = self._aliases(
                [_relative(alias if "." in alias else f".{alias}", item.namespace) for alias in item.aliases]
            )
        return node

    def _field(self, field: Field, namespace: str, depth: int) -> dict[str, Any]:
        node = {"name": field.name, "type": self.print(field.type, namespace, depth + 1)}
        if field.doc is not None and self._has_docs:
            node["doc"] = field.doc
        default = field.declared_default if self._has_invalid_defaults else field.default
        if default is not NO_DEFAULT:
            node["default"] = _sorted(default) if self._normalize else default
        if field.order != "ascending":
            node["order"] = field.order
        if field.aliases:
            node["aliases"] = self._aliases(field.aliases)
        return node | self._properties(field.properties)

    def _properties(self, properties: dict[str, Any]) -> dict[str, Any]:
        return _sorted(properties) if self._normalize else properties

    def _aliases(self, aliases: list[str]) -> list[str]:
        return sorted(set(aliases)) if self._normalize else list(dict.fromkeys(aliases))


def _relative(full_name: str, namespace: str) -> str:
    own_namespace, _, name = full_name.rpartition(".")
    return name if own_namespace == namespace and name not in PRIMITIVES else full_name


def _sorted(value: Any) -> Any:
    """Return a JSON value with the keys of all objects sorted."""
    if isinstance(value, dict):
        return {key: _sorted(value[key]) for key in sorted(value)}
    return [_sorted(item) for item in value] if isinstance(value, list) else value
