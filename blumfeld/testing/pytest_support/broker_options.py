"""Parse the ini options `blumfeld_env` and `blumfeld_broker`. Every function raises ValueError for invalid input."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final

SERVERS: Final = "bootstrap_servers"
REGISTRY: Final = "registry"
PLACEHOLDERS: Final = (SERVERS, "host", "port", REGISTRY)
_PLACEHOLDER: Final = re.compile(r"""\{([^{}"']*)\}""")
"""Braces around quotes are not a placeholder, so that a value can be a JSON object."""
_VARIABLE: Final = re.compile(r"[A-Za-z_][\w.-]*")
_SECOND_VARIABLE: Final = re.compile(r"\s[A-Z_][A-Z0-9_]*(=|$)")
_TEXT_ARGUMENTS: Final = ("as_version", "data", "profile", "sasl", "seed", "user")
"""The arguments whose unquoted value is text even if it looks like a number, as `3.10` does."""
_PATH_ARGUMENTS: Final = ("data", "seed")


def parse_variables(entries: Iterable[str]) -> dict[str, str]:
    """Return the template of each variable. A name without a template gets the bootstrap servers."""
    templates: dict[str, str] = {}
    for entry in entries:
        names, has_template, template = (part.strip() for part in entry.partition("="))
        if not has_template:
            template = f"{{{SERVERS}}}"
        for name in [names] if has_template else re.split(r"[\s,]+", names):
            if not _VARIABLE.fullmatch(name) or _SECOND_VARIABLE.search(template):
                raise ValueError(f"expected one NAME or NAME=VALUE in each line or list item, got {entry!r}")
            if templates.setdefault(name, template) != template:
                raise ValueError(f"{name} has two different values: remove one")
        used = _PLACEHOLDER.findall(template)
        if not used or not set(used) <= set(PLACEHOLDERS):
            problem = "an unknown placeholder" if used else "no placeholder, so it cannot name the shared broker"
            known = ", ".join(f"{{{name}}}" for name in PLACEHOLDERS)
            raise ValueError(f"{entry!r} has {problem}: use {known}, or only the variable's name")
    return templates


def needs_registry(templates: Mapping[str, str]) -> bool:
    """Return whether a variable gets the URL of the schema registry."""
    return any(REGISTRY in _PLACEHOLDER.findall(template) for template in templates.values())


def fill(template: str, values: Mapping[str, str]) -> str:
    """Replace the placeholders of a template that `parse_variables` has accepted."""
    return _PLACEHOLDER.sub(lambda match: values[match[1]], template)


def parse_cluster_arguments(entries: Iterable[str], directory: Path) -> dict[str, Any]:
    """Convert `NAME=VALUE` entries to the arguments of `Cluster`, which validates their values.

    Broker properties have a dot in their name, except `listeners`. Relative paths start at `directory`.
    """
    arguments: dict[str, Any] = {}
    properties: dict[str, str] = {}
    for entry in entries:
        name, has_value, text = (part.strip() for part in entry.partition("="))
        if not has_value or not _VARIABLE.fullmatch(name):
            raise ValueError(f"expected NAME=VALUE, such as keep_data=true or num.partitions=3, got {entry!r}")
        if name in arguments or name in properties:
            raise ValueError(f"{name} is given twice: remove one")
        if "." in name or name == "listeners":
            properties[name] = text
            continue
        value = _literal(text)
        if name in _TEXT_ARGUMENTS and not isinstance(value, str | list | dict):
            value = text
        arguments[name] = directory / value if name in _PATH_ARGUMENTS and isinstance(value, str) else value
    if properties:
        if "config" in arguments:
            raise ValueError(f"{next(iter(properties))} is given beside config: list each property as NAME=VALUE")
        arguments["config"] = properties
    return arguments


def _literal(text: str) -> object:
    """Return the value of a Python literal or of `true` or `false`, or else the text itself."""
    if text.lower() in ("true", "false"):
        return text.lower() == "true"
    try:
        return ast.literal_eval(text)
    except (SyntaxError, TypeError, ValueError):
        return text
