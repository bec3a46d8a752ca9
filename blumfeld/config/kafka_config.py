"""Combines the sources of configuration into one `Config`, and tracks the source of each value.

From lowest to highest precedence, the sources are: defaults, the profile, the cluster plan, the image's defaults, the
properties file, the environment, the command line and dynamic configs. The cluster plan holds the IDs, addresses and
directories that `blumfeld up` assigns to its nodes.

Invariants:
- Every option that is given as text has been parsed and validated. A value that is given as a list is used unchanged.
- An unknown property is kept and produces a warning. Only later checks, such as `unsupported.py`, can reject it.
- A `Config` is immutable; `with_dynamic` returns a new one.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from enum import IntEnum
from typing import NamedTuple, TypeAlias

from blumfeld.config.options import BROKER_OPTIONS, LISTENER_PREFIX, find_option, is_known
from blumfeld.config.properties import parse_properties
from blumfeld.config.replication_targets import TARGET_MIN_ISR
from blumfeld.config.rules import rule_violations
from blumfeld.config.values import (
    COMMENT_HINT,
    HIDDEN,
    ConfigError,
    Value,
    format_value,
    has_trailing_comment,
    parse,
)
from blumfeld.config.variables import environment_properties

_Int: TypeAlias = int  # the getters `int`, `bool`, `str` and `list` shadow the builtins inside `Config`
_Bool: TypeAlias = bool
_Str: TypeAlias = str


PLAN = "cluster plan"
IMAGE = "image"
"""The origin names of the defaults that come from the cluster plan and from the container image.

