"""Parsing and loading of seed files, which define the initial topics, records, users and ACLs of a cluster.

A seed file is YAML, JSON or TOML. Unquoted YAML scalars such as `no`, `1.10` and `12:30` stay strings, and are
converted to numbers only where a number is expected. An error names its line or its key path.

Invariant: existing data is never changed. A topic that already exists receives no seed records.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from difflib import get_close_matches
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from blumfeld.client.producing import Message
from blumfeld.launch.errors import StartError

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.launch.security.cluster_security import Guard

TIMEOUT_S: Final = 30.0
LARGEST_BYTES: Final = 256 << 20
MAX_NAME_PARTS: Final = 8
_TOPIC_KEYS: Final = ("partitions", "replication_factor", "config", "records")
Given: TypeAlias = str | os.PathLike[str] | Mapping[str, Any]
"""The path of a seed file, or a mapping with the same structure."""


class SeedError(StartError):
    """A seed is invalid. The message gives the location and the cause."""


@dataclass(slots=True)
class SeedTopic:
    """A topic to create, with its initial records. A count of -1 selects the cluster's default."""

    name: str
    partitions: int = -1
    replication_factor: int = -1
    config: dict[str, str] = field(default_factory=dict)
    records: list[Message] = field(default_factory=list)


@dataclass(slots=True)
class Seed:
    """The initial content of a cluster. `users` maps names to passwords; `acls` are rules as for `acls add`."""

    topics: list[SeedTopic] = field(default_factory=list)
    users: dict[str, str] = field(default_factory=dict)
    acls: list[str] = field(default_factory=list)

    def users_with(self, guard: Guard, users: dict[str, str], *, is_new: bool) -> dict[str, str]:
        """Return `users` plus the seed's users and, for a new cluster, the superuser that loads the seed."""
        from blumfeld.launch.security.cluster_security import NODES, NODES_SECRET

        return {**users, **self.users, **({NODES: guard.files[NODES_SECRET]} if is_new else {})}


def read_seed(given: Given) -> Seed:
    """Read a seed from a file or a mapping. Raises SeedError and OSError."""
    if isinstance(given, Mapping):
        return _seed(given, "seed")
    path = os.fspath(given)
    if os.path.getsize(path) > LARGEST_BYTES:
        raise SeedError(
            f"{path}: the file is larger than {LARGEST_BYTES >> 20} MB. Use `blumfeld produce --json` to load "
            "more records"
        )
    return _seed(_parsed(path), path)


# File parsing.


def _parsed(path: str) -> Any:
    from blumfeld.config.properties import decode

    text = decode(Path(path).read_bytes()).removeprefix("\ufeff")
    if path.lower().endswith(".toml"):
        import tomllib

        try:
            return tomllib.loads(text.replace("\r\n", "\n"))
        except tomllib.TOMLDecodeError as error:
            raise SeedError(f"{path}: invalid TOML: {error}") from None
        except RecursionError:
            raise SeedError(f"{path}: nested too deeply") from None
    if text.lstrip()[:1] == "{":
        try:
            return json.loads(text, object_pairs_hook=partial(_without_duplicates, where=path))
        except json.JSONDecodeError as error:
            if path.lower().endswith(".json"):
                raise SeedError(f"{path}, line {error.lineno}: invalid JSON: {error.msg}") from None
        except RecursionError:
            raise SeedError(f"{path}: nested too deeply") from None
    from blumfeld.launch.seed.plain_yaml import NotYaml, parse

    try:
        return parse(text)
    except NotYaml as error:
        raise SeedError(f"{path}, {error}") from None


def _without_duplicates(pairs: Iterable[tuple[str, Any]], where: str) -> dict[str, Any]:
    """Return the pairs as a dict. Raises SeedError for a repeated key, whose first value would be lost."""
    found: dict[str, Any] = {}
    for key, value in pairs:
        if key in found:
            raise SeedError(f"{where}: duplicate key {key!r}: remove one of the two")
        found[key] = value
    return found


