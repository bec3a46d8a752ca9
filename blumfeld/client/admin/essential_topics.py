"""The topics that hold the state of the cluster's coordinators and of its schema registry."""

from typing import Final

from blumfeld.protocol.internal_topics import OFFSETS_TOPIC, SHARES_TOPIC, TRANSACTIONS_TOPIC

ESSENTIAL_TOPICS: Final = {
    OFFSETS_TOPIC: "the committed offsets of all consumer groups. Without it, consumers repeat or skip records",
    TRANSACTIONS_TOPIC: (
        "the state of all transactions. Without it, open transactions never end and block read_committed consumers"
    ),
    SHARES_TOPIC: "the progress of all share groups. Without it, share consumers repeat or skip records",
    "_schemas": (
        "the schemas of the schema registry. Without it, records that refer to them cannot be decoded, and their IDs "
        "can be assigned to other schemas"
    ),
}
"""What each topic holds, and the result of losing it."""


def deletion_warning(topic: str) -> str | None:
    """Return the warning to show before a topic is deleted, or None for an ordinary topic."""
    return f"{topic} holds {ESSENTIAL_TOPICS[topic]}." if topic in ESSENTIAL_TOPICS else None
