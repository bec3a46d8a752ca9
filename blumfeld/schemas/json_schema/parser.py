"""Validation of JSON schemas, and their conversion to a graph of nodes.

Invariants:
- A `$ref` resolves only within the schema and its references. A URL is a name and is never fetched.
- Every cycle in the graph passes through a property or an item, so evaluating a value always ends.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from contextlib import nullcontext, suppress
from graphlib import CycleError, TopologicalSorter
from typing import Any, Final, NamedTuple
from urllib.parse import unquote, urljoin

from blumfeld.client.exact_json import to_decimal
from blumfeld.schemas.errors import InvalidSchemaError, in_reference
from blumfeld.schemas.json_schema.keywords import (
    DEFAULT_DRAFT,
    KEYWORDS,
    SCHEMA,
    SCHEMA_LIST,
    SCHEMA_MAP,
    draft_of,
    ignores_id,
)
from blumfeld.schemas.json_schema.model import ANYTHING, NOTHING, Node, is_number, keyed
from blumfeld.schemas.json_text import excerpt
from blumfeld.schemas.limits import MAX_NAME_CHARS

_REFERENCES: Final = ("$ref", "$recursiveRef", "$dynamicRef")
_ANNOTATIONS: Final = ("id", "title", "description", "format")
_IN_PLACE: Final = ("allOf", "anyOf", "oneOf", "not", "if", "then", "else", "dependentSchemas")
"""The JSON Schema keywords, such as `allOf`, whose subschemas apply to the value itself, not to its parts."""


class _UnresolvedError(InvalidSchemaError):
    """The target of a `$ref` does not exist."""


class _Scope(NamedTuple):
    """The context of a subschema: the root, base URI and draft of the schema resource that contains it."""

    root: Any
    uri: str
    draft: int
    reference: str | None


def parse_document(document: Any, references: Mapping[str, Any]) -> Node:
    """Validate a JSON schema, convert it to a graph of nodes and return the root node.

    `references` maps names to the JSON values of referenced schemas. Raises `InvalidSchemaError`.
    """
    return _Parser().parse(document, references)


class _Parser:
    def __init__(self) -> None:
        self._nodes: dict[int, Node] = {}
        """The parsed subschemas, keyed by the Python `id()` of the JSON object that each was parsed from."""
        self._named: dict[str, _Scope] = {}
        self._resources: dict[str, _Scope] = {}
        self._anchors: dict[tuple[int, str], Node] = {}
        self._unresolved: deque[tuple[Node, str, _Scope]] = deque()
        self._outer_scopes: dict[Node, _Scope] = {}
        """The enclosing scope of each subschema whose `$id` does not apply to the `$ref` beside it."""

    def parse(self, document: Any, references: Mapping[str, Any]) -> Node:
        draft = draft_of(document, DEFAULT_DRAFT)
        for name, reference in references.items():
            with in_reference(name):
                scope = _Scope(reference, _join("", name), draft_of(reference, draft), name)
                self._named[name] = self._resources[scope.uri] = scope
                self._node(reference, scope, "#")
        root = self._node(document, _Scope(document, "", draft, None), "#")
        self._add_aliases(document, draft)
        while self._unresolved:
            node, target, scope = self._unresolved.popleft()
            with nullcontext() if scope.reference is None else in_reference(scope.reference):
                node.lists.setdefault("allOf", []).append(self._follow(node, target, scope))
        graph = {node: _in_place_children(node) for node in self._nodes.values()}
        try:
            TopologicalSorter(graph).prepare()
        except CycleError:
            raise InvalidSchemaError(
                "A $ref leads back to itself, so validation would never end. "
                "A recursive $ref must be inside the schema of an object property or an array item."
            ) from None
        for node, children in graph.items():
            if not children:
                _replace_unevaluated(node)
        return root

    def _add_aliases(self, document: Any, draft: int) -> None:
        """Make each reference available under its name resolved against the root's `$id`."""
        base = document.get("id" if draft == 4 else "$id", "") if isinstance(document, dict) else ""
        for name, scope in self._named.items():
            with suppress(InvalidSchemaError):  # no $ref can have a URI that is invalid or too long
                self._resources.setdefault(_join(base.partition("#")[0], name), scope)

    def _node(self, schema: Any, scope: _Scope, path: str) -> Node:
        if isinstance(schema, bool):
            return ANYTHING if schema else NOTHING
        if not isinstance(schema, dict):
            raise InvalidSchemaError(f"The schema at {path} must be an object or a boolean, not {excerpt(schema)}.")
        if id(schema) in self._nodes:
            return self._nodes[id(schema)]
        node = self._nodes[id(schema)] = Node(has_default="default" in schema)
        shapes = KEYWORDS[scope.draft]
        keywords = {keyword: value for keyword, value in schema.items() if keyword in shapes}
        for keyword, value in keywords.items():
            if not shapes[keyword].accepts(value):
                raise InvalidSchemaError(
                    f'"{keyword}" at {path} must be {shapes[keyword].description}, not {excerpt(value)}.'
                )
        if (
            schema is not scope.root
            and ignores_id(schema, scope.draft)
            and not keywords.keys().isdisjoint(("$id", "id"))
        ):
            self._outer_scopes[node] = scope
        scope = self._register(schema, keywords, node, scope)
        for keyword, value in keywords.items():
            self._add_keyword(node, keyword, value, scope, f"{path[-200:]}/{keyword}")
        _modernize(node)
        if "$ref" in keywords and scope.draft <= 7:  # these drafts ignore the keywords next to a $ref
            node.values, node.single, node.lists, node.maps = {}, {}, {}, {}
        return node

    def _register(self, schema: dict[str, Any], keywords: dict[str, Any], node: Node, scope: _Scope) -> _Scope:
        """Record a subschema's `$id` and anchors, and return the scope (base URI and draft) for its keywords."""
        uri, _, fragment = keywords.get("$id", keywords.get("id", "")).partition("#")
        if uri:
            scope = scope._replace(root=schema, uri=_join(scope.uri, uri))
            self._resources[scope.uri] = scope
        for anchor in (fragment, keywords.get("$anchor"), keywords.get("$dynamicAnchor")):
            if anchor:
                self._anchors[id(scope.root), anchor] = node
        return scope

    def _add_keyword(self, node: Node, keyword: str, value: Any, scope: _Scope, path: str) -> None:
        shape = KEYWORDS[scope.draft][keyword]
        if keyword in _REFERENCES:
            self._unresolved.append((node, value, scope))
        elif shape is SCHEMA_LIST or (keyword == "items" and isinstance(value, list)):
            node.lists[keyword] = [self._node(item, scope, f"{path}/{index}") for index, item in enumerate(value)]
        elif shape is SCHEMA or keyword == "items":
            node.single[keyword] = self._node(value, scope, path)
        elif shape is SCHEMA_MAP or keyword == "dependencies":
            if keyword == "dependencies":
                node.values["dependentRequired"] = {key: item for key, item in value.items() if isinstance(item, list)}
                keyword, value = (
                    "dependentSchemas",
                    {k: item for k, item in value.items() if not isinstance(item, list)},
                )
            children = {name: self._node(item, scope, f"{path}/{name[:200]}") for name, item in value.items()}
            if keyword not in ("definitions", "$defs"):
                node.maps[keyword] = children
        elif not keyword.startswith("$") and keyword not in _ANNOTATIONS:
            node.values[keyword] = to_decimal(value) if is_number(value) else value

    def _follow(self, node: Node, target: str, scope: _Scope) -> Node:
        """Resolve a `$ref`. An ignored `$id` is the last resort, because stored schemas may depend on it."""
        outer = self._outer_scopes.get(node)
        if outer is not None:
            with suppress(_UnresolvedError):
                return self._resolve(target, outer)
        return self._resolve(target, scope)

    def _resolve(self, target: str, scope: _Scope) -> Node:
        uri, _, fragment = target.partition("#")
        found = (self._named.get(uri) or self._resources.get(_join(scope.uri, uri))) if uri else scope
        if found is None:
            raise _UnresolvedError(
                f"The $ref {excerpt(target)} was not found. Add a reference with that name; URLs are never fetched."
            )
        fragment, value = unquote(fragment), found.root
        try:
            if fragment and not fragment.startswith("/"):
                return self._anchors[id(value), fragment]
            for part in fragment.split("/")[1:]:
                is_index = isinstance(value, list) and part.isdecimal()
                value = value[int(part) if is_index else part.replace("~1", "/").replace("~0", "~")]
        except (LookupError, TypeError, ValueError):
            raise _UnresolvedError(f"The $ref {excerpt(target)} points to nothing.") from None
        return self._node(value, found, target[-200:])


