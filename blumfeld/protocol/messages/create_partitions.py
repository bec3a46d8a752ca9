"""CreatePartitions (key 37): add partitions to topics (KIP-195)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Bool, Int16, Int32, String


class CreatePartitionsRequest(Request["CreatePartitionsResponse"], versions="0-3", flexible="2+"):
    """The new partition count of each topic, optionally with replica assignments for the new partitions.

    Version 3 can return THROTTLING_QUOTA_EXCEEDED (KIP-599).
    """

    topics: Array[Topic]
    timeout_ms: Int32
    validate_only: Bool

    class Topic(Struct):
        name: String
        count: Int32
        assignments: Array[Assignment] | None

        class Assignment(Struct):
            broker_ids: Array[Int32]


class CreatePartitionsResponse(Response, versions="0-3", flexible="2+"):
    """The result of adding partitions to each topic.

    Version 3 can return THROTTLING_QUOTA_EXCEEDED (KIP-599).
    """

    throttle_time_ms: Int32 = 0
    results: Array[Result]

    class Result(Struct):
        name: String
        error_code: Int16
        error_message: String | None = None
