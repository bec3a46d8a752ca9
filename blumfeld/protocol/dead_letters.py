"""The record headers of share groups' dead letter queues (KIP-1191)."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from blumfeld.protocol.records import Header

REJECTED: Final = "Offset rejected by client."
OVER_LIMIT: Final = "Offset delivery count exceeded the threshold."
"""The two causes. They are part of the record format, because applications can tell the cases apart only by them."""

_HEADERS: Final = tuple(
    f"__dlq.errors.{name}" for name in ("topic", "partition", "offset", "group", "delivery.count", "message")
)
_TOPIC: Final = re.compile(r"[A-Za-z0-9._-]{1,249}")
_NUMBER: Final = re.compile(r"[0-9]{1,19}")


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

    @classmethod
    def from_headers(cls, headers: Iterable[tuple[str, bytes | None]]) -> Origin | None:
        """Decode a record's headers. Return None if they are not those of a dead letter."""
        values = dict(headers)
        texts = [value.decode(errors="replace") for name in _HEADERS if (value := values.get(name)) is not None]
        if len(texts) < len(_HEADERS):
            return None
        topic, partition, offset, group, count, cause = texts
        if not _TOPIC.fullmatch(topic) or not all(map(_NUMBER.fullmatch, (partition, offset, count))):
            return None
        return cls(topic, int(partition), int(offset), group, int(count), cause)

    @property
    def short_cause(self) -> str:
        """The cause in a few words. Any producer can write to a queue, so other text is not passed on."""
        return {REJECTED: "rejected", OVER_LIMIT: "delivery limit"}.get(self.cause, "unknown")