def _join(base: str, uri: str) -> str:
    try:
        joined = urljoin(base, uri).removeprefix("./")
    except ValueError:
        raise InvalidSchemaError(f"{excerpt(uri)} is not a valid URI.") from None
    if len(joined) > MAX_NAME_CHARS:
        raise InvalidSchemaError(f"The URI {excerpt(joined)} exceeds the limit of {MAX_NAME_CHARS} characters.")
    return joined


def _modernize(node: Node) -> None:
    """Convert a subschema's keywords to their form in JSON Schema draft 2020-12."""
    values = node.values
    if "type" in values:
        types = frozenset([values["type"]] if isinstance(values["type"], str) else values["type"])
        values["type"] = types | {"integer"} if "number" in types else types
    if "enum" in values:
        values["enum"] = keyed(values["enum"])
    if "const" in values:
        [(key, constant)] = keyed([values.pop("const")]).items()
        values["enum"] = {key: constant} if key in values.get("enum", [key]) else {}
    if "required" in values:
        values["required"] = dict.fromkeys(values["required"])
    for inclusive, exclusive in (("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum")):
        if isinstance(values.get(exclusive), bool) and values.pop(exclusive) and inclusive in values:
            values[exclusive] = values.pop(inclusive)
    additional_items = node.single.pop("additionalItems", None)
    if "items" in node.lists:
        node.lists["prefixItems"] = node.lists.pop("items")
        if additional_items is not None:
            node.single["items"] = additional_items


def _in_place_children(node: Node) -> list[Node]:
    return [child for (keyword, _), child in node.children().items() if keyword in _IN_PLACE]


def _replace_unevaluated(node: Node) -> None:
    """Replace `unevaluatedProperties` with `additionalProperties`, and `unevaluatedItems` with `items`.

    The replacement keeps the meaning only if the schema has no in-place applicators, which are keywords such as `allOf`
    that apply a subschema to the same value. The caller must check this.
    """
    if "unevaluatedProperties" in node.single:
        node.single.setdefault("additionalProperties", node.single.pop("unevaluatedProperties"))
    if "unevaluatedItems" in node.single and "contains" not in node.single:
        node.single.setdefault("items", node.single.pop("unevaluatedItems"))
