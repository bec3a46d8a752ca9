"""Parsing and validation of Avro schemas, according to the Avro 1.12 specification.

The `avro` library is not used because it accepts invalid defaults and field names, and prints schemas differently from
the Java library. The printed text must match Java's, because a schema's GUID is computed from it. The tests check this
parser against fastavro.
"""

from __future__ import annotations

import re
from typing import Any, Final

from blumfeld.schemas.avro.defaults import check_defaults, read_default
from blumfeld.schemas.avro.model import NO_DEFAULT, PRIMITIVES, Field, Type
from blumfeld.schemas.avro.printer import Printer
from blumfeld.schemas.errors import InvalidSchemaError
from blumfeld.schemas.json_text import excerpt
from blumfeld.schemas.limits import MAX_NAME_CHARS
from blumfeld.schemas.schema import Budget

_NAME: Final = re.compile(r"[^\W\d]\w*")  # Java's parser accepts letters outside ASCII
_TYPE_KEYS: Final = {"type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values"}
_FIELD_KEYS: Final = {"name", "type", "doc", "default", "order", "aliases"}


class Parser:
    """A parser for a sequence of schemas, each of which may use the named types of the earlier ones."""

    def __init__(self) -> None:
        self._budget = Budget()
        self._known: dict[str, Type] = {}
        self.defined: dict[str, Type] = {}
        """The named types that the most recent schema defines."""
        self.forward_references: dict[Type, tuple[str, str, str]] = {}
        """The placeholders for names that precede their definition, each with its name, namespace and location."""
        self._containers: list[tuple[Type, str]] = []
        """The arrays, maps, unions and records of the current schema, each with its location."""
        self._repeated: list[Type] = []
        self._is_lenient = False

    def parse(self, document: Any, *, lenient: bool = False) -> Type:
        """Parse the JSON value of a schema. Raises `InvalidSchemaError`.

        With `lenient`, invalid defaults and invalid characters in names are accepted, as older registries did.
        """
        self.defined, self.forward_references, self._containers, self._repeated = {}, {}, [], []
        self._is_lenient = lenient
        root = self._type(document, "", "the schema")
        self._link()
        self._check_repeated()
        for name, named in self.defined.items():
            if name in self._known and _signature(named) != _signature(self._known[name]):
                raise InvalidSchemaError(
                    f"The type {name} differs from the type of the same name in a referenced schema. "
                    "Rename the type, or make the definitions match."
                )
        check_defaults(self.defined.values(), self._budget, lenient=lenient)
        self._known |= self.defined
        return root

    def _link(self) -> None:
        """Replace each forward reference with the type that it names, and then validate the unions."""
        targets = {}
        for placeholder, (name, namespace, where) in self.forward_references.items():
            target = self._find(name, namespace)
            if target is None:
                raise InvalidSchemaError(
                    f"Unknown type {excerpt(name)} in {where}. Define it, or add a reference to it."
                )
            targets[placeholder] = target
        for container, where in self._containers:
            container.children = [targets.get(child, child) for child in container.children]
            for field in container.fields:
                field.type = targets.get(field.type, field.type)
            if container.kind == "union":
                _check_union(container, where)

    def _check_repeated(self) -> None:
        """Raise `InvalidSchemaError` if two definitions of one name differ in more than their docs."""
        first = {name: _comparable(self.defined[name]) for name in {named.full_name for named in self._repeated}}
        for named in self._repeated:
            if _comparable(named) != first[named.full_name]:
                raise InvalidSchemaError(
                    f"The type {named.full_name} is already defined differently. Rename it, or refer to it by its name."
                )

    def _type(self, node: Any, namespace: str, where: str) -> Type:
        if isinstance(node, str):
            return Type(node) if node in PRIMITIVES else self._look_up(node, namespace, where)
        if isinstance(node, list):
            return self._container(Type("union", children=[self._type(item, namespace, where) for item in node]), where)
        if not isinstance(node, dict) or not isinstance(kind := node.get("type"), str):
            raise InvalidSchemaError(
                f'The type of {where} must be a name, a union, or an object whose "type" is a name: {excerpt(node)}'
            )
        properties = {key: value for key, value in node.items() if key not in _TYPE_KEYS}
        if kind in PRIMITIVES:
            return Type(kind, properties)
        if kind in ("array", "map"):
            key = "items" if kind == "array" else "values"
            if key not in node:
                raise InvalidSchemaError(f'The {kind} in {where} has no "{key}".')
            return self._container(Type(kind, properties, [self._type(node[key], namespace, where)]), where)
        if kind in ("record", "error", "enum", "fixed"):
            return self._named(node, properties, namespace, where)
        return self._look_up(kind, namespace, where)

    def _container(self, container: Type, where: str) -> Type:
        self._containers.append((container, where))
        return container

    def _find(self, name: str, namespace: str) -> Type | None:
        for candidate in (_qualify(name, namespace), name):
            if found := self.defined.get(candidate) or self._known.get(candidate):
                return found
        return None

    def _look_up(self, name: str, namespace: str, where: str) -> Type:
        found = self._find(name, namespace)
        if found is None:
            found = Type("forward reference")
            self.forward_references[found] = name, namespace, where
        return found

    def _named(self, node: dict[str, Any], properties: dict[str, Any], namespace: str, where: str) -> Type:
        kind, name = node["type"], node.get("name")
        if node.get("namespace") is not None:
            namespace = node["namespace"]
        if not isinstance(name, str) or not isinstance(namespace, str):
            raise InvalidSchemaError(f'The {kind} in {where} needs a string "name". Any "namespace" must be a string.')
        full_name = _qualify(name, namespace)
        _check_name(full_name, f"the {kind} in {where}", self._is_lenient, dotted=True)
        if full_name in PRIMITIVES:
            raise InvalidSchemaError(f"The type {full_name} is already defined. Refer to it by its name.")
        named = Type("record" if kind == "error" else kind, properties, full_name=full_name, is_error=kind == "error")
        is_repeated = self.defined.setdefault(full_name, named) is not named
        named.doc = _doc(node)
        named.aliases = [_qualify(alias, named.namespace) for alias in _aliases(node, named.label)]
        if kind == "enum":
            _read_symbols(named, node, self._is_lenient)
        elif kind == "fixed":
            if type(node.get("size")) is not int or not 0 <= node["size"] < 1 << 31:
                raise InvalidSchemaError(f'The "size" of {named.label} must be a non-negative 32-bit integer.')
            named.size = node["size"]
        else:
            if not isinstance(node.get("fields"), list):
                raise InvalidSchemaError(f'The "fields" of {named.label} must be an array.')
            fields: dict[str, Field] = {}
            for item in node["fields"]:
                field = self._field(item, named)
                if fields.setdefault(field.name, field) is not field:
                    raise InvalidSchemaError(f"The {named.label} has two fields named '{field.name}'.")
            named.fields = list(fields.values())
            self._container(named, where)
        if is_repeated:
            self._repeated.append(named)
        return self.defined[full_name]

    def _field(self, node: Any, record: Type) -> Field:
        if not isinstance(node, dict) or "name" not in node or "type" not in node:
            raise InvalidSchemaError(f'A field of {record.label} needs a "name" and a "type": {excerpt(node)}')
        _check_name(node["name"], f"a field of {record.label}", self._is_lenient)
        where = f"field '{node['name']}' of {record.full_name}"
        order = node.get("order", "ascending")
        if not isinstance(order, str) or order.lower() not in ("ascending", "descending", "ignore"):
            raise InvalidSchemaError(f'The "order" of {where} must be ascending, descending or ignore.')
        field_type = self._type(node["type"], record.namespace, where)
        return Field(
            node["name"],
            field_type,
            _doc(node),
            read_default(field_type, node.get("default", NO_DEFAULT)),
            order.lower(),
            _aliases(node, where),
            {key: value for key, value in node.items() if key not in _FIELD_KEYS},
        )


