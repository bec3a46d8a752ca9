"""CreateAcls (key 30): create ACLs."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int8, Int16, Int32, String


class CreateAclsRequest(Request["CreateAclsResponse"], versions="1-3", flexible="2+"):
    """The ACLs to create.

    Version 1 adds pattern types (KIP-290). Version 3 adds user resources (KIP-373).
    """

    creations: Array[Creation]

    class Creation(Struct):
        resource_type: Int8  # 2 topic, 3 group, 4 cluster, 5 transactional id, 6 token, 7 user
        resource_name: String
        resource_pattern_type: Int8 = 3  # 3 literal, 4 prefixed
        principal: String
        host: String
        operation: Int8
        permission_type: Int8  # 2 deny, 3 allow


class CreateAclsResponse(Response, versions="1-3", flexible="2+"):
    """The result for each ACL, in request order."""

    throttle_time_ms: Int32 = 0
    results: Array[Result]

    class Result(Struct):
        error_code: Int16
        error_message: String | None
