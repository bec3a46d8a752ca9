"""`kafka-configs`: `--describe` and `--alter` for topics, brokers, groups, quotas and SCRAM credentials."""

from __future__ import annotations

import re
from argparse import ArgumentTypeError, Namespace
from collections.abc import Mapping, Sequence
from functools import partial

from blumfeld.cli.admin.hidden_topics import warn_if_denied
from blumfeld.cli.common.gap_output import print_gaps
from blumfeld.cli.kafka_tools.common import SingleValue, ToolParser, run_with_client
from blumfeld.client.admin import quotas, users
from blumfeld.client.admin.configs import EVERY_BROKER, ConfigResourceType, Configs, ConfigSource
from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.group_report import GroupReport
from blumfeld.client.cluster import ClusterClient
from blumfeld.config.properties import parse_properties
from blumfeld.launch.text_files import read_text_file
from blumfeld.security.sasl.scram import MAX_ITERATIONS, MIN_ITERATIONS

DEFAULT_ENTITY = ""
_RESOURCES = {
    "topics": ConfigResourceType.TOPIC,
    "brokers": ConfigResourceType.BROKER,
    "groups": ConfigResourceType.GROUP,
    "broker-loggers": ConfigResourceType.BROKER_LOGGER,
}
_QUOTA_TYPES = {"users": quotas.USER, "clients": quotas.CLIENT_ID, "ips": quotas.IP}
_QUOTA_LABELS = {quotas.USER: "user-principal", quotas.CLIENT_ID: "client-id", quotas.IP: "ip"}
_HAVE_DEFAULTS = ("brokers", *_QUOTA_TYPES)
_SOURCES = {
    ConfigSource.TOPIC: "DYNAMIC_TOPIC_CONFIG",
    ConfigSource.BROKER: "DYNAMIC_BROKER_CONFIG",
    ConfigSource.ALL_BROKERS: "DYNAMIC_DEFAULT_BROKER_CONFIG",
    ConfigSource.FILE: "STATIC_BROKER_CONFIG",
    ConfigSource.DEFAULT: "DEFAULT_CONFIG",
    ConfigSource.LOGGER: "DYNAMIC_BROKER_LOGGER_CONFIG",
    ConfigSource.CLIENT_METRICS: "DYNAMIC_CLIENT_METRICS_CONFIG",
    ConfigSource.GROUP: "DYNAMIC_GROUP_CONFIG",
}
_ASSIGNMENT = re.compile(r"\s*([\w.$-]+)\s*=\s*(?:\[(.*?)\]\s*|([^,\[\]]*))(?:,|\Z)", re.DOTALL)
_CREDENTIAL = re.compile(r"(?:iterations=(-1|\d{1,9}),)?password=(.*)", re.DOTALL)

Entities = Mapping[str, str | None]
"""The entity name by entity type. None selects all entities of the type."""


def main(arguments: Sequence[str]) -> int:
    """Run the emulated `kafka-configs` tool and return its exit code."""
    parser = ToolParser("kafka-configs")
    parser.add_bootstrap()
    parser.add_actions("describe", "alter")
    parser.add_argument("--entity-type", action="append", default=[], choices=[*_RESOURCES, *_QUOTA_TYPES])
    parser.add_argument("--entity-name", dest="names", action="append", default=[], type=_entity_name)
    parser.add_argument("--entity-default", dest="names", action="append_const", const=DEFAULT_ENTITY)
    for kind in (*_RESOURCES, *_QUOTA_TYPES):
        parser.add_argument(f"--{kind[:-1]}", dest=kind, action=SingleValue, type=_entity_name, metavar="NAME")
        if kind in _HAVE_DEFAULTS:
            parser.add_argument(f"--{kind[:-1]}-defaults", dest=kind, action=SingleValue, nargs=0, const=DEFAULT_ENTITY)
    parser.add_argument("--all", action="store_true", help="Include static and default configs.")
    parser.add_argument("--add-config", action="append", default=[], metavar="NAME=VALUE,NAME=[A,B]")
    parser.add_argument("--add-config-file", action=SingleValue, metavar="FILE")
    parser.add_argument("--delete-config", action="append", default=[], metavar="NAME,NAME")
    options = parser.parse(arguments)
    parser.allow_only_with(options, ["alter"], "add-config", "add-config-file", "delete-config")
    parser.allow_only_with(options, ["describe"], "all")
    try:
        entities = _entities(options)
        changes = _changes(options) if options.action == "alter" else {}
    except ValueError as error:
        parser.error(str(error))

    async def work(cluster: ClusterClient) -> int:
        kind, name = next(iter(entities.items()))
        if options.action == "alter":
            await _alter(cluster, entities, changes)
        elif kind in _RESOURCES:
            return await _describe_resources(cluster, kind, name, show_all=options.all)
        else:
            await _describe_clients(cluster, entities)
        return 0

    return run_with_client(options, work)


