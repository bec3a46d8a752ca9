"""Generates the configuration reference page from the options table.

`python -m blumfeld.config.document` prints the page, and a test fails if the checked-in page differs from it.
"""

from __future__ import annotations

import sys

from blumfeld.config.options import SECTIONS, TOPIC_OPTIONS
from blumfeld.config.profiles import PROFILES, profile_properties
from blumfeld.config.values import Dynamic, Option, format_value
from blumfeld.config.variables import variable_of

_HEAD = """# Configuration

This page is generated from the options table (`blumfeld/config/tables/`) by `python -m blumfeld.config.document`.

Names, types, defaults and ranges match Apache Kafka 4, except for the `blumfeld.` properties. Values come from
these sources, and a later source overrides an earlier one:

1. the defaults below,
2. the profile (`--profile`),
3. the defaults of a container image (`BLUMFELD_DEFAULT_LISTENERS` and similar variables),
4. a properties file (`--config server.properties`; in the image also a
   [mounted one](../guides/containers.md#configuration)),
5. the environment: `KAFKA_` and the name in capitals, with `.` written `_`, `_` written `__` and `-` written `___`
   (`KAFKA_LOG_SEGMENT_BYTES`); `KAFKA_CFG_…` is equivalent; `KAFKA_CREATE_TOPICS` creates topics at startup,
6. the `--set` settings that the data directory [keeps](../guides/command-line.md#what-a-data-directory-keeps)
   from earlier starts,
7. the command line (`--port`, `--data`, `--brokers`, and `--set log.segment.bytes=1048576`, which overrides them),
8. dynamic configs of the cluster, then of the broker, set by AlterConfigs.

`blumfeld config` takes the options of `blumfeld up` and shows each effective value and its source. If only
`advertised.listeners` is set, the broker listens on those ports on all interfaces. Outside a container image, it
binds only loopback if all advertised hosts are loopback. With `--brokers N`, the addresses apply to the first broker,
each further broker uses the next higher ports, and `log.dirs` contains one directory per broker.

An unknown property is accepted with a warning. A value that is invalid, or that conflicts with another property,
fails startup, as it does in Apache Kafka. The error names the property, the value, its source and the allowed
values. A properties file uses the syntax of `java.util.Properties` and may be in UTF-8, UTF-16 or Latin-1. Values
may come from [config providers](../guides/security.md#secrets-from-variables-and-files), such as `${env:PASSWORD}`.

A property marked † is validated, so that an existing file works, but it has no effect. The log has a warning for each
missing feature that you configured, and one line for all tuning settings. A setting that would restrict access and
cannot be enforced [stops the start](../guides/security.md#settings-that-stop-the-start).

`KAFKA_*` values may use the continued lines and escapes of a properties file, as in Apache Kafka's image: a trailing
backslash, `\\n` in PEM, `\\\\w` for `\\w` in a mapping rule. Backslashes stay as they are in passwords, in paths, in a
JAAS configuration that is already valid, and in a value that has `\\w` or `\\,` and no doubled backslash. A listener
name from `KAFKA_LISTENER_SECURITY_PROTOCOL_MAP` keeps its underscores, and so do `SASL_SSL` and `SASL_PLAINTEXT`.

The *change* column shows whether a property can be changed at runtime: per broker, cluster-wide, or not at all (–).
"""

_PROFILES = """## Profiles

`blumfeld up` uses `dev`, the test fixture uses `test`, and the container image uses `durable`. `none` keeps Kafka's
defaults. The replication factors below apply to three or more brokers. With fewer, they
[follow the number of brokers](../internals/coordinator.md#replication-of-internal-topics).
`blumfeld config` shows the minimum.

"""
_CHANGE = {Dynamic.READ_ONLY: "–", Dynamic.PER_BROKER: "broker", Dynamic.CLUSTER_WIDE: "cluster"}
_DASH = "–"


def markdown() -> str:
    """Return the configuration reference page as Markdown."""
    parts = [_HEAD, _PROFILES + _profile_table()]
    parts += [f"## {title}\n\n" + _broker_table(options) for title, options in SECTIONS.items()]
    parts.append(
        "## Topics\n\nA topic uses the value of the broker property unless it overrides it.\n\n" + _topic_table()
    )
    return "\n".join(parts)


def _profile_table() -> str:
    columns = {name: profile_properties(name, 3) for name in PROFILES if name != "none"}
    names = sorted({name for properties in columns.values() for name in properties})
    lines = ["| property | " + " | ".join(columns) + " |", "|---|" + "---|" * len(columns)]
    for name in names:
        cells = [properties.get(name, _DASH) for properties in columns.values()]
        lines.append(f"| `{name}` | " + " | ".join(cells) + " |")
    return "\n".join(lines) + "\n"


def _broker_table(options: tuple[Option, ...]) -> str:
    lines = ["| property | type | default | allowed | change | description |", "|---|---|---|---|---|---|"]
    lines += [
        f"| `{option.name}`{_mark(option)} | {option.type.name.lower()} | {_default(option)} | {_allowed(option)} "
        f"| {_CHANGE[option.dynamic]} | {option.text} |"
        for option in sorted(options, key=lambda option: option.name)
    ]
    return "\n".join(lines) + "\n"


def _topic_table() -> str:
    lines = ["| property | type | default | allowed | broker property | description |", "|---|---|---|---|---|---|"]
    for name in sorted(TOPIC_OPTIONS):
        option = TOPIC_OPTIONS[name]
        synonyms = ", ".join(f"`{synonym}`" for synonym, _ in option.synonyms) or _DASH
        lines.append(
            f"| `{name}`{_mark(option)} | {option.type.name.lower()} | {_default(option)} | {_allowed(option)} "
            f"| {synonyms} | {option.text} |"
        )
    return "\n".join(lines) + "\n"


def _mark(option: Option) -> str:
    return "" if option.effect else " †"


def _default(option: Option) -> str:
    text = format_value(option, option.default)
    return f"`{text}`" if text else _DASH


def _allowed(option: Option) -> str:
    return str(option.valid or "") or _DASH


def describe_option(option: Option) -> str:
    """Return the plain-text description of an option that `blumfeld config NAME` prints."""
    lines = [
        f"{option.name} ({option.type.name.lower()})",
        f"  {option.text}",
        f"  default: {format_value(option, option.default) or 'none'}",
        f"  allowed: {option.allowed}",
        f"  environment: {variable_of(option.name)}",
    ]
    if not option.effect:
        lines.append("  This property is accepted but has no effect.")
    return "\n".join(lines)


if __name__ == "__main__":
    sys.stdout.write(markdown())
