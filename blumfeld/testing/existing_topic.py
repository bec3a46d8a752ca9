"""Create a topic, or accept one that has outlived an earlier test."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from blumfeld.client.admin.topic_settings import config_differences, layout_differences
from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


async def require_settings(
    client: ClusterClient, name: str, partitions: int | None, replicas: int, configs: Mapping[str, str]
) -> None:
    """Raise RequestFailed if an existing topic differs from the given settings. None and -1 match any number."""
    differences = layout_differences(await client.topic(name), partitions, replicas)
    differences += await config_differences(client, name, configs)
    if differences:
        raise RequestFailed(
            ErrorCode.TOPIC_ALREADY_EXISTS,
            f"creating topic {name}",
            f"the topic has {', and '.join(differences)}. Topics stay between tests in the isolation mode records, and "
            "between runs on an external cluster, so create it before any client uses it, as in a seed file, or "
            "use another name",
        )
