"""Sources of configuration, layered into one `Config`.

Owns precedence and provenance: defaults, profile, plan of the cluster, an image's defaults, properties file,
environment, command line, dynamic configs of the cluster; the later wins. Pure: the texts are read elsewhere. Knows
what no property means.

Invariants: every value in a `Config` was parsed and checked; an unknown property is kept and warned of, never
refused; a `Config` never changes, `with_dynamic` makes another one.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from enum import IntEnum
from typing import NamedTuple, TypeAlias

from blumfeld.config.options import BROKER_OPTIONS, LISTENER_PREFIX, is_known, option_behind
from blumfeld.config.properties import parse_properties
from blumfeld.config.rules import refusals
from blumfeld.config.tables.own import PREFIX as OWN_PREFIX
from blumfeld.config.values import HIDDEN, OWN_LINE, ConfigError, Option, Value, format_value, has_comment_behind, parse
from blumfeld.config.variables import environment_properties

_Int: TypeAlias = int  # `Config` has getters of the names `int`, `bool`, `str` and `list`
_Bool: TypeAlias = bool
_Str: TypeAlias = str


PLAN = "cluster plan"
IMAGE = "image"
"""Origins that propose values: they give way to all that a user says."""
_PROFILE = "profile "


def is_proposed(origin: str) -> bool:
    """Whether nobody asked for a value with that origin in particular."""
    return origin in (PLAN, IMAGE) or origin.startswith(_PROFILE)


class Source(IntEnum):
    """Where a value comes from; the numbers are DescribeConfigs' (KIP-226)."""

    DYNAMIC_TOPIC = 1
    DYNAMIC_BROKER = 2
    DYNAMIC_DEFAULT_BROKER = 3
    STATIC_BROKER = 4
    DEFAULT = 5
    BROKER_LOGGER = 6
    CLIENT_METRICS = 7
    GROUP = 8


class Setting(NamedTuple):
    """One value that was given: its text, its kind of source, and that source in words."""

    text: str
    value: Value
    source: Source
    origin: str


class Layer(NamedTuple):
    """The properties of one source. `origin` is what a complaint about them calls it.

    A list is given as such where its members are known (a path may contain a comma), else as text.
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
    """The effective value of every broker option, and where it comes from.

    `warnings` says what was given and not understood; `unknown` are those properties.
    """

    __slots__ = ("_ignored", "_layers", "_settings", "_values", "_warnings", "unknown")

    def __init__(self, layers: Sequence[Layer] = ()) -> None:
        """`layers` from the weakest to the strongest. Raises ConfigError for a value that is not allowed."""
        self._layers = tuple(layers)
        self._settings: dict[str, list[Setting]] = {}
        self._values: dict[str, Value] = {name: option.default for name, option in BROKER_OPTIONS.items()}
        self.unknown: dict[str, str] = {}
        self._warnings: list[str] | None = None
        self._ignored: list[str] = []
        for layer in layers:
            for name, text in layer.properties.items():
                self._give(name, text, layer)

    def _give(self, name: str, given: str | list[str], layer: Layer) -> None:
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
        """What was given and not understood, in words."""
        if self._warnings is None:  # the words cost more than all the rest
            unknown = [(n, layer.origin) for layer in self._layers for n in layer.properties if n not in BROKER_OPTIONS]
            self._warnings = [warning for layer in self._layers for warning in layer.warnings]
            self._warnings += [_unknown(name, origin) for name, origin in unknown if not is_known(name)]
            self._warnings += [
                f"{name} ({setting.origin}) has a value with `#` in it: {OWN_LINE}"
                for name, (setting, *_) in self._settings.items()
                if has_comment_behind(setting.text)
            ]
        return [*self._warnings, *self._ignored]

    # A mapping of every option.
    def __getitem__(self, name: str) -> Value:
        return self._values[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> _Int:
        return len(self._values)

    # Typed getters: a wrong name or type is our own mistake, so an assertion.
    def int(self, name: _Str) -> _Int:
        """A whole number that has a value."""
        value = self._values[name]
        assert isinstance(value, _INT), f"{name} is no whole number"
        return value

    long = short = int  # noqa: A003 - Kafka's words for the types

    def double(self, name: _Str) -> float:
        """A number that has a value."""
        value = self._values[name]
        assert isinstance(value, float), f"{name} is no number"
        return value

    def bool(self, name: _Str) -> _Bool:
        """True or false."""
        value = self._values[name]
        assert isinstance(value, _BOOL), f"{name} is not true or false"
        return value

    def str(self, name: _Str) -> _Str:
        """A text that has a value."""
        value = self._values[name]
        assert isinstance(value, _STR), f"{name} is no text"
        return value

    def optional_int(self, name: _Str) -> _Int | None:
        """A whole number, or None where it has no value."""
        return None if self._values[name] is None else self.int(name)

    def optional_str(self, name: _Str) -> _Str | None:
        """A text, or None where it has no value."""
        return None if self._values[name] is None else self.str(name)

    def list(self, name: _Str) -> list[_Str]:
        """The members of a list; none where it has no value."""
        value = self._values[name]
        assert value is None or isinstance(value, _LIST), f"{name} is no list"
        return [] if value is None else value

    # Where values come from.
    def settings(self, name: _Str) -> Sequence[Setting]:
        """What was given for an option, strongest first; nothing where it has its default."""
        return self._settings.get(name, ())

    def is_given(self, name: _Str) -> _Bool:
        """Whether any source gave the option a value."""
        return name in self._settings

    def origin(self, name: _Str) -> _Str:
        """The source of the effective value, in words; also of a property that is no option."""
        place = self.strength(name)
        return self._layers[place].origin if place >= 0 else "default"

    @property
    def has_secrets(self) -> _Bool:
        """Whether a password, a key or the like is among what was given."""
        options = map(option_behind, (*self._settings, *self.unknown))
        return any(option is not None and option.sensitive for option in options)

    @property
    def layers(self) -> Sequence[Layer]:
        """What was given, from the weakest source to the strongest."""
        return self._layers

    def strength(self, name: _Str) -> _Int:
        """How strong the source of the effective value is: its place among the layers, -1 for a default."""
        return max((place for place, layer in enumerate(self._layers) if name in layer.properties), default=-1)

    def text(self, name: _Str) -> _Str | None:
        """The effective value as a property's text; of a password only that there is one."""
        option, value = BROKER_OPTIONS[name], self._values[name]
        return HIDDEN if option.sensitive and value is not None else format_value(option, value)

    def with_dynamic(self, cluster: Mapping[_Str, _Str], broker: Mapping[_Str, _Str]) -> Config:
        """This configuration under the cluster's dynamic configs: `cluster` for all brokers, `broker` for
        this one.

        Earlier dynamic configs are replaced. Values that are not allowed are left out and warned of: they
        were checked when they were set, perhaps by a newer node.
        """
        static = [layer for layer in self._layers if layer.source is Source.STATIC_BROKER]
        warnings: list[_Str] = []
        layers = [
            _allowed(Layer("dynamic config of the cluster", cluster, Source.DYNAMIC_DEFAULT_BROKER), warnings),
            _allowed(Layer("dynamic config of this broker", broker, Source.DYNAMIC_BROKER), warnings),
        ]
        config = Config([*static, *layers])
        refused = {error.name: error for error in refusals(config) if error.name in cluster or error.name in broker}
        if refused:
            warnings += [f"{error}; ignored" for error in refused.values()]
            config = Config([*static, *(_without(refused, layer) for layer in layers)])
        config._ignored = warnings
        return config

    def with_layer(self, layer: Layer) -> Config:
        """This configuration with one more source on top."""
        return Config([*self._layers, layer])

    def for_listener(self, listener: _Str, mechanism: _Str | None = None) -> Config:
        """This configuration as one listener has it: what is said under `listener.name.<listener>.` wins, and for a
        SASL mechanism what is said under `<mechanism>.` there."""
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

    # What several properties say together.
    @property
    def node_id(self) -> _Int | None:
        """node.id, or broker.id where only that is given; None where neither is."""
        value = self._values["node.id"]
        if value is None and self.int("broker.id") >= 0:
            return self.int("broker.id")
        assert value is None or isinstance(value, _INT)
        return value

    @property
    def log_dirs(self) -> Sequence[_Str]:
        """log.dirs, or log.dir where that one is not set."""
        return self.list("log.dirs") or self.list("log.dir")

    @property
    def keeps_data(self) -> _Bool:
        """Whether either was given; without them data are in memory."""
        return self.is_given("log.dirs") or self.is_given("log.dir")


