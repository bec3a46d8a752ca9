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
   [mounted one](containers.md#configuration)),
5. environment variables, such as `KAFKA_LOG_SEGMENT_BYTES`,
6. the `--set` settings that the data directory [keeps](../guides/command-line.md#what-a-data-directory-keeps)
   from earlier starts,
7. the command line, where `--set log.segment.bytes=1048576` and other `--set` options override `--port`, `--data`
   and `--brokers`,
8. dynamic configs set by AlterConfigs, where a per-broker value overrides a cluster-wide value.

The environment variable for a property is `KAFKA_` followed by the property name in capitals. In the name, write `.` as
`_`, `_` as `__`, and `-` as `___`. The prefix `KAFKA_CFG_` is equivalent to `KAFKA_`. The variable
`KAFKA_CREATE_TOPICS` creates topics at startup.

`blumfeld config` takes the options of `blumfeld up` and shows each effective value and its source.

If `advertised.listeners` is set and `listeners` is not, the broker listens on the advertised ports on all interfaces.
The exception is a broker outside a container image whose advertised hosts are all loopback addresses: that broker
listens only on loopback.

With `--brokers N`, the configured addresses apply to the first broker, and each further broker uses the next higher
ports. In such a cluster, `log.dirs` contains one directory per broker.

An unknown property is accepted with a warning. A value that is invalid, or that conflicts with another property,
fails startup, as it does in Apache Kafka. The error names the property, the value, its source and the allowed
values. A properties file uses the syntax of `java.util.Properties` and may be in UTF-8, UTF-16 or Latin-1. Values
may come from [config providers](../guides/security.md#secrets-from-variables-and-files), such as `${env:PASSWORD}`.

A property marked † has no effect. The broker still accepts and validates it, so that an existing properties file works.
The broker logs a warning for each unsupported feature that you configured, and lists all ignored tuning settings in one
log line. If a setting would restrict access but cannot be enforced, the broker
[refuses to start](../guides/security.md#settings-that-stop-the-start).

As in Apache Kafka's image, the value of a `KAFKA_*` variable may use the backslash syntax of a properties file. A
trailing backslash continues the line, `\\n` is a line break in PEM text, and `\\\\w` stands for `\\w` in a principal
mapping rule. Backslashes are left unchanged in passwords, in paths, and in a JAAS configuration that is already valid.
They are also left unchanged in a value that has no doubled backslash and contains a sequence that is not an escape,
such as `\\w` or `\\,`.

In the name of a `KAFKA_*` variable, an underscore normally stands for a dot. Underscores inside a listener name are
kept if the listener is `SASL_SSL`, `SASL_PLAINTEXT` or one that `KAFKA_LISTENER_SECURITY_PROTOCOL_MAP` defines.

The *change* column shows whether a property can be changed at runtime: per broker, cluster-wide, or not at all (–).
"""

_PROFILES = """## Profiles

A profile is a named set of defaults. Choose one with `--profile` or `Cluster(profile=...)`; a data directory saves it.

| Profile | Purpose | The default for |
|---|---|---|
| `dev` | Groups rebalance quickly | `blumfeld up` and `format`; `blumfeld run` with `--data` or `--config` |
| `test` | As `dev`, with shorter timeouts and an open control port | The fixtures, `Cluster` and `blumfeld run` |
| `durable` | `min.insync.replicas=2`, and Kafka's timeouts | The image, and a node that its properties define |
| `none` | Kafka's defaults, except that `up` fits replication factors to the brokers that it starts | |

Properties define a node if they set `node.id`, `process.roles`, `listeners` or `controller.quorum.voters`, and you pass
none of `--brokers`, `--port` and `--data`.

**`blumfeld up --brokers 3` uses `dev`, and so `min.insync.replicas=1`.** Topics have three replicas, but while two are
out of sync, a write with `acks=all` is acknowledged with a single copy. For a cluster with the
[failover guarantees](failover.md#guarantees), run `blumfeld up --brokers 3 --data ./data --profile durable`.

A cluster stores `min.insync.replicas` at its first start, so a later `--profile durable` does not change it. On an
existing cluster, also run `blumfeld brokers alter --all --config min.insync.replicas=2`. A single `durable` broker
uses 1 [until a second broker joins](compatibility.md#when-mininsyncreplicas-changes).

The replication factors below apply to three or more brokers. In a smaller cluster, they
[follow the number of brokers](../internals/coordinator.md#replication-of-internal-topics).

"""
_CHANGE = {Dynamic.READ_ONLY: "–", Dynamic.PER_BROKER: "broker", Dynamic.CLUSTER_WIDE: "cluster"}
_DASH = "–"


def markdown() -> str:
    """Return the configuration reference page as Markdown."""
    parts = [_HEAD, _PROFILES + _profile_table()]
    parts += [f"## {title}\n\n" + _broker_table(options) for title, options in SECTIONS.items()]
    parts.append(
        "## Topics\n\nA topic uses the value of the broker property unless the topic sets its own value.\n\n"
        + _topic_table()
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
