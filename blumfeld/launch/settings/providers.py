"""Resolve `${provider:[path:]key}` in property values with Apache Kafka's env, file and directory config providers.

In Blumfeld, a placeholder that cannot be resolved is an error. Apache Kafka instead keeps the placeholder as literal
text, so the placeholder itself can become a password.

Invariants: resolved values are not searched for further placeholders; no error message contains a resolved value.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import PurePath
from typing import TYPE_CHECKING, Final

from blumfeld.config.java_patterns import compile_java_pattern
from blumfeld.config.kafka_config import Layer
from blumfeld.config.options import find_option, redact_value
from blumfeld.config.placeholders import DIRECTORY, ENV, FILE, PROVIDERS, USUAL_NAMES, find_placeholders, is_intended
from blumfeld.config.properties import parse_properties
from blumfeld.config.values import ConfigError, parse, split_list
from blumfeld.launch.container.java_options import system_properties
from blumfeld.launch.text_files import read_text_file

if TYPE_CHECKING:
    from blumfeld.config.placeholders import Placeholder

ALLOWED_CLASSES: Final = "org.apache.kafka.automatic.config.providers"
"""The Java system property that limits the provider classes."""
_PARAMETERS: Final = {ENV: "param.allowlist.pattern", FILE: "param.allowed.paths", DIRECTORY: "param.allowed.paths"}

_Lookup = Callable[[str, str], str]
"""A provider's lookup function. It returns the value for a path and a key, or raises LookupError with the cause."""


def resolve_providers(properties: Mapping[str, str], environment: Mapping[str, str], source: str) -> dict[str, str]:
    """Return the properties of one file with their placeholders resolved.

    Args:
        properties: The properties, including `config.providers` and its settings.
        environment: The variables that the env provider reads.
        source: The name of the file, for error messages.

    Raises:
        ConfigError: A provider is not supported, or a placeholder cannot be resolved.
    """
    (layer,) = resolve_layers([Layer(source, properties)], environment)
    return {name: str(value) for name, value in layer.properties.items()}


def resolve_layers(layers: Sequence[Layer], environment: Mapping[str, str]) -> list[Layer]:
    """Resolve the config provider placeholders in all layers (configuration sources).

    A provider that is declared in one layer can be used in every layer.

    Raises:
        ConfigError: A provider is not supported, or a placeholder cannot be resolved.
    """
    strongest = {name: layer for layer in layers for name in layer.properties}
    providers = _Declarations(strongest, environment).providers()
    resolved = []
    for layer in layers:
        properties = dict(layer.properties)
        for name, text in layer.properties.items():
            if not isinstance(text, str) or not any(find_placeholders(text)):
                continue
            if strongest[name] is layer:
                properties[name] = _resolve(name, text, layer.origin, providers)
            else:  # overridden, so its variable or file need not exist
                del properties[name]
        resolved.append(layer._replace(properties=properties))
    return resolved


def _resolve(name: str, text: str, origin: str, providers: Mapping[str, _Lookup]) -> str:
    parts, position = [], 0
    for placeholder in find_placeholders(text):
        lookup = providers.get(placeholder.provider)
        if lookup is None:
            option = find_option(name)
            if option is not None and (
                providers
                or placeholder.provider in USUAL_NAMES
                or (option.sensitive and is_intended(placeholder, text))
            ):
                raise ConfigError(name, redact_value(name, text), origin, reason=_undeclared(placeholder))
            continue
        try:
            value = lookup(placeholder.path, placeholder.key)
        except LookupError as error:
            reason = f"Cannot resolve the placeholder {text[placeholder.start : placeholder.end]}: {error}"
            raise ConfigError(name, redact_value(name, text), origin, reason=reason) from None
        parts += [text[position : placeholder.start], value]
        position = placeholder.end
    if not parts:
        return text
    resolved = "".join(parts) + text[position:]
    _check_resolved(name, text, resolved, origin)
    return resolved


def _undeclared(placeholder: Placeholder) -> str:
    name = placeholder.provider
    if name in USUAL_NAMES:
        return f"The value uses a config provider that is not declared. Add {name} to {PROVIDERS}"
    return f"The config provider {name!r} is not in {PROVIDERS}. The supported providers are env, file and directory"


def _check_resolved(name: str, text: str, resolved: str, origin: str) -> None:
    """Raise ConfigError if a property's value is invalid after its placeholders are resolved.

    The error shows only the unresolved text. Without this check, a later validation error could print the resolved
    value, which may be a secret.
    """
    option = find_option(name)
    if option is None:
        return
    try:
        parse(option, resolved, origin)
    except ConfigError:
        raise ConfigError(
            name,
            redact_value(name, text),
            origin,
            reason=f"After its placeholders are resolved, the value must be {option.allowed}",
        ) from None
    if option.name == "sasl.jaas.config":
        from blumfeld.security.sasl.jaas import is_jaas

        if not is_jaas(resolved):
            reason = (
                "After its placeholders are resolved, the value is not a valid JAAS configuration. Check the quotes, "
                "including those in the values that replace the placeholders"
            )
            raise ConfigError(name, redact_value(name, text), origin, reason=reason)