def _dotted(given: Mapping[str, Any], where: str, prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the values of nested mappings under dotted names: TOML reads `retention.ms = 1` as nested tables."""
    for key, value in given.items():
        if isinstance(value, Mapping) and value and prefix.count(".") < MAX_NAME_PARTS:
            yield from _dotted(_mapping(value, where), where, f"{prefix}{key}.")
        else:
            yield prefix + key, value


def _flattened(given: Any, where: str) -> dict[str, Any]:
    return _without_duplicates(_dotted(_mapping(given, where), where), where)


# Validation of the parsed values.


def _seed(given: Any, where: str) -> Seed:
    found = _mapping(given, where, ("topics", "users", "acls"))
    seed = Seed()
    topics = found.get("topics") or {}
    if isinstance(topics, list):
        named = [each if isinstance(each, Mapping) else {"name": each} for each in topics]
        pairs = [(each.get("name"), {k: v for k, v in each.items() if k != "name"}) for each in named]
    else:
        pairs = list(_mapping(topics, f"{where}: topics").items())
        pairs = list(_dotted_topics(pairs)) if where.lower().endswith(".toml") else pairs
    for name, settings in pairs:
        if not isinstance(name, str) or not name:
            raise SeedError(
                f"{where}: topics: a topic has no name; write `- name: orders`, or `orders: {{partitions: 3}}`"
            )
        if name in (topic.name for topic in seed.topics):
            raise SeedError(f"{where}: topics: duplicate topic {name}: remove one of the two")
        seed.topics.append(_topic(name, settings or {}, f"{where}: topics.{name}"))
    users = found.get("users") or {}
    if isinstance(users, list):
        listed = (_text(user, f"{where}: users").partition(":")[::2] for user in users)
        users = _without_duplicates(listed, f"{where}: users")
    for name, password in _flattened(users, f"{where}: users").items():
        if not password or ":" in name:
            raise SeedError(
                f"{where}: users.{name}: a user needs a password and a name without a colon; write `alice: secret`"
            )
        seed.users[name] = _text(password, f"{where}: users.{name}")
    acls = found.get("acls") or []
    if not isinstance(acls, list):
        raise SeedError(f"{where}: acls: expected a list of rules such as `alice --producer --topic orders`")
    seed.acls = [_text(rule, f"{where}: acls") for rule in acls]
    return seed


def _dotted_topics(pairs: Iterable[tuple[Any, Any]], depth: int = 0) -> Iterator[tuple[Any, Any]]:
    """Yield topics by their dotted names: TOML reads `[topics.orders.eu]` as a table inside the topic `orders`."""
    for name, settings in pairs:
        nested = {}
        if isinstance(settings, Mapping) and depth < MAX_NAME_PARTS:
            nested = {key: value for key, value in settings.items() if key not in _TOPIC_KEYS and _is_topic(value)}
        if not nested:
            yield name, settings
            continue
        if len(nested) < len(settings):
            yield name, {key: value for key, value in settings.items() if key not in nested}
        yield from _dotted_topics(((f"{name}.{key}", value) for key, value in nested.items()), depth + 1)


def _is_topic(table: Any, depth: int = 0) -> bool:
    """Return whether a table describes topics, as opposed to a misspelled `config`."""
    if not isinstance(table, Mapping) or depth > MAX_NAME_PARTS:
        return False
    return all(key in _TOPIC_KEYS or _is_topic(value, depth + 1) for key, value in table.items())


def _topic(name: str, given: Any, where: str) -> SeedTopic:
    found = _mapping(given, where, _TOPIC_KEYS)
    records = found.get("records") or []
    if not isinstance(records, list):
        raise SeedError(
            f"{where}.records: expected a list, with items such as `- two coffees` or `- "
            f"{{key: table 4, value: a tea}}`"
        )
    config = _flattened(found.get("config") or {}, f"{where}.config")
    return SeedTopic(
        name,
        _number(found.get("partitions", -1), f"{where}.partitions"),
        _number(found.get("replication_factor", -1), f"{where}.replication_factor"),
        {key: _config(value, f"{where}.config.{key}") for key, value in config.items()},
        [_record(record, f"{where}.records[{number}]") for number, record in enumerate(records)],
    )


def _record(given: Any, where: str) -> Message:
    from blumfeld.client.record_json import NotARecord, from_fields

    if not isinstance(given, Mapping):
        return Message(None if given is None else _text(given, where).encode("utf-8", "surrogateescape"))
    fields = dict(given)
    if ".toml: " in where.lower() and isinstance(fields.get("headers"), Mapping):
        fields["headers"] = _flattened(fields["headers"], f"{where}.headers")
    for name in ("partition", "timestamp"):
        if fields.get(name) is not None:
            fields[name] = _number(fields[name], f"{where}.{name}")
    try:
        return from_fields(fields)
    except NotARecord as error:
        raise SeedError(f"{where}: {error}") from None


def _mapping(given: Any, where: str, known: tuple[str, ...] | None = None) -> Mapping[str, Any]:
    if not isinstance(given, Mapping):
        names = f" with the keys {', '.join(known)}" if known else ""
        raise SeedError(f"{where}: expected a mapping{names}, not {_shown(given)}")
    for key in given:
        if not isinstance(key, str):
            raise SeedError(f"{where}: the key {key!r} is not a string: put it in quotes")
        if known is not None and key not in known:
            meant = get_close_matches(key, known, n=1)
            raise SeedError(
                f"{where}: unknown key {key!r}: "
                + (f"did you mean {meant[0]}?" if meant else f"expected one of {', '.join(known)}")
            )
    return given


def _text(given: Any, where: str) -> str:
    if isinstance(given, bool):
        return str(given).lower()
    if isinstance(given, str | int | float):
        return str(given)
    raise SeedError(f"{where}: expected a string, not {_shown(given)}")


def _config(given: Any, where: str) -> str:
    return ",".join(_text(each, where) for each in given) if isinstance(given, list) else _text(given, where)


def _number(given: Any, where: str) -> int:
    text = _text(given, where)
    if not text.removeprefix("-").isdecimal() or len(text) > 19:
        raise SeedError(f"{where}: expected an integer, not {_shown(given)}")
    return int(text)


def _shown(given: Any) -> str:
    return "nothing" if given is None else f"{given!r:.60}"


# Loading a seed into a cluster.


def properties_of_planter(guard: Guard | None, lifetime_s: float = 600) -> dict[str, str]:
    """Return client properties with superuser access to a secured cluster. `lifetime_s` applies to an OAuth token."""
    if guard is None:
        return {}
    from blumfeld.config.properties import parse_properties
    from blumfeld.launch.security import users
    from blumfeld.launch.security.cluster_security import NODES, NODES_SECRET

    path = guard.client_files["java"]
    properties = parse_properties(Path(path).read_bytes(), path)
    mechanism = properties.get("sasl.mechanism")
    if mechanism == "OAUTHBEARER":
        from blumfeld.launch.security.token_issuer import KEY_FILE, sign

        properties["blumfeld.oauth.token"] = sign(guard.kept(KEY_FILE) or "", NODES, lifetime_s=lifetime_s)
    elif mechanism is not None and NODES in json.loads(guard.kept(users.FILE) or "{}").get("users", ()):
        properties["sasl.jaas.config"] = users.login_of(mechanism, NODES, guard.files[NODES_SECRET])
    return properties


async def plant_at(bootstrap_servers: str, seed: Seed, properties: dict[str, str]) -> None:
    """Connect to a cluster and load a seed into it. Raises StartError."""
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.errors import ClientError
    from blumfeld.env.environment import Env
    from blumfeld.rpc.node_client import LinkError
    from blumfeld.security.access import OPEN, client_access

    env = Env.real()
    access = client_access(properties, "seed", env) if properties else OPEN
    cluster = ClusterClient(env, bootstrap_servers, client_id="blumfeld-seed", timeout_s=TIMEOUT_S, access=access)
    try:
        await plant(cluster, seed)
    except (ClientError, LinkError, ValueError) as error:
        raise StartError(f"Cannot load the seed: {error}") from error
    finally:
        await cluster.close()


async def plant(cluster: ClusterClient, seed: Seed) -> list[str]:
    """Create the seed's missing topics with their records, and return their names. Raises ClientError and LinkError."""
    from blumfeld.client.producing import IdempotentProducer

    there = {topic.name for topic in (await cluster.metadata()).topics}
    missing = [topic for topic in seed.topics if topic.name not in there]
    producer = IdempotentProducer(cluster)
    try:
        for topic in missing:
            await cluster.create_topic(topic.name, topic.partitions, topic.replication_factor, topic.config)
            fates = [await producer.post(topic.name, record) for record in topic.records]
            await producer.flush()
            for fate in fates:
                (await fate).placed()
    finally:
        await producer.close()
    return [topic.name for topic in missing]
