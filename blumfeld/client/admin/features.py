"""Describe and update the finalized feature levels of a cluster (KIP-584)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import blumfeld
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import check
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest
from blumfeld.protocol.messages.update_features import UpdateFeaturesRequest

UPGRADE, SAFE_DOWNGRADE = 1, 2


class Feature(NamedTuple):
    """A feature with its finalized level and the range of levels that the responding broker supports."""

    name: str
    level: int
    lowest: int
    highest: int


async def describe_features(cluster: ClusterClient) -> list[Feature]:
    """Return all features, sorted by name. Level 0 means that the feature is disabled."""
    request = ApiVersionsRequest(client_software_name="blumfeld", client_software_version=blumfeld.__version__)
    response = await cluster.retry(lambda: cluster.any_broker(request), only_timeouts=True)
    check(response.error_code, "features")
    levels = {feature.name: feature.max_version_level for feature in response.finalized_features}
    return sorted(
        Feature(supported.name, levels.get(supported.name, 0), supported.min_version, supported.max_version)
        for supported in response.supported_features
    )


async def update_features(cluster: ClusterClient, levels: Mapping[str, int], *, validate_only: bool) -> None:
    """Update the given feature levels atomically. Raise RequestFailed if the controller rejects the update."""
    current = {feature.name: feature.level for feature in await describe_features(cluster)}
    update = UpdateFeaturesRequest.FeatureUpdate
    response = await cluster.any_broker(
        UpdateFeaturesRequest(
            feature_updates=[
                update(
                    feature=name,
                    max_version_level=level,
                    upgrade_type=SAFE_DOWNGRADE if level < current.get(name, 0) else UPGRADE,
                )
                for name, level in levels.items()
            ],
            validate_only=validate_only,
        )
    )
    check(response.error_code, "features", response.error_message)