class _Declarations:
    """A parser that builds a lookup function for each provider declared in `config.providers`."""

    def __init__(self, strongest: Mapping[str, Layer], environment: Mapping[str, str]) -> None:
        self._layers = {name: layer for name, layer in strongest.items() if name.startswith(PROVIDERS)}
        self._environment = environment

    def providers(self) -> dict[str, _Lookup]:
        return {name: self._provider(name) for name in split_list(self._get(PROVIDERS) or "") if name}

    def _get(self, name: str) -> str | None:
        layer = self._layers.get(name)
        return None if layer is None else str(layer.properties[name]).strip()

    def _error(self, name: str, allowed: str = "", *, reason: str = "") -> ConfigError:
        origin = self._layers.get(name, self._layers[PROVIDERS]).origin
        return ConfigError(name, self._get(name), origin, allowed, reason=reason)

    def _provider(self, name: str) -> _Lookup:
        prefix = f"{PROVIDERS}.{name}."
        kind = self._get(f"{prefix}class") or USUAL_NAMES.get(name, "")
        if kind not in _PARAMETERS:
            reason = (
                "Blumfeld cannot load custom config providers, because they are Java classes. "
                f"Use one of {', '.join(_PARAMETERS)}"
            )
            raise self._error(f"{prefix}class", reason=reason)
        classes = system_properties(self._environment).get(ALLOWED_CLASSES)
        if classes is not None and kind not in split_list(classes):
            raise self._error(f"{prefix}class", f"listed in -D{ALLOWED_CLASSES}")
        limit = prefix + _PARAMETERS[kind]
        for given, layer in self._layers.items():
            if given.startswith(prefix) and given not in (limit, f"{prefix}class"):  # may be a misspelled allow-list
                raise ConfigError(
                    given,
                    redact_value(given, ""),
                    layer.origin,
                    reason=f"The only parameter of this config provider is {limit}. Correct or remove the property",
                )
        if kind == ENV:
            return self._variables(limit)
        roots = self._allowed_paths(limit)
        read = _read_property if kind == FILE else _read_directory_entry

        def lookup(path: str, key: str) -> str:
            if not path:
                raise LookupError(f"the path is missing; write ${{{name}:PATH:KEY}}")
            try:
                if roots:
                    path = os.path.normpath(path)
                    if not any(_is_inside(path, root) for root in roots):
                        raise LookupError(f"{path} is outside the paths listed in {limit}")
                return read(path, key)
            except OSError as error:
                raise LookupError(f"cannot read {error.filename or path}: {error.strerror}") from error
            except ValueError as error:
                raise LookupError(
                    f"cannot read {path!r}: the file has a malformed \\u escape, or its path has an invalid "
                    "character. Write each literal backslash in the file as \\\\, or correct the path"
                ) from error

        return lookup

    def _variables(self, limit: str) -> _Lookup:
        text = self._get(limit)
        try:
            pattern = compile_java_pattern(".*" if text is None else text)
        except re.error as error:
            raise self._error(limit, reason=f"The value is not a valid regular expression: {error}") from error

        def lookup(path: str, key: str) -> str:
            if path:
                raise LookupError("the env provider takes a variable name only, without a path or a default")
            if not pattern.fullmatch(key):
                raise LookupError(f"the variable name {key} does not match the pattern in {limit}")
            if key not in self._environment:
                raise LookupError(f"the environment variable {key} is not set")
            return self._environment[key]

        return lookup

    def _allowed_paths(self, limit: str) -> list[str]:
        roots = split_list(self._get(limit) or "")
        if not all(os.path.isabs(root) and os.path.exists(root) for root in roots):
            raise self._error(limit, "a comma-separated list of absolute paths that exist")
        return [os.path.normpath(root) for root in roots]


def _is_inside(path: str, root: str) -> bool:
    """Return whether `path` is in `root`, either as written or after resolving symbolic links."""
    real_path, real_root = os.path.realpath(path), os.path.realpath(root)
    return PurePath(path).is_relative_to(root) or PurePath(real_path).is_relative_to(real_root)


def _read_property(path: str, key: str) -> str:
    properties = parse_properties(read_text_file(path).encode(), path)
    if key not in properties:
        raise LookupError(f"{path} has no property {key}")
    return properties[key]


def _read_directory_entry(path: str, key: str) -> str:
    if os.path.basename(key) != key:
        raise LookupError(f"{key} is not the name of a file directly in {path}")
    return read_text_file(os.path.join(path, key)).rstrip("\n")
