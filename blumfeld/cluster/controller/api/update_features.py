"""Handles UpdateFeatures (57), which changes finalized feature levels (KIP-584, KIP-778, KIP-1022).

Invariants:
- A level is finalized only if this controller and all registered brokers and controllers support it, every voter is
  registered, and metadata.version is high enough.
- metadata.version can be downgraded only to a level with the same record formats.
- If one update is invalid, the whole request is rejected.
"""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.decision import NO_ERROR, ApiError, Decision, Turn
from blumfeld.cluster.metadata.cluster import VersionRange
from blumfeld.cluster.metadata.features import (
    CHANGED_RECORDS,
    ELIGIBLE_LEADER_REPLICAS_VERSION,
    KRAFT_VERSION,
    METADATA_VERSION,
    NEEDS,
)
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.metadata_log import FeatureLevelRecord, NoOpRecord
from blumfeld.protocol.messages.update_features import UpdateFeaturesRequest, UpdateFeaturesResponse

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from blumfeld.protocol.schema import Record

_OFF: Final = VersionRange(0, 0)


class UpgradeType(IntEnum):
    """The kind of feature level change that the client requests."""

    UPGRADE = 1
    SAFE_DOWNGRADE = 2
    UNSAFE_DOWNGRADE = 3


def update_features(turn: Turn, request: UpdateFeaturesRequest) -> Decision[UpdateFeaturesResponse]:
    """Apply all requested feature updates, or none. If a feature is listed twice, the last entry is used."""
    records: list[Record] = []
    updates = {update.feature: update for update in request.feature_updates}
    metadata_version = turn.image.features.metadata_version
    if METADATA_VERSION in updates:
        metadata_version = updates[METADATA_VERSION].max_version_level
    for name, update in updates.items():
        upgrade_type = update.upgrade_type
        if turn.context.api_version == 0 and update.allow_downgrade:
            upgrade_type = UpgradeType.SAFE_DOWNGRADE
        error = _update(turn, name, update.max_version_level, upgrade_type, metadata_version, records)
        if error.is_failure:
            message = f"The update failed for all features since the following feature had an error: {error.message}"
            return Decision([], UpdateFeaturesResponse(error_code=error.code, error_message=message))
    if ELIGIBLE_LEADER_REPLICAS_VERSION in updates and updates[ELIGIBLE_LEADER_REPLICAS_VERSION].max_version_level:
        from blumfeld.cluster.controller.min_isr import before_eligible_replicas

        records = [*before_eligible_replicas(turn), *records]
    results = [
        UpdateFeaturesResponse.Result(feature=name, error_code=ErrorCode.NONE, error_message=None)
        for name in updates
        if turn.context.api_version <= 1
    ]
    response = UpdateFeaturesResponse(error_code=ErrorCode.NONE, error_message=None, results=results)
    upgrades_quorum = any(isinstance(record, NoOpRecord) for record in records)
    return Decision([] if request.validate_only else records, response, upgrades_quorum=upgrades_quorum)


def _update(
    turn: Turn, feature: str, level: int, upgrade_type: int, metadata_version: int, records: list[Record]
) -> ApiError:
    """Validate one feature update and add its record. `metadata_version` is the level after the whole request."""

    def refused(reason: str) -> ApiError:
        message = f"Invalid update version {level} for feature {feature}. {reason}"
        return ApiError(ErrorCode.INVALID_UPDATE_VERSION, message)

    if upgrade_type not in UpgradeType.__members__.values():
        return refused("The controller does not support the given upgrade type.")
    present = _present_level(turn, feature)
    if level < 0:
        return refused("A feature version cannot be less than 0.")
    reason = _why_not_supported(turn, feature, level)
    if reason is not None:
        return refused(reason)
    if level < present and upgrade_type == UpgradeType.UPGRADE:
        return refused(
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or"
            " unsafe downgrade."
        )
    if level > present and upgrade_type != UpgradeType.UPGRADE:
        return refused("Can't downgrade to a newer version.")
    if feature == KRAFT_VERSION:
        if level < present:
            return refused("Can't downgrade the version of this feature.")
        if level > present:
            records.append(NoOpRecord())  # Follows the control record that `upgrades_quorum` causes.
        return NO_ERROR
    if feature == METADATA_VERSION and level < present:
        error = _why_not_downgrade(present, level, upgrade_type)
        if error is not None:
            return error
    needed = NEEDS.get((feature, level), 0)
    if metadata_version < needed:
        return refused(f"{feature} could not be set to {level} because it depends on {METADATA_VERSION} level {needed}")
    records.append(FeatureLevelRecord(name=feature, feature_level=level))
    return NO_ERROR


def _present_level(turn: Turn, feature: str) -> int:
    if feature == METADATA_VERSION:
        return turn.image.features.metadata_version
    return turn.settings.kraft_version if feature == KRAFT_VERSION else turn.image.features.level(feature)


def _why_not_supported(turn: Turn, feature: str, level: int) -> str | None:
    for who, supported in _everybody(turn):
        levels = supported.get(feature, _OFF)
        if level not in levels:
            if levels.high == 0:
                return f"{who} does not support this feature."
            shown = str(levels.low) if levels.low == levels.high else f"{levels.low}-{levels.high}"
            return f"{who} only supports versions {shown}"
    missing = sorted(turn.settings.voter_ids - set(turn.image.cluster.controllers) - {turn.settings.node_id})
    if missing:
        return f"controller {missing[0]} has not registered, and may not support this feature"
    return None


def _everybody(turn: Turn) -> Iterator[tuple[str, Mapping[str, VersionRange]]]:
    own_id = turn.settings.node_id
    yield f"Local controller {own_id}", turn.settings.features
    for broker in turn.image.cluster.brokers.values():
        yield f"Broker {broker.id}", broker.features
    for controller in turn.image.cluster.controllers.values():
        if controller.id != own_id:
            yield f"Controller {controller.id}", controller.features


def _why_not_downgrade(present: int, level: int, upgrade_type: int) -> ApiError | None:
    if not any(level < changed <= present for changed in CHANGED_RECORDS):
        return None
    if upgrade_type == UpgradeType.UNSAFE_DOWNGRADE:
        reason = "Unsafe metadata downgrade is not supported in this version."
    else:
        reason = "Refusing to perform the requested downgrade because it might delete metadata information."
    return ApiError(
        ErrorCode.INVALID_UPDATE_VERSION,
        f"Unsupported metadata.version downgrade from {present} to {level}. {reason}",
    )