def _entity_name(text: str) -> str:
    """Return the entity name, or raise ArgumentTypeError if it is empty.

    An empty name, for example from an unset shell variable, would select the cluster-wide default.
    """
    if not text:
        raise ArgumentTypeError("the name is empty; check for an unset shell variable")
    return text


def _entities(options: Namespace) -> Entities:
    kinds, names = options.entity_type, options.names
    short = {kind: getattr(options, kind) for kind in (*_RESOURCES, *_QUOTA_TYPES)}
    entities = {kind: name for kind, name in short.items() if name is not None}
    if entities and (kinds or names):
        raise ValueError("--entity-type and --entity-name cannot be combined with options such as --topic")
    if len(names) > len(kinds) or len(set(kinds)) < len(kinds):
        raise ValueError("each --entity-name requires its own --entity-type, and a type cannot be repeated")
    entities = entities or dict.fromkeys(kinds) | dict(zip(kinds, names, strict=False))
    if not entities:
        raise ValueError("--entity-type is required")
    if len(entities) > 1 and entities.keys() != {"users", "clients"}:
        raise ValueError(
            "these entity types cannot be combined; the only supported combination is `users` with `clients`"
        )
    for kind, name in entities.items():
        if name is None and (options.action == "alter" or kind == "broker-loggers"):
            raise ValueError(f"--entity-type {kind} requires --entity-name")
        if name == DEFAULT_ENTITY and kind not in _HAVE_DEFAULTS:
            raise ValueError(f"--entity-default cannot be used with {kind}")
        if name and kind.startswith("broker") and not name.isdecimal():
            raise ValueError(f"the entity name for {kind} must be a broker ID, not {name}")
    return entities


def _changes(options: Namespace) -> dict[str, str | None]:
    """Return a mapping from each config name to its new value. A config to delete maps to None."""
    added: dict[str, str] = {}
    if (path := options.add_config_file) is not None:
        try:
            added |= parse_properties(read_text_file(path).encode(), path)
        except OSError as error:
            raise ValueError(f"cannot read {path}: {error.strerror}") from error
    for text in options.add_config:
        position = 0
        while position < len(text):
            match = _ASSIGNMENT.match(text, position)
            if match is None:  # the text may hold a password, so the message does not repeat it
                raise ValueError(
                    "--add-config must be a comma-separated list of NAME=VALUE pairs; put square brackets around "
                    "a value that contains commas"
                )
            added[match[1]] = (match[2] or match[3] or "").strip()
            position = match.end()
    deleted = [name.strip() for text in options.delete_config for name in text.split(",") if name.strip()]
    if both := sorted(added.keys() & set(deleted)):
        raise ValueError(f"{', '.join(both)} cannot be both added and deleted")
    if not added and not deleted:
        raise ValueError("--alter requires --add-config, --add-config-file or --delete-config")
    return {**dict.fromkeys(deleted), **added}


async def _alter(cluster: ClusterClient, entities: Entities, changes: Mapping[str, str | None]) -> None:
    kind, name = next(iter(entities.items()))
    if kind in _RESOURCES:
        await Configs(cluster).change(_RESOURCES[kind], name or EVERY_BROKER, changes)
    elif changes.keys() & set(users.MECHANISMS):
        if list(entities) != ["users"] or not name or changes.keys() - set(users.MECHANISMS):
            raise ValueError(
                "SCRAM credentials can be changed only for one named user at a time, and not in the same command "
                "as quotas"
            )
        await _alter_credentials(cluster, name, changes)
    else:
        entity = {_QUOTA_TYPES[entity_type]: entity_name or None for entity_type, entity_name in entities.items()}
        rates = {key: None if value is None else _rate(key, value) for key, value in changes.items()}
        await quotas.change_quotas(cluster, entity, rates)
    if name:
        print(f"Completed updating config for {kind[:-1]} {name}.")
    else:
        print(f"Completed updating default config for {kind} in the cluster.")


def _rate(key: str, value: str) -> float:
    try:
        return float(value)
    except ValueError:
        raise ValueError(
            f"cannot set {key}: a quota value must be a number, such as producer_byte_rate=1048576. To set a user's "
            f"password instead, use the config name {' or '.join(users.MECHANISMS)}"
        ) from None


