"""Create a topic, or accept one that has outlived an earlier test."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


async def require_settings(
    client: ClusterClient, name: str, partitions: int | None, replicas: int, configs: Mapping[str, str]
) -> None:
    """Raise RequestFailed if an existing topic differs from the given settings. None and -1 match any number."""
    found = (await client.topic(name)).partitions
    differences = []
    if partitions not in (None, -1, len(found)):
        differences.append(f"{len(found)} partition(s) instead of {partitions}")
    if replicas not in (-1, len(found[0].replica_nodes)):
        differences.append(f"the replication factor {len(found[0].replica_nodes)} instead of {replicas}")
    if configs:
        current = {each.name: each.value for each in await Configs(client).describe(ConfigResourceType.TOPIC, name)}
        differences += [
            f"{key}={current[key]} instead of {value}" if key in current else f"no config {key}"
            for key, value in configs.items()
            if key not in current or _meaning(current[key] or "") != _meaning(value)
        ]
    if differences:
        raise RequestFailed(
            ErrorCode.TOPIC_ALREADY_EXISTS,
            f"creating topic {name}",
            f"the topic has {', and '.join(differences)}. Topics stay between tests in the isolation mode records, and "
            "between runs on an external cluster, so create it before any client uses it, as in a seed file, or "
            "use another name",
        )


def _meaning(value: str) -> object:
    """Return a config value in a form that ignores how numbers, booleans and lists are written."""
    for number in (int, float):
        with suppress(ValueError):
            return number(value)
    return {item.strip().lower() for item in value.split(",")}
