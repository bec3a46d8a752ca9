"""Describe and update the finalized feature levels of a cluster (KIP-584)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import blumfeld
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import check
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from blumfeld.protocol.messages.update_features import UpdateFeaturesRequest, UpdateFeaturesResponse

RAISE, LOWER = 1, 2


class Feature(NamedTuple):
    """A feature with its finalized level and the range of levels that the responding broker supports."""

    name: str
    level: int
    lowest: int
    highest: int


async def features_of(cluster: ClusterClient) -> list[Feature]:
    """Return all features, sorted by name. Level 0 means that the feature is disabled."""
    asked = ApiVersionsRequest(client_software_name="blumfeld", client_software_version=blumfeld.__version__)
    answer: ApiVersionsResponse = await cluster.any_broker(asked)
    check(answer.error_code, "features")
    levels = {feature.name: feature.max_version_level for feature in answer.finalized_features}
    return sorted(
        Feature(known.name, levels.get(known.name, 0), known.min_version, known.max_version)
        for known in answer.supported_features
    )


async def move_features(cluster: ClusterClient, levels: Mapping[str, int], *, validate_only: bool) -> None:
    """Update the given feature levels atomically. Raise RequestFailed if the controller rejects the update."""
    present = {feature.name: feature.level for feature in await features_of(cluster)}
    update = UpdateFeaturesRequest.FeatureUpdate
    response: UpdateFeaturesResponse = await cluster.any_broker(
        UpdateFeaturesRequest(
            feature_updates=[
                update(
                    feature=name, max_version_level=level, upgrade_type=LOWER if level < present.get(name, 0) else RAISE
                )
                for name, level in levels.items()
            ],
            validate_only=validate_only,
        )
    )
    check(response.error_code, "features", response.error_message)
