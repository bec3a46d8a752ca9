"""The names and record headers of share groups' dead letter queues (KIP-1191)."""

from __future__ import annotations

from typing import Final, NamedTuple

from blumfeld.protocol.records import Header

REJECTED: Final = "Offset rejected by client."
OVER_LIMIT: Final = "Offset delivery count exceeded the threshold."
"""The two causes. They are part of the record format, because applications can tell the cases apart only by them."""

_HEADERS: Final = tuple(
    f"__dlq.errors.{name}" for name in ("topic", "partition", "offset", "group", "delivery.count", "message")
)


class Origin(NamedTuple):
    """The source of a record in a dead letter queue, and the cause of its failed delivery."""

    topic: str
    partition: int
    offset: int
    group: str
    delivery_count: int
    cause: str

    def headers(self) -> tuple[Header, ...]:
        """Encode the fields as record headers, with numbers as decimal text."""
        return tuple(Header(name, str(value).encode()) for name, value in zip(_HEADERS, self, strict=True))
