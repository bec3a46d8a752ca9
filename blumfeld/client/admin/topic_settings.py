"""Compare an existing topic with the settings that a caller has asked for."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.client.admin.configs import ConfigResourceType, Configs

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.messages.metadata import MetadataResponse


def layout_differences(topic: MetadataResponse.Topic, partitions: int | None, replicas: int) -> list[str]:
    """Describe how a topic's partition count and replication factor differ. None and -1 match any number."""
    found = topic.partitions
    differences = []
    if partitions not in (None, -1, len(found)):
        differences.append(f"{len(found)} partition(s) instead of {partitions}")
    if replicas not in (-1, len(found[0].replica_nodes)):
        differences.append(f"the replication factor {len(found[0].replica_nodes)} instead of {replicas}")
    return differences


async def config_differences(client: ClusterClient, name: str, configs: Mapping[str, str]) -> list[str]:
    """Describe each of the given configs that has another value in a topic."""
    if not configs:
        return []
    current = {each.name: each.value for each in await Configs(client).describe(ConfigResourceType.TOPIC, name)}
    return [
        f"{key}={current[key]} instead of {value}" if key in current else f"no config {key}"
        for key, value in configs.items()
        if key not in current or _meaning(current[key] or "") != _meaning(value)
    ]


def _meaning(value: str) -> object:
    """Return a config value in a form that ignores how numbers, booleans and lists are written."""
    for number in (int, float):
        with suppress(ValueError):
            return number(value)
    return {item.strip().lower() for item in value.split(",")}