async def _alter_credentials(cluster: ClusterClient, user: str, changes: Mapping[str, str | None]) -> None:
    passwords = {}
    for mechanism, text in changes.items():
        if text is not None:
            match = _CREDENTIAL.fullmatch(text)
            if match is None:
                raise ValueError(f"expected {mechanism}=[password=...] or {mechanism}=[iterations=N,password=...]")
            iterations = MIN_ITERATIONS if match[1] in (None, "-1") else int(match[1])
            if not MIN_ITERATIONS <= iterations <= MAX_ITERATIONS:
                raise ValueError(f"iterations must be between {MIN_ITERATIONS} and {MAX_ITERATIONS}")
            passwords[mechanism] = match[2], iterations
    await users.remove_user(cluster, user, [mechanism for mechanism in changes if mechanism not in passwords])
    for mechanism, (password, iterations) in passwords.items():
        await users.set_password(cluster, user, password, mechanism, iterations=iterations)


async def _existing(cluster: ClusterClient, gaps: Gaps, kind: str, wanted: str | None) -> list[str]:
    if kind == "groups":
        if wanted is not None:  # a group that is found at once need not wait for the other coordinators
            listed = await GroupReport(Gaps(cluster, retry_s=0)).listed()
            if any(group.group_id == wanted for group in listed):
                return [wanted]
        return sorted(group.group_id for group in await GroupReport(gaps).listed())
    metadata = await gaps.retry(gaps.cluster.metadata)
    if kind == "topics":
        return sorted(topic.name or "" for topic in metadata.topics)
    return [*map(str, sorted(broker.node_id for broker in metadata.brokers)), DEFAULT_ENTITY]


async def _describe_resources(cluster: ClusterClient, kind: str, wanted: str | None, *, show_all: bool) -> int:
    gaps = Gaps(cluster)
    existing = await _existing(cluster, gaps, kind, wanted)
    for name in existing if wanted is None else [wanted]:
        if name in existing:
            describe = partial(Configs(gaps.cluster).describe, _RESOURCES[kind], name)
            if (found := await gaps.attempt(f"the configs of {kind[:-1]} {name}", describe)) is None:
                continue
        elif show_all or kind == "groups":  # a group can have configs before it exists
            found = await Configs(cluster).describe(_RESOURCES[kind], name)
        else:
            found = []
            if kind == "topics":
                await warn_if_denied(cluster, name)
        settings = [setting for setting in found if setting.is_own or show_all]
        may_be_unlisted = kind == "groups" and gaps.lines()
        if name not in existing and not settings and not may_be_unlisted:
            print(f"The {kind[:-1]} '{name}' doesn't exist and doesn't have dynamic config.")
        elif name == DEFAULT_ENTITY:
            print(f"Default configs for {kind} in the cluster are:")
        else:
            print(f"{'All' if show_all else 'Dynamic'} configs for {kind[:-1]} {name} are:")
        for setting in settings:
            synonyms = ", ".join(
                f"{_SOURCES[ConfigSource(source)]}:{synonym}={_text(value)}"
                for source, synonym, value in setting.synonyms
            )
            sensitive = str(setting.is_secret).lower()
            print(f"  {setting.name}={_text(setting.value)} sensitive={sensitive} synonyms={{{synonyms}}}")
    return await print_gaps(gaps)


def _text(value: str | None) -> str:
    return "null" if value is None else value


def _java_double(number: float) -> str:
    """Format a number like Java's `Double.toString`, for example `1.0E7` for ten million."""
    if not number or 1e-3 <= abs(number) < 1e7:
        return repr(number)
    mantissa, exponent = f"{number:.14e}".split("e")
    return f"{float(mantissa)!r}E{int(exponent)}"


async def _describe_clients(cluster: ClusterClient, entities: Entities) -> None:
    wanted = {_QUOTA_TYPES[kind]: name for kind, name in entities.items()}
    for entity, rates in await quotas.list_quotas(cluster):
        if entity.keys() == wanted.keys() and all(wanted[kind] in (None, name or "") for kind, name in entity.items()):
            subject = ", ".join(
                f"the default {_QUOTA_LABELS[kind]}" if name is None else f"{_QUOTA_LABELS[kind]} '{name}'"
                for kind, name in entity.items()
            )
            values = ", ".join(f"{key}={_java_double(rate)}" for key, rate in sorted(rates.items()))
            print(f"Quota configs for {subject} are {values}")
    if list(entities) == ["users"]:
        for user in await users.list_users(cluster):
            if entities["users"] in (None, user.name):
                values = ", ".join(f"{name}=iterations={count}" for name, count in sorted(user.mechanisms.items()))
                print(f"SCRAM credential configs for user-principal '{user.name}' are {values}")
