"""The sentences that a broker adds to an error message to say how often it forwarded a topic change.

A repeated request fails on the effect of its first attempt, and no error code distinguishes that from a real conflict.
A request that was sent once and answered promptly gets no note, so its message is that of Apache Kafka.
"""

from __future__ import annotations

from typing import Any, Final

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey

# Clients of other releases look for these exact texts.
REPEATED: Final = "The broker sent the request to the controller again, and an earlier attempt may have succeeded."
SENT_ONCE: Final = "The broker sent the request to the controller only once."
SLOW_S: Final = 0.5
"""The duration from which a deletion that was not repeated gets `SENT_ONCE`."""

UNKNOWN_TOPIC_ERRORS: Final = (ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
_CONFLICTS: Final = {
    ApiKey.CREATE_TOPICS: ("topics", (ErrorCode.TOPIC_ALREADY_EXISTS,)),
    ApiKey.CREATE_PARTITIONS: ("results", (ErrorCode.INVALID_PARTITIONS,)),
    ApiKey.DELETE_TOPICS: ("responses", UNKNOWN_TOPIC_ERRORS),
}
"""For each API, the response's field with the results, and the errors that a repetition causes."""


def add_notes(response: Any, attempts: int, elapsed_s: float) -> None:
    """Add a note to each error in a controller's response that a client could misread."""
    if response.KEY not in _CONFLICTS:
        return
    field, conflicts = _CONFLICTS[response.KEY]
    for result in getattr(response, field):
        if attempts > 1 and result.error_code in conflicts:
            note = REPEATED
        elif elapsed_s >= SLOW_S and result.error_code == ErrorCode.UNKNOWN_TOPIC_ID:
            note = SENT_ONCE
        else:
            continue
        result.error_message = f"{result.error_message or ErrorCode(result.error_code).text} {note}"
