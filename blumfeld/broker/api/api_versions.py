"""ApiVersions, versions 0–5: list the supported APIs and features (KIP-35, KIP-482, KIP-511, KIP-584, KIP-1242).

An unsupported version gets a version 0 response with UNSUPPORTED_VERSION and the version range of ApiVersions itself,
so that the client can retry. Unlike Apache Kafka, the broker does not support or list the telemetry APIs.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from blumfeld.cluster.controller.settings import SUPPORTED_FEATURES
from blumfeld.cluster.metadata.features import KRAFT_VERSION
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.broker.context import Broker, Context, NodeContext
    from blumfeld.broker.request_types import Api

MAX_NAME_LENGTH = 249
"""The maximum stored length of a client's ID, software name and software version."""
_SOFTWARE = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?")


def api_versions(broker: Broker, context: Context, request: ApiVersionsRequest) -> ApiVersionsResponse:
    """Return the supported API versions and features, and record the client's software name and version."""
    from blumfeld.broker.api_table import SERVED

    response = build_api_versions_response(SERVED.values(), context, request)
    if response.error_code == ErrorCode.NONE:
        if (request.cluster_id, request.node_id) not in ((None, -1), (broker.cluster_id, broker.node_id)):
            # The client's metadata is stale: this address now belongs to another broker.
            broker.earlier_cluster.check_cluster_id(context, request.cluster_id)
            return ApiVersionsResponse(error_code=ErrorCode.REBOOTSTRAP_REQUIRED, api_keys=[])
        client = context.peer.client_information
        client.client_id = context.client_id[:MAX_NAME_LENGTH]
        client.software = request.client_software_name[:MAX_NAME_LENGTH]
        client.version = request.client_software_version[:MAX_NAME_LENGTH]
        client.request_version = context.api_version
        add_features(response, broker, context.api_version)
    return response


def build_api_versions_response(
    served: Iterable[Api], context: Context, request: ApiVersionsRequest
) -> ApiVersionsResponse:
    """Return an ApiVersions response with the version range of each API in `served`.

    An invalid request gets an error response.
    """
    version = context.api_version
    rows = {api.key: api for api in served}
    api_versions_api = rows[ApiKey.API_VERSIONS]
    if not api_versions_api.first_version <= version <= api_versions_api.last_version:
        return ApiVersionsResponse(error_code=ErrorCode.UNSUPPORTED_VERSION, api_keys=[_row(api_versions_api)])
    if version >= 3 and not (
        _SOFTWARE.fullmatch(request.client_software_name) and _SOFTWARE.fullmatch(request.client_software_version)
    ):
        return ApiVersionsResponse(error_code=ErrorCode.INVALID_REQUEST, api_keys=[])
    if (request.cluster_id is None) != (request.node_id == -1):
        return ApiVersionsResponse(error_code=ErrorCode.INVALID_REQUEST, api_keys=[])
    return ApiVersionsResponse(error_code=ErrorCode.NONE, api_keys=[_row(api) for api in rows.values()])


def _row(api: Api) -> ApiVersionsResponse.ApiVersion:
    return ApiVersionsResponse.ApiVersion(api_key=api.key, min_version=api.first_version, max_version=api.last_version)


def add_features(response: ApiVersionsResponse, node: NodeContext, version: int) -> None:
    """Add the supported and finalized feature levels to the response (KIP-584)."""
    response.supported_features = [
        ApiVersionsResponse.SupportedFeature(name=name, min_version=lowest, max_version=highest)
        for name, (lowest, highest) in SUPPORTED_FEATURES.items()
        if lowest > 0 or version >= 4  # a minimum version of 0 breaks older clients (KAFKA-17011)
    ]
    response.finalized_features_epoch = node.image.offset
    kraft_version = node.controller.kraft_version  # kept by Raft, not in a metadata record
    levels = {**({KRAFT_VERSION: kraft_version} if kraft_version else {}), **node.image.features.levels}
    response.finalized_features = [
        ApiVersionsResponse.FinalizedFeature(name=name, max_version_level=level, min_version_level=level)
        for name, level in levels.items()
    ]
