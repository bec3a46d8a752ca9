"""`blumfeld.as.version`: limits the API versions and features that clients get to those of an older Kafka release.

Only the listener's responses change. Stored data and the cluster's real feature levels stay as they are. Requests from
other brokers are not limited. They are recognized by client ID, because brokers may share a listener with clients. This
is a testing aid, not access control.
"""

from __future__ import annotations

import re
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from blumfeld.broker.middleware.chain import Middleware
from blumfeld.cluster.metadata.features import (
    GROUP_VERSION,
    KRAFT_VERSION,
    SHARE_VERSION,
    default_levels,
)
from blumfeld.cluster.metadata.releases import FIRST_LEVEL_BY_RELEASE, level_of
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.keys import ApiKey, response_class
from blumfeld.protocol.messages.api_versions import ApiVersionsResponse
from blumfeld.protocol.messages.update_features import UpdateFeaturesResponse
from blumfeld.protocol.releases import ABSENT, version_limits

if TYPE_CHECKING:
    from blumfeld.broker.request_types import Context, Handler

_BROKER_CLIENT_ID: Final = re.compile(r"broker-\d+(?:-|$)")
_REQUIRED_FEATURES: Final = {
    ApiKey.CONSUMER_GROUP_HEARTBEAT: GROUP_VERSION,
    ApiKey.SHARE_GROUP_HEARTBEAT: SHARE_VERSION,
}
"""The feature that each heartbeat API requires. Older releases list these APIs but reject them by default."""


def _feature_levels(release: str) -> dict[str, int]:
    """Return the feature levels that a new cluster of the given Kafka release has. Releases before 3.3 have none."""
    metadata_version = level_of(release)
    if metadata_version is None:
        return {}
    return default_levels(metadata_version) | (
        {KRAFT_VERSION: 1} if metadata_version >= FIRST_LEVEL_BY_RELEASE["3.9"] else {}
    )


class AsVersion(Middleware):
    """Middleware that offers clients only the API versions and features of a given Kafka release, such as `3.9`."""

    def __init__(self, release: str) -> None:
        self._release = release
        self._features = _feature_levels(release)
        self._versions = version_limits(release)

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        for_clients = self._api_versions if key is ApiKey.API_VERSIONS else partial(self._handle, key)

        def handle(broker: Any, context: Context, request: Any) -> Any:
            if _BROKER_CLIENT_ID.match(context.client_id):
                return handler(broker, context, request)
            return for_clients(handler, broker, context, request)

        return handle

    def _handle(self, key: ApiKey, handler: Handler, broker: Any, context: Context, request: Any) -> Any:
        if context.api_version > self._versions.get(key, context.api_version):
            raise ProtocolError(
                f"client {context.client_id[:80]!r} sent {key.title} version {context.api_version}, which Apache Kafka"
                f" {self._release} does not support; this broker emulates that release (--as-version), so configure"
                " the client to negotiate its API versions"
            )
        if key in _REQUIRED_FEATURES and _REQUIRED_FEATURES[key] not in self._features:
            response: Any = response_class(key)
            message = (
                f"The requested group protocol is not enabled in Apache Kafka {self._release}, "
                "which this broker emulates (--as-version)."
            )
            return response(
                error_code=ErrorCode.UNSUPPORTED_VERSION, error_message=message, member_epoch=0, heartbeat_interval_ms=0
            )
        if key is ApiKey.UPDATE_FEATURES:  # the client sees limited levels, so it cannot tell what it would change
            message = (
                "Feature levels cannot be changed while --as-version is set. "
                "Restart the broker with --unset blumfeld.as.version."
            )
            return UpdateFeaturesResponse(error_code=ErrorCode.INVALID_REQUEST, error_message=message)
        return handler(broker, context, request)

    def _api_versions(self, handler: Handler, broker: Any, context: Context, request: Any) -> Any:
        highest = self._versions.get(ApiKey.API_VERSIONS, context.api_version)
        if context.api_version > highest:
            own = ApiVersionsResponse.ApiVersion(api_key=ApiKey.API_VERSIONS, min_version=0, max_version=highest)
            return EncodedResponse(ApiVersionsResponse(error_code=ErrorCode.UNSUPPORTED_VERSION, api_keys=[own]), 0)
        response = handler(broker, context, request)
        assert isinstance(response, ApiVersionsResponse)
        for api in response.api_keys:
            api.max_version = self._versions.get(ApiKey(api.api_key), api.max_version)
        response.api_keys = [api for api in response.api_keys if api.max_version != ABSENT]
        self._limit_features(response)
        return response

    def _limit_features(self, response: ApiVersionsResponse) -> None:
        levels = self._features
        response.supported_features = [feature for feature in response.supported_features if feature.name in levels]
        for supported in response.supported_features:
            supported.max_version = levels[supported.name]
            supported.min_version = min(supported.min_version, supported.max_version)
        response.finalized_features = [feature for feature in response.finalized_features if feature.name in levels]
        for finalized in response.finalized_features:
            level = min(finalized.max_version_level, levels[finalized.name])
            finalized.min_version_level = finalized.max_version_level = level
