"""A YAML parser that keeps all scalars except null as strings. It is imported only for YAML seed files."""

from __future__ import annotations

import re
from typing import Any, ClassVar

import yaml

from blumfeld.launch.seed.json_values import UnquotedScalar

_IMPLICIT_TAGS = {"tag:yaml.org,2002:null", "tag:yaml.org,2002:merge"}
_JSON_TAG = "!json-scalar"
_JSON_SCALAR = re.compile(r"(true|false|-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?)$")


class InvalidYamlError(ValueError):
    """A document is not valid YAML. The message gives the line and the cause."""


class _Loader(yaml.SafeLoader):  # type: ignore[misc]  # PyYAML has no type annotations
    """A safe loader that rejects duplicate keys instead of silently using the last value."""

    yaml_implicit_resolvers: ClassVar[dict[str, Any]] = {
        first: [rule for rule in rules if rule[0] in _IMPLICIT_TAGS]
        for first, rules in yaml.SafeLoader.yaml_implicit_resolvers.items()
    }

    def construct_mapping(self, node: Any, deep: bool = False) -> Any:
        seen = set()
        for key in (key for key, _ in node.value if isinstance(key, yaml.ScalarNode)):
            if key.value in seen:
                raise InvalidYamlError(
                    f"line {key.start_mark.line + 1}: duplicate key {key.value!r}: remove one of the two"
                )
            seen.add(key.value)
        return super().construct_mapping(node, deep=deep)


_Loader.add_implicit_resolver(_JSON_TAG, _JSON_SCALAR, list("tf-0123456789"))
_Loader.add_constructor(_JSON_TAG, lambda loader, node: UnquotedScalar(loader.construct_scalar(node)))


def parse(text: str) -> Any:
    """Parse a YAML document. Raises `InvalidYamlError`."""
    try:
        return yaml.load(text, _Loader)  # noqa: S506  _Loader is a SafeLoader
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark
        hint = ": indent with spaces, not tabs" if "\\t" in str(error.problem) else ""
        raise InvalidYamlError(f"line {mark.line + 1 if mark else 1}: invalid YAML: {error.problem}{hint}") from None
    except (yaml.YAMLError, RecursionError) as error:
        raise InvalidYamlError(f"invalid YAML: {error}") from None
