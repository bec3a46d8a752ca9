"""DeleteTopics (key 20): delete topics."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import ZERO_UUID, Array, Int16, Int32, String, Uuid


class DeleteTopicsRequest(Request["DeleteTopicsResponse"], versions="1-6", flexible="4+"):
    """The topics to delete, by name or, from version 6, by id.

    Version 5 can return THROTTLING_QUOTA_EXCEEDED (KIP-599). Version 6 adds topic ids (KIP-516).
    """

    topics: Array[Topic] = field(versions="6+", default=[])
    topic_names: Array[String] = field(versions="1-5", default=[], ignorable=True)
    timeout_ms: Int32

    class Topic(Struct):
        name: String | None = None
        topic_id: Uuid


class DeleteTopicsResponse(Response, versions="1-6", flexible="4+"):
    """The result of deleting each topic.

    Version 3 can return TOPIC_DELETION_DISABLED (KIP-322). Version 5 adds an error message (KIP-599). Version 6 adds
    topic ids (KIP-516).
    """

    throttle_time_ms: Int32 = 0
    responses: Array[Topic]

    class Topic(Struct):
        name: String | None = field(nullable="6+")
        topic_id: Uuid = field(versions="6+", default=ZERO_UUID, ignorable=True)
        error_code: Int16
        error_message: String | None = field(versions="5+", default=None, ignorable=True)
