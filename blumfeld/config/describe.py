"""Builds DescribeConfigs entries: each option with its value, source and synonyms.

Invariants:
- An entry never contains a sensitive value.
- The first synonym is the source of the effective value.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import dropwhile
from typing import NamedTuple

from blumfeld.config.kafka_config import Config, Source
from blumfeld.config.options import BROKER_OPTIONS, TOPIC_OPTIONS, find_option
from blumfeld.config.tables.replication import THROTTLE_RATES
from blumfeld.config.topics import topic_default
from blumfeld.config.values import ConfigError, Dynamic, Option, Type, format_value, parse


class Synonym(NamedTuple):
    """A property that can supply an option's value. Synonyms are listed from highest to lowest precedence."""

    name: str
    value: str | None
    source: Source


class ConfigEntry(NamedTuple):
    """One option in a DescribeConfigs response. `value` is None if the option is unset or sensitive."""

    name: str
    value: str | None
    source: Source
    read_only: bool
    sensitive: bool
    type: Type
    synonyms: tuple[Synonym, ...]
    documentation: str


_EQUIVALENT_PROPERTIES = {
    name: tuple(other for other, _ in option.synonyms)
    for option in TOPIC_OPTIONS.values()
    if len(option.synonyms) > 1
    for name, _ in option.synonyms
}
"""The synonyms of each broker property: all properties that set the same value.

An example is `log.roll.ms` and `log.roll.hours`.
"""

LISTED_ONLY_IF_SET = frozenset(
    {
        *(option.name for option in THROTTLE_RATES),
        *(f"group.{kind}.assignor.offload.enable" for kind in ("consumer", "share", "streams")),
        "group.consumer.regex.refresh.interval.ms",
        "group.streams.acceptable.recovery.lag",
        "group.streams.max.warmup.replicas",
        "group.streams.min.task.offset.interval.ms",
        "group.streams.num.warmup.replicas",
        "group.streams.task.offset.interval.ms",
    }
)
"""The throttle rates, and broker options that are internal in Apache Kafka."""


def describe_broker(config: Config) -> Iterator[ConfigEntry]:
    """Yield an entry for every broker option, sorted by name, except for unset ones in `LISTED_ONLY_IF_SET`."""
    omitted = {name for name in LISTED_ONLY_IF_SET if not config.is_given(name)}
    for name in sorted(BROKER_OPTIONS.keys() - omitted):
        option = BROKER_OPTIONS[name]
        equivalents = _EQUIVALENT_PROPERTIES.get(name, (name,))
        synonyms = tuple(_starting_at(name, _settings(config, equivalents)))
        yield ConfigEntry(
            name,
            _redact(option, config.text(name)),
            synonyms[0].source if synonyms else Source.DEFAULT,
            option.dynamic is Dynamic.READ_ONLY,
            option.sensitive,
            option.type,
            synonyms,
            option.text,
        )


def describe_others(config: Config) -> Iterator[ConfigEntry]:
    """Yield a DescribeConfigs entry for each listener-specific or unknown property.

    The values of unknown properties are hidden because they may be secrets.
    """
    for name in sorted(config.unknown):
        option = find_option(name)
        is_hidden = option is None or option.sensitive
        synonyms = [
            Synonym(name, None if is_hidden else str(layer.properties[name]), layer.source)
            for layer in reversed(config.layers)
            if name in layer.properties
        ]
        if option is not None:
            synonyms += _settings(config, (option.name,))
        yield ConfigEntry(
            name,
            synonyms[0].value,
            synonyms[0].source,
            read_only=True,
            sensitive=is_hidden,
            type=Type.UNKNOWN if option is None else option.type,
            synonyms=tuple(sorted(synonyms, key=lambda synonym: synonym.source)),
            documentation="" if option is None else option.text,
        )


def describe_topic(config: Config, overrides: Mapping[str, str]) -> Iterator[ConfigEntry]:
    """Yield an entry for every option of a topic, sorted by name. Internal options appear only if overridden."""
    for name in sorted(TOPIC_OPTIONS):
        option = TOPIC_OPTIONS[name]
        text = overrides.get(name)
        if text is None and name.startswith("internal."):
            continue
        synonyms = _topic_synonyms(config, option)
        if text is not None:
            text = _normalize(option, text)
            synonyms.insert(0, Synonym(name, _redact(option, text), Source.DYNAMIC_TOPIC))
        else:
            text = format_value(option, topic_default(config, option))
        yield ConfigEntry(
            name,
            _redact(option, text),
            synonyms[0].source if synonyms else Source.DEFAULT,
            False,
            option.sensitive,
            option.type,
            tuple(synonyms),
            option.text,
        )


def _settings(config: Config, names: Sequence[str]) -> list[Synonym]:
    """Return the DescribeConfigs synonyms for the broker properties in `names`.

    There is one synonym for each configured value and each default. The synonyms are sorted by config source. Synonyms
    with the same source keep the order of `names`.
    """
    found = []
    for name in names:
        option = BROKER_OPTIONS[name]
        found += [Synonym(name, _redact(option, given.text), given.source) for given in config.settings(name)]
        if option.default is not None:
            found.append(Synonym(name, _redact(option, format_value(option, option.default)), Source.DEFAULT))
    return sorted(found, key=lambda synonym: synonym.source)


def _starting_at(name: str, synonyms: list[Synonym]) -> Iterator[Synonym]:
    return dropwhile(lambda synonym: synonym.name != name, synonyms)


def _topic_synonyms(config: Config, option: Option) -> list[Synonym]:
    """Return the DescribeConfigs synonyms of a topic option, which are the broker properties that set its default.

    An option can have several such properties: a primary one in the option's own unit, and alternatives that may use
    other units, such as hours. Their configured values are always included. As in Apache Kafka, their built-in defaults
    are included only if the primary property is configured or has a built-in default.
    """
    names = [name for name, _ in option.synonyms]
    found = _settings(config, names)
    if any(synonym.name == names[0] for synonym in found):
        return found
    return [synonym for synonym in found if synonym.source is not Source.DEFAULT]


def _redact(option: Option, text: str | None) -> str | None:
    return None if option.sensitive else text


def _normalize(option: Option, text: str) -> str | None:
    try:
        return format_value(option, parse(option, text, "topic config"))
    except ConfigError:
        return text
