"""Handles UpdateFeatures (57), which changes finalized feature levels (KIP-584, KIP-778, KIP-1022).

Invariants:
- A level is finalized only if this controller and all registered brokers and controllers support it. Every voter must
  also be registered, and metadata.version must be high enough for that level. Below 4.4-IV2, a controller counts only
  if it is a voter.
- metadata.version can be downgraded only to a level with the same record formats.
- If one update is invalid, the whole request is rejected.
"""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.decision import NO_ERROR, ApiError, ControllerState, Decision
from blumfeld.cluster.metadata.cluster import VersionRange
from blumfeld.cluster.metadata.features import (
    ELIGIBLE_LEADER_REPLICAS_VERSION,
    FORMAT_CHANGE_VERSIONS,
    KRAFT_VERSION,
    METADATA_VERSION,
    REQUIRED_METADATA_VERSIONS,
)
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.metadata_log import FeatureLevelRecord, NoOpRecord
from blumfeld.protocol.messages.update_features import UpdateFeaturesRequest, UpdateFeaturesResponse

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from blumfeld.protocol.schema import Record

_UNSUPPORTED: Final = VersionRange(0, 0)


class UpgradeType(IntEnum):
    """The kind of feature level change that the client requests."""

    UPGRADE = 1
    SAFE_DOWNGRADE = 2
    UNSAFE_DOWNGRADE = 3


def update_features(state: ControllerState, request: UpdateFeaturesRequest) -> Decision[UpdateFeaturesResponse]:
    """Apply all requested feature updates, or none. If a feature is listed twice, the last entry is used."""
    records: list[Record] = []
    updates = {update.feature: update for update in request.feature_updates}
    metadata_version = state.image.features.metadata_version
    if METADATA_VERSION in updates:
        metadata_version = updates[METADATA_VERSION].max_version_level
    for name, update in updates.items():
        upgrade_type = update.upgrade_type
        if state.context.api_version == 0 and update.allow_downgrade:
            upgrade_type = UpgradeType.SAFE_DOWNGRADE
        error = _update(state, name, update.max_version_level, upgrade_type, metadata_version, records)
        if error.is_failure:
            message = f"The update failed for all features since the following feature had an error: {error.message}"
            return Decision([], UpdateFeaturesResponse(error_code=error.code, error_message=message))
    if ELIGIBLE_LEADER_REPLICAS_VERSION in updates and updates[ELIGIBLE_LEADER_REPLICAS_VERSION].max_version_level:
        from blumfeld.cluster.controller.min_isr import records_to_enable_elr

        records = [*records_to_enable_elr(state), *records]
    results = [
        UpdateFeaturesResponse.Result(feature=name, error_code=ErrorCode.NONE, error_message=None)
        for name in updates
        if state.context.api_version <= 1
    ]
    response = UpdateFeaturesResponse(error_code=ErrorCode.NONE, error_message=None, results=results)
    upgrades_quorum = any(isinstance(record, NoOpRecord) for record in records)
    return Decision([] if request.validate_only else records, response, upgrades_quorum=upgrades_quorum)


def _update(
    state: ControllerState, feature: str, level: int, upgrade_type: int, metadata_version: int, records: list[Record]
) -> ApiError:
    """Validate one feature update, and add its metadata record to `records` if it is valid.

    `metadata_version` is the level that metadata.version will have after the whole request.
    """

    def invalid_update(reason: str) -> ApiError:
        message = f"Invalid update version {level} for feature {feature}. {reason}"
        return ApiError(ErrorCode.INVALID_UPDATE_VERSION, message)

    if upgrade_type not in UpgradeType.__members__.values():
        return invalid_update("The controller does not support the given upgrade type.")
    current_level = _current_level(state, feature)
    if level < 0:
        return invalid_update("A feature version cannot be less than 0.")
    reason = _check_supported(state, feature, level)
    if reason is not None:
        return invalid_update(reason)
    if level < current_level and upgrade_type == UpgradeType.UPGRADE:
        return invalid_update(
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or"
            " unsafe downgrade."
        )
    if level > current_level and upgrade_type != UpgradeType.UPGRADE:
        return invalid_update("Can't downgrade to a newer version.")
    if feature == KRAFT_VERSION:
        if level < current_level:
            return invalid_update("Can't downgrade the version of this feature.")
        if level > current_level:
            records.append(NoOpRecord())  # Follows the control record that `upgrades_quorum` causes.
        return NO_ERROR
    if feature == METADATA_VERSION and level < current_level:
        error = _validate_downgrade(current_level, level, upgrade_type)
        if error is not None:
            return error
    needed = REQUIRED_METADATA_VERSIONS.get((feature, level), 0)
    if metadata_version < needed:
        return invalid_update(
            f"{feature} could not be set to {level} because it depends on {METADATA_VERSION} level {needed}"
        )
    records.append(FeatureLevelRecord(name=feature, feature_level=level))
    return NO_ERROR


def _current_level(state: ControllerState, feature: str) -> int:
    if feature == METADATA_VERSION:
        return state.image.features.metadata_version
    return state.settings.kraft_version if feature == KRAFT_VERSION else state.image.features.level(feature)


def _check_supported(state: ControllerState, feature: str, level: int) -> str | None:
    for node_name, supported in _supported_features_by_node(state):
        levels = supported.get(feature, _UNSUPPORTED)
        if level not in levels:
            if levels.high == 0:
                return f"{node_name} does not support this feature."
            range_text = str(levels.low) if levels.low == levels.high else f"{levels.low}-{levels.high}"
            return f"{node_name} only supports versions {range_text}"
    missing = sorted(state.settings.voter_ids - set(state.image.cluster.controllers) - {state.settings.node_id})
    if missing:
        return f"controller {missing[0]} has not registered, and may not support this feature"
    return None


def _supported_features_by_node(state: ControllerState) -> Iterator[tuple[str, Mapping[str, VersionRange]]]:
    own_id = state.settings.node_id
    yield f"Local controller {own_id}", state.settings.features
    for broker in state.image.cluster.brokers.values():
        yield f"Broker {broker.id}", broker.features
    # A removed controller cannot be unregistered before 4.4-IV2, so it would block the upgrade to that level for ever.
    only_voters = not state.image.features.has_controller_unregistration
    for controller in state.image.cluster.controllers.values():
        if controller.id != own_id and (not only_voters or controller.id in state.settings.voter_ids):
            yield f"Controller {controller.id}", controller.features


def _validate_downgrade(current_level: int, level: int, upgrade_type: int) -> ApiError | None:
    if not any(level < changed <= current_level for changed in FORMAT_CHANGE_VERSIONS):
        return None
    if upgrade_type == UpgradeType.UNSAFE_DOWNGRADE:
        reason = "Unsafe metadata downgrade is not supported in this version."
    else:
        reason = "Refusing to perform the requested downgrade because it might delete metadata information."
    return ApiError(
        ErrorCode.INVALID_UPDATE_VERSION,
        f"Unsupported metadata.version downgrade from {current_level} to {level}. {reason}",
    )
