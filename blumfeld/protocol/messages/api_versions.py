"""ApiVersions (key 18): list the API versions and features that a node supports."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Int16, Int32, Int64, String


class ApiVersionsRequest(Request["ApiVersionsResponse"], versions="0-5", flexible="3+"):
    """The first request on a connection. A request with an unsupported version receives a version 0 response.

    Version 3 adds the client software name and version (KIP-511). Version 4 supports features whose minimum level is 0
    (KAFKA-17011). Version 5 adds the expected cluster id and node id (KIP-1242).
    """

    client_software_name: String = field(versions="3+", default="", ignorable=True)
    client_software_version: String = field(versions="3+", default="", ignorable=True)
    cluster_id: String | None = field(versions="5+", default=None, ignorable=True)
    node_id: Int32 = field(versions="5+", default=-1, ignorable=True)


class ApiVersionsResponse(Response, versions="0-5", flexible="3+"):
    """The supported API versions and the supported and finalized features. The response header is always version 0.

    Version 1 adds the throttle time. Version 3 adds features as tagged fields (KIP-584). Version 4 includes features
    whose minimum level is 0 (KAFKA-17011). Version 5 can return REBOOTSTRAP_REQUIRED (KIP-1242).
    """

    error_code: Int16
    api_keys: Array[ApiVersion]
    throttle_time_ms: Int32 = field(versions="1+", default=0, ignorable=True)
    supported_features: Array[SupportedFeature] = field(versions="3+", tag=0, default=[], ignorable=True)
    finalized_features_epoch: Int64 = field(versions="3+", tag=1, default=-1, ignorable=True)
    finalized_features: Array[FinalizedFeature] = field(versions="3+", tag=2, default=[], ignorable=True)
    zk_migration_ready: Bool = field(versions="3+", tag=3, default=False, ignorable=True)

    class ApiVersion(Struct):
        api_key: Int16
        min_version: Int16
        max_version: Int16

    class SupportedFeature(Struct):
        name: String
        min_version: Int16
        max_version: Int16

    class FinalizedFeature(Struct):
        name: String
        max_version_level: Int16
        min_version_level: Int16
