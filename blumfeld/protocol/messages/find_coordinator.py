"""FindCoordinator (key 10): find the coordinator of a group, a transactional id or a share partition."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int8, Int16, Int32, String


class FindCoordinatorRequest(Request["FindCoordinatorResponse"], versions="0-6", flexible="3+"):
    """A request for the coordinator of one key (up to version 3) or of several keys (from version 4).

    The key type is 0 for a group, 1 for a transactional id and 2 for a share partition ("group:topicId:partition").

    Version 1 adds the key type. Version 4 allows several keys (KIP-699). Version 5 can return TRANSACTION_ABORTABLE
    (KIP-890). Version 6 adds share groups (KIP-932).
    """

    key: String = field(versions="0-3", default="")
    key_type: Int8 = field(versions="1+", default=0)
    coordinator_keys: Array[String] = field(versions="4+", default=[])


class FindCoordinatorResponse(Response, versions="0-6", flexible="3+"):
    """The coordinator's address for each key.

    Version 1 adds an error message and the throttle time. Version 4 allows several keys (KIP-699).
    """

    throttle_time_ms: Int32 = field(versions="1+", default=0, ignorable=True)
    error_code: Int16 = field(versions="0-3", default=0)
    error_message: String | None = field(versions="1-3", default="", ignorable=True)
    node_id: Int32 = field(versions="0-3", default=0)
    host: String = field(versions="0-3", default="")
    port: Int32 = field(versions="0-3", default=0)
    coordinators: Array[Coordinator] = field(versions="4+", default=[])

    class Coordinator(Struct):
        key: String
        node_id: Int32
        host: String
        port: Int32
        error_code: Int16
        error_message: String | None
