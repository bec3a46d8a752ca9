"""UpdateFeatures (key 57): upgrade or downgrade finalized feature levels (KIP-584)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Int8, Int16, Int32, String


class UpdateFeaturesRequest(Request["UpdateFeaturesResponse"], versions="0-2", flexible="0+"):
    """The new level of each feature. Level 0 removes a feature.

    Version 1 adds upgrade types and `validate_only` (KIP-778).
    """

    timeout_ms: Int32 = 60000
    feature_updates: Array[FeatureUpdate]
    validate_only: Bool = field(versions="1+", default=False)

    class FeatureUpdate(Struct):
        feature: String
        max_version_level: Int16
        allow_downgrade: Bool = field(versions="0", default=False)
        upgrade_type: Int8 = field(versions="1+", default=1)


class UpdateFeaturesResponse(Response, versions="0-2", flexible="0+"):
    """The result of the feature update.

    Version 2 removes the per-feature results (KIP-1022).
    """

    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None
    results: Array[Result] = field(versions="0-1", default=[], ignorable=True)

    class Result(Struct):
        feature: String
        error_code: Int16
        error_message: String | None