def _check_union(union: Type, where: str) -> None:
    labels = set()
    for branch in union.children:
        if branch.kind == "union":
            raise InvalidSchemaError(f"The union in {where} directly contains another union.")
        if branch.label in labels:
            raise InvalidSchemaError(f"The union in {where} contains {branch.label} twice.")
        labels.add(branch.label)


def _comparable(named: Type) -> Any:
    return Printer([named], normalize=True, has_docs=False).print(named)


def _read_symbols(enum: Type, node: dict[str, Any], lenient: bool) -> None:
    if not isinstance(node.get("symbols"), list):
        raise InvalidSchemaError(f'The "symbols" of {enum.label} must be an array.')
    for symbol in node["symbols"]:
        _check_name(symbol, f"a symbol of {enum.label}", lenient)
        if symbol in enum.symbols:
            raise InvalidSchemaError(f"The {enum.label} has the symbol {symbol} twice.")
        enum.symbols[symbol] = None
    default = enum.properties.get("default")
    if default is None or (isinstance(default, str) and default in enum.symbols):
        enum.default_symbol = enum.properties.pop("default", None)
    elif not lenient:  # before Avro 1.9, an enum's "default" was a custom property
        raise InvalidSchemaError(f"The default {excerpt(default)} of {enum.label} is not one of its symbols.")


def _qualify(name: str, namespace: str) -> str:
    return f"{namespace}.{name}" if namespace and "." not in name else name.removeprefix(".")


def _check_name(name: Any, owner: str, lenient: bool, *, dotted: bool = False) -> None:
    if isinstance(name, str) and len(name) > MAX_NAME_CHARS:
        raise InvalidSchemaError(f"The name of {owner} exceeds the limit of {MAX_NAME_CHARS} characters.")
    if lenient and isinstance(name, str) and name:
        return
    if not isinstance(name, str) or not all(map(_NAME.fullmatch, name.split(".") if dotted else [name])):
        raise InvalidSchemaError(
            f"Invalid name {excerpt(name)} for {owner}."
            " Use letters, digits and underscores, and do not start with a digit."
        )


def _doc(node: dict[str, Any]) -> str | None:
    doc = node.get("doc")
    return doc if isinstance(doc, str) else None


def _aliases(node: dict[str, Any], owner: str) -> list[str]:
    aliases = node.get("aliases", [])
    if not isinstance(aliases, list) or not all(isinstance(alias, str) for alias in aliases):
        raise InvalidSchemaError(f'The "aliases" of {owner} must be an array of strings.')
    return list(dict.fromkeys(aliases))


def _signature(named: Type) -> object:
    """Return the attributes of a named Avro type that determine its binary encoding.

    Nested named types are represented only by their names.
    """

    def outline(item: Type) -> object:
        return item.label, [outline(child) for child in item.children]

    return named.kind, named.size, list(named.symbols), [(field.name, outline(field.type)) for field in named.fields]
