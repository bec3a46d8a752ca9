"""A YAML parser that keeps all scalars except null as strings. It is imported only for YAML seed files.

The events come from libyaml if PyYAML has it. This module builds the nodes itself, because PyYAML's composers recurse
without a limit, which crashes the one in C, and keep about 100 bytes for each byte of the file.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, ClassVar, Final

import yaml

from blumfeld.client.exact_json import TOO_DEEP, without_python_advice
from blumfeld.launch.seed.json_values import UnquotedScalar
from blumfeld.launch.seed.progress import SeedProgress

MAX_DEPTH: Final = 500
"""The nesting at which parsing stops. No deeper value can be encoded within Python's recursion limit."""
_MERGE_TAG = "tag:yaml.org,2002:merge"
_IMPLICIT_TAGS = {"tag:yaml.org,2002:null", _MERGE_TAG}
_JSON_TAG = "!json-scalar"
_JSON_SCALAR = re.compile(r"(true|True|TRUE|false|False|FALSE|-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?)$")
_BUILT_TAG = object()
"""The tag of a node that holds its finished value. A document cannot spell it."""


class InvalidYamlError(ValueError):
    """A document is not valid YAML. The message gives the line and the cause."""


class _Loader(yaml.SafeLoader):  # type: ignore[misc]  # PyYAML has no type annotations
    """Resolves the tags of nodes and converts nodes to values."""

    yaml_implicit_resolvers: ClassVar[dict[str, Any]] = {
        first: [rule for rule in rules if rule[0] in _IMPLICIT_TAGS]
        for first, rules in yaml.SafeLoader.yaml_implicit_resolvers.items()
    }


_Loader.add_implicit_resolver(_JSON_TAG, _JSON_SCALAR, list("tTfF-0123456789"))
_Loader.add_constructor(_JSON_TAG, lambda loader, node: UnquotedScalar(loader.construct_scalar(node)))
_Loader.add_constructor(_BUILT_TAG, lambda _, node: node.value)


def parse(text: str, progress: SeedProgress) -> Any:
    """Parse a YAML document. Raises `InvalidYamlError`."""
    progress.begin("reading the seed", text.count("\n") + 1, "lines")
    try:
        # libyaml skips a byte-order mark at the start of any line, and rejects some text that the Python parser
        # accepts, such as the surrogate escapes of JSON. The Python parser decides those cases and words the errors.
        if yaml.__with_libyaml__ and "\ufeff" not in text:
            with suppress(yaml.YAMLError, UnicodeError):
                return _Composer().read(text, yaml.CSafeLoader, progress)
        return _Composer().read(text, yaml.SafeLoader, progress)
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark
        hint = ": indent with spaces, not tabs" if "\\t" in str(error.problem) else ""
        raise InvalidYamlError(f"line {mark.line + 1 if mark else 1}: invalid YAML: {error.problem}{hint}") from None
    except yaml.YAMLError as error:
        raise InvalidYamlError(f"invalid YAML: {error}") from None


@dataclass(slots=True)
class _OpenCollection:
    node: Any
    links_before: int
    """The number of anchors and aliases before this collection."""
    is_merged: bool
    """Whether this collection is the value of a merge key, or an item of that value."""
    is_plain_list: bool
    """Whether this is a list whose items are needed only as values, and never as nodes for a merge key or a tag."""

    def merges_next_node(self) -> bool:
        if isinstance(self.node, yaml.SequenceNode):
            return self.is_merged
        return len(self.node.value) % 2 == 1 and self.node.value[-1].tag == _MERGE_TAG


class _Composer:
    """Reads one document. A list item without anchors and aliases is converted at once, which frees its nodes."""

    def __init__(self) -> None:
        self._loader = _Loader("")
        self._anchors: dict[str, Any] = {}
        self._links = 0
        self._open: list[_OpenCollection] = []
        self._root: Any = None

    def read(self, text: str, parser: type, progress: SeedProgress) -> Any:
        for event in yaml.parse(text, parser):
            if isinstance(event, yaml.NodeEvent):
                self._start_node(event)
            elif isinstance(event, yaml.CollectionEndEvent):
                self._end_collection()
            elif isinstance(event, yaml.DocumentStartEvent) and self._root is not None:
                raise _error(event, "invalid YAML: a second document starts here: a seed is one document")
            progress.done = event.start_mark.line
        progress.begin("reading the seed")
        return None if self._root is None else self._build(self._root)

    def _start_node(self, event: Any) -> None:
        links_before = self._links
        if event.anchor is not None:
            self._links += 1
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise _error(event, f"invalid YAML: found undefined alias {event.anchor!r}")
            self._add(self._anchors[event.anchor])
            return
        node = self._new_node(event)
        if event.anchor is not None and self._anchors.setdefault(event.anchor, node) is not node:
            raise _error(event, f"invalid YAML: duplicate anchor {event.anchor!r}: rename one of the two")
        if isinstance(event, yaml.ScalarEvent):
            self._add(node)
            return
        if len(self._open) >= MAX_DEPTH:
            raise _error(event, f"the data is {TOO_DEEP}")
        is_merged = bool(self._open) and self._open[-1].merges_next_node()
        is_plain_list = node.tag == _Loader.DEFAULT_SEQUENCE_TAG and event.anchor is None and not is_merged
        self._open.append(_OpenCollection(node, links_before, is_merged, is_plain_list))

    def _new_node(self, event: Any) -> Any:
        if isinstance(event, yaml.ScalarEvent):
            kind, value = yaml.ScalarNode, event.value
        else:
            kind, value = yaml.SequenceNode if isinstance(event, yaml.SequenceStartEvent) else yaml.MappingNode, []
        tag = event.tag
        if tag is None:
            tag = self._loader.resolve(kind, value, event.implicit)
        elif tag == "!":  # the two parsers set `implicit` differently here
            tag = self._loader.resolve(kind, value, (True, False))
        return kind(tag, value, event.start_mark, None)

    def _end_collection(self) -> None:
        collection = self._open.pop()
        node = collection.node
        if isinstance(node, yaml.MappingNode):
            node.value = list(zip(node.value[::2], node.value[1::2], strict=True))
            if not collection.is_merged:  # merged keys override each other
                _check_unique_keys(node)
        if self._open and self._open[-1].is_plain_list and collection.links_before == self._links:
            node = yaml.ScalarNode(_BUILT_TAG, self._build(node))
        self._add(node)

    def _add(self, node: Any) -> None:
        if self._open:
            self._open[-1].node.value.append(node)
        else:
            self._root = node

    def _build(self, node: Any) -> Any:
        try:
            return self._loader.construct_document(node)
        except RecursionError:
            raise _error(node, f"the merge keys (<<) are {TOO_DEEP}") from None
        except (ValueError, LookupError, AttributeError, TypeError) as error:  # from the constructors of explicit tags
            cause = f" ({without_python_advice(error)})" if isinstance(error, ValueError) else ""
            raise _error(node, f"a value here or below does not match its tag{cause}: remove the tag") from None


def _check_unique_keys(mapping: Any) -> None:
    """Reject a repeated key, whose first value would be lost."""
    seen = set()
    for key, _ in mapping.value:
        if isinstance(key, yaml.ScalarNode):
            if key.value in seen:
                raise _error(key, f"duplicate key {key.value!r}: remove one of the two")
            seen.add(key.value)


def _error(place: Any, message: str) -> InvalidYamlError:
    return InvalidYamlError(f"line {place.start_mark.line + 1}: {message}")