_INT, _BOOL, _STR, _LIST = int, bool, str, list


def _allowed(layer: Layer, warnings: list[str]) -> Layer:
    kept = {}
    for name, text in layer.properties.items():
        option = BROKER_OPTIONS.get(name)
        if option is not None and isinstance(text, str):
            try:
                parse(option, text, layer.origin)
            except ConfigError as error:
                warnings.append(f"{error}; ignored")
                continue
        kept[name] = text
    return layer._replace(properties=kept)


def _without(names: Container[str], layer: Layer) -> Layer:
    return layer._replace(properties={name: text for name, text in layer.properties.items() if name not in names})


def _unknown(name: str, origin: str) -> str:
    from difflib import get_close_matches

    close = get_close_matches(name, BROKER_OPTIONS, n=1, cutoff=0.85)
    hint = f"; did you mean {close[0]}?" if close else ""
    return f"{name} ({origin}) is not known here and has no effect{hint}"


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
    """The configuration from all static sources, the weakest first.

    Args:
        profile: `test`, `dev`, `durable`, or `none` for Apache Kafka's bare defaults.
        brokers: how many brokers the cluster is configured to have; the profile's replication factors depend
        on it.
        planned: what the plan of the cluster proposes for one node (addresses, ids, directories).
        defaults: what the image says that this runs in.
        file: (name, content) of a server.properties.
        environment: the process's environment; `KAFKA_*` counts.
        command: what options of the command line say.
        settings: `name=value` texts, as given to `--set`.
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
    """`name=value` texts as properties; the last of a name wins."""
    properties = {}
    for setting in settings:
        name, equals, value = setting.partition("=")
        if not equals or not name.strip():
            named = re.split(r"[\s:=]", setting.strip(), maxsplit=1)[0]  # the rest may be a secret
            raise ConfigError(named or "a property", None, "--set", "written as name=value")
        properties[name.strip()] = value
    return properties


def is_own(option: Option) -> bool:
    """Whether Apache Kafka does not have the option."""
    return option.name.startswith(OWN_PREFIX)