Any setting by the user overrides these defaults.
"""
_PROFILE = "profile "


def is_implicit_origin(origin: str) -> bool:
    """Return whether a config value with this origin is a generated default rather than a user's setting.

    Generated defaults come from `blumfeld up` (IDs, addresses and directories), the container image or the profile.
    """
    return origin in (PLAN, IMAGE) or origin.startswith(_PROFILE)


class Source(IntEnum):
    """The source of a config value, numbered as in DescribeConfigs responses (KIP-226)."""

    DYNAMIC_TOPIC = 1
    DYNAMIC_BROKER = 2
    DYNAMIC_DEFAULT_BROKER = 3
    STATIC_BROKER = 4
    DEFAULT = 5
    BROKER_LOGGER = 6
    CLIENT_METRICS = 7
    GROUP = 8


class Setting(NamedTuple):
    """One configured value: its text, its parsed value, its source type and a readable name of its origin."""

    text: str
    value: Value
    source: Source
    origin: str


class Layer(NamedTuple):
    """The configuration properties from one source, such as a file or the environment.

    `origin` is the name of the source in error messages. A value can be a list instead of comma-separated text, because
    a path may contain a comma.
    """

    origin: str
    properties: Mapping[str, str | list[str]]
    source: Source = Source.STATIC_BROKER
    warnings: tuple[str, ...] = ()

    @property
    def is_dynamic(self) -> bool:
        """Whether the properties were set through the Admin API."""
        return self.source is not Source.STATIC_BROKER


class Config(Mapping[str, Value]):
    """The effective value and source of every broker option.

    `unknown` holds the configured properties that are not in the table of broker options. `warnings` describes the
    properties that were ignored.
    """

    __slots__ = ("_ignored", "_layers", "_settings", "_values", "_warnings", "unknown")

    def __init__(self, layers: Sequence[Layer] = ()) -> None:
        """Combine `layers`, given from lowest to highest precedence. Raises ConfigError for an invalid value."""
        self._layers = tuple(layers)
        self._settings: dict[str, list[Setting]] = {}
        self._values: dict[str, Value] = {name: option.default for name, option in BROKER_OPTIONS.items()}
        self.unknown: dict[str, str] = {}
        self._warnings: list[str] | None = None
        self._ignored: list[str] = []
        for layer in layers:
            for name, text in layer.properties.items():
                self._apply_property(name, text, layer)

    def _apply_property(self, name: str, given: str | list[str], layer: Layer) -> None:
        text = given if isinstance(given, _STR) else ",".join(given)
        option = BROKER_OPTIONS.get(name)
        if option is None:
            self.unknown[name] = text
            return
        value = parse(option, given, layer.origin) if isinstance(given, _STR) else given
        self._values[name] = value
        self._settings.setdefault(name, []).insert(0, Setting(text, value, layer.source, layer.origin))

    @property
    def warnings(self) -> Sequence[_Str]:
        """Warnings about unknown properties, values with trailing comments and ignored dynamic configs."""
        if self._warnings is None:  # computed lazily, because the spelling suggestions are slow
            unknown = [(n, layer.origin) for layer in self._layers for n in layer.properties if n not in BROKER_OPTIONS]
            self._warnings = [warning for layer in self._layers for warning in layer.warnings]
            self._warnings += [unknown_property_warning(name, origin) for name, origin in unknown if not is_known(name)]
            self._warnings += [
                f"{name} ({setting.origin}) has a value that contains `#`: {COMMENT_HINT}"
                for name, (setting, *_) in self._settings.items()
                if has_trailing_comment(setting.text)
            ]
        return [*self._warnings, *self._ignored]

    # The Mapping interface, over all options.
    def __getitem__(self, name: str) -> Value:
        return self._values[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> _Int:
        return len(self._values)

    # Typed getters. A wrong name or type is a programming error, so they use assertions.
    def int(self, name: _Str) -> _Int:
        """Return the value of an integer option, which must not be None."""
        value = self._values[name]
        assert isinstance(value, _INT), f"{name} is not an integer"
        return value

    long = short = int  # noqa: A003  aliases for Kafka's type names

    def double(self, name: _Str) -> float:
        """Return the value of a floating-point option, which must not be None."""
        value = self._values[name]
        assert isinstance(value, float), f"{name} is not a floating-point number"
        return value

    def bool(self, name: _Str) -> _Bool:
        """Return the value of a boolean option."""
        value = self._values[name]
        assert isinstance(value, _BOOL), f"{name} is not a boolean"
        return value

    def str(self, name: _Str) -> _Str:
        """Return the value of a string option, which must not be None."""
        value = self._values[name]
        assert isinstance(value, _STR), f"{name} is not a string"
        return value

    def optional_int(self, name: _Str) -> _Int | None:
        """Return the value of an integer option, or None if it is unset."""
        return None if self._values[name] is None else self.int(name)

    def optional_str(self, name: _Str) -> _Str | None:
        """Return the value of a string option, or None if it is unset."""
        return None if self._values[name] is None else self.str(name)

    def list(self, name: _Str) -> list[_Str]:
        """Return the value of a list option, or an empty list if it is unset."""
        value = self._values[name]
        assert value is None or isinstance(value, _LIST), f"{name} is not a list"
        return [] if value is None else value

    # The sources of values.
    def settings(self, name: _Str) -> Sequence[Setting]:
        """Return the configured values of an option, highest precedence first. The default is not included."""
        return self._settings.get(name, ())

    def is_given(self, name: _Str) -> _Bool:
        """Return whether any source sets the option."""
        return name in self._settings

    def origin(self, name: _Str) -> _Str:
        """Return where a property's effective value came from, such as a file name or "default".

        The property does not have to be in the table of broker options.
        """
        index = self.precedence(name)
        return self._layers[index].origin if index >= 0 else "default"

    @property
    def has_secrets(self) -> _Bool:
        """Whether any configured property is sensitive, such as a password or a key."""
        options = map(find_option, (*self._settings, *self.unknown))
        return any(option is not None and option.sensitive for option in options)

    @property
    def layers(self) -> Sequence[Layer]:
        """The configuration layers, from lowest to highest precedence."""
        return self._layers

    def precedence(self, name: _Str) -> _Int:
        """Return the index of the layer that supplies a property's effective value, or -1 for a default."""
        return max((index for index, layer in enumerate(self._layers) if name in layer.properties), default=-1)

    def text(self, name: _Str) -> _Str | None:
        """Return an option's effective value as text, or a placeholder if the value is sensitive."""
        option, value = BROKER_OPTIONS[name], self._values[name]
        return HIDDEN if option.sensitive and value is not None else format_value(option, value)

    def with_dynamic(self, cluster: Mapping[_Str, _Str], broker: Mapping[_Str, _Str]) -> Config:
        """Return a copy of this configuration with the given cluster-wide and per-broker dynamic configs.

        They replace all earlier dynamic configs. An invalid value is skipped with a warning instead of raising an
        error. Dynamic configs are validated when they are set, so such a value was probably accepted by a node that
        runs a newer version.
        """
        static = [layer for layer in self._layers if layer.source is Source.STATIC_BROKER]
        cluster = {name: text for name, text in cluster.items() if name != TARGET_MIN_ISR}  # controller state
        warnings: list[_Str] = []
        layers = [
            _drop_invalid(Layer("dynamic config of the cluster", cluster, Source.DYNAMIC_DEFAULT_BROKER), warnings),
            _drop_invalid(Layer("dynamic config of this broker", broker, Source.DYNAMIC_BROKER), warnings),
        ]
        config = Config([*static, *layers])
        rejected = {
            error.name: error for error in rule_violations(config) if error.name in cluster or error.name in broker
        }
        if rejected:
            warnings += [f"{error}. The value is ignored" for error in rejected.values()]
            config = Config([*static, *(_without(rejected, layer) for layer in layers)])
        config._ignored = warnings
        return config

    def with_layer(self, layer: Layer) -> Config:
        """Return this configuration with one more layer, which has the highest precedence."""
        return Config([*self._layers, layer])

    def for_listener(self, listener: _Str, mechanism: _Str | None = None) -> Config:
        """Return this configuration with the `listener.name.<listener>.` overrides applied.

        If `mechanism` is given, the listener's overrides for that SASL mechanism are applied last.
        """
        prefixes = [f"{LISTENER_PREFIX}{listener.lower()}."]
        if mechanism is not None:
            prefixes.append(f"{prefixes[0]}{mechanism.lower()}.")
        own = []
        for prefix in prefixes:
            for layer in self._layers:
                given = {n.removeprefix(prefix): text for n, text in layer.properties.items() if n.startswith(prefix)}
                if given:
                    own.append(layer._replace(properties=given))
        return Config([*self._layers, *own]) if own else self

    # Values that are derived from several properties.
    @property
    def node_id(self) -> _Int | None:
        """The configured node ID, or None.

        `node.id` takes precedence over `broker.id`.
        """
        value = self._values["node.id"]
        if value is None and self.int("broker.id") >= 0:
            return self.int("broker.id")
        assert value is None or isinstance(value, _INT)
        return value

    @property
    def log_dirs(self) -> Sequence[_Str]:
        """The value of the first of log.dirs, log.dir and metadata.log.dir that is set.

        Apache Kafka never falls back to metadata.log.dir. It uses /tmp/kafka-logs, which does not survive a reboot.
        """
        if self.keeps_data and not self.has_log_dirs:
            return [self.str("metadata.log.dir")]
        return self.list("log.dirs") or self.list("log.dir")

    @property
    def has_log_dirs(self) -> _Bool:
        """Whether log.dirs or log.dir is set."""
        return self.is_given("log.dirs") or self.is_given("log.dir")

    @property
    def keeps_data(self) -> _Bool:
        """Whether log.dirs, log.dir or metadata.log.dir is set. If none is, data is kept in memory."""
        return self.has_log_dirs or bool(self.optional_str("metadata.log.dir"))


