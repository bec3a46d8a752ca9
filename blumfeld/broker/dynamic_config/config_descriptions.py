"""Describe the configs of groups and client metrics subscriptions for DescribeConfigs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.config.describe import ConfigEntry, Synonym
from blumfeld.config.group_options import GROUP_OPTIONS, INTERNAL_GROUP_CONFIGS
from blumfeld.config.kafka_config import Source
from blumfeld.config.options import BROKER_OPTIONS
from blumfeld.config.values import Type, format_value

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config


class _Row(NamedTuple):
    name: str
    type: Type
    default: str
    text: str


_CLIENT_METRICS: Final = (
    _Row("interval.ms", Type.INT, "300000", "The interval at which clients push their metrics, in milliseconds."),
    _Row("match", Type.LIST, "", "The clients that the subscription applies to, as a list of name=pattern selectors."),
    _Row("metrics", Type.LIST, "", "The name prefixes of the metrics that clients push."),
)


def describe_group(config: Config, configs: Mapping[str, str]) -> Iterator[ConfigEntry]:
    """Yield a group's config entries, with the broker's configs as their defaults."""
    for option in GROUP_OPTIONS.values():
        default = format_value(option, option.default) or ""
        synonyms = []
        for name, _ in option.synonyms:
            default = format_value(BROKER_OPTIONS[name], BROKER_OPTIONS[name].default) or ""
            synonyms += [Synonym(name, setting.text, setting.source) for setting in config.settings(name)]
        if option.name in INTERNAL_GROUP_CONFIGS and option.name not in configs and not synonyms:
            continue
        synonyms.append(Synonym(option.synonyms[0][0] if option.synonyms else option.name, default, Source.DEFAULT))
        row = _Row(option.name, option.type, default, option.text)
        yield _entry(row, configs.get(option.name), synonyms, Source.GROUP)


def describe_client_metrics(configs: Mapping[str, str]) -> Iterator[ConfigEntry]:
    """Yield the config entries of a client metrics subscription."""
    for row in _CLIENT_METRICS:
        entry = _entry(
            row, configs.get(row.name), [Synonym(row.name, row.default, Source.DEFAULT)], Source.CLIENT_METRICS
        )
        yield entry._replace(synonyms=entry.synonyms[:-1])


def _entry(row: _Row, value: str | None, defaults: list[Synonym], source: Source) -> ConfigEntry:
    synonyms = (*([] if value is None else [Synonym(row.name, value, source)]), *defaults)
    return ConfigEntry(
        name=row.name,
        value=synonyms[0].value,
        source=synonyms[0].source,
        read_only=False,
        sensitive=False,
        type=row.type,
        synonyms=synonyms,
        documentation=row.text,
    )