_INT, _BOOL, _STR, _LIST = int, bool, str, list


def _drop_invalid(layer: Layer, warnings: list[str]) -> Layer:
    kept = {}
    for name, text in layer.properties.items():
        option = BROKER_OPTIONS.get(name)
        if option is not None and isinstance(text, str):
            try:
                parse(option, text, layer.origin)
            except ConfigError as error:
                warnings.append(f"{error}. The value is ignored")
                continue
        kept[name] = text
    return layer._replace(properties=kept)


def _without(names: Container[str], layer: Layer) -> Layer:
    return layer._replace(properties={name: text for name, text in layer.properties.items() if name not in names})


def unknown_property_warning(name: str, origin: str) -> str:
    """Describe an unknown property, and suggest a similar name if there is one."""
    from difflib import get_close_matches

    close = get_close_matches(name, BROKER_OPTIONS, n=1, cutoff=0.85)
    hint = f"; did you mean {close[0]}?" if close else ""
    return f"{name} ({origin}) is not a known property and has no effect{hint}"


def load(
    *,
    profile: str = "dev",
    brokers: int = 1,
    planned: Mapping[str, str | list[str]] | None = None,
    defaults: Sequence[Layer] = (),
    file: tuple[str, bytes] | None = None,
    environment: Mapping[str, str] | None = None,
    command: Sequence[Layer] = (),
    settings: Sequence[str] = (),
    expand: Callable[[Sequence[Layer]], Sequence[Layer]] | None = None,
) -> Config:
    """Build the configuration from all static sources. The arguments are in order of increasing precedence.

    Args:
        profile: `test`, `dev`, `durable`, or `none` for Apache Kafka's defaults.
        brokers: the planned number of brokers, which determines the profile's replication factors.
        planned: the defaults that `blumfeld up` assigns to this node (addresses, ids and directories).
        defaults: the defaults of the container image.
        file: the name and contents of a server.properties file.
        environment: the process environment, of which the `KAFKA_*` variables are used.
        command: the properties derived from command-line options.
        settings: the `name=value` arguments of `--set`.
        expand: resolves placeholders in the layers before their values are parsed.

    Raises ConfigError.
    """
    from blumfeld.config.profiles import profile_properties

    layers = [Layer(f"{_PROFILE}{profile}", profile_properties(profile, brokers))]
    if planned:
        layers.append(Layer(PLAN, planned))
    layers += defaults
    if file is not None:
        layers.append(Layer(file[0], parse_properties(file[1], file[0])))
    if environment is not None:
        layers.append(Layer("environment", environment_properties(environment)))
    layers += command
    if settings:
        layers.append(Layer("--set", parse_settings(settings)))
    return Config(layers if expand is None else expand(layers))


def parse_settings(settings: Sequence[str]) -> dict[str, str]:
    """Parse `name=value` arguments into properties. If a name is repeated, the last value wins."""
    properties = {}
    for setting in settings:
        name, equals, value = setting.partition("=")
        if not equals or not name.strip():
            named = re.split(r"[\s:=]", setting.strip(), maxsplit=1)[0]  # the rest may be a secret
            raise ConfigError(named or "a property", None, "--set", "written as name=value")
        properties[name.strip()] = value
    return properties
