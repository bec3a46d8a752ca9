"""Identifies invalid, internal and colliding topic names.

Names that differ only in '.' and '_' collide, because metric names replace one character with the other.
"""

from __future__ import annotations

from blumfeld.cluster.metadata.topics import TopicsImage
from blumfeld.config.topics import topic_name_error
from blumfeld.protocol.internal_topics import INTERNAL_TOPICS


def invalid_topic_name(name: str) -> str | None:
    """Return Kafka's error message for an invalid topic name, or None if the name is valid."""
    reason = topic_name_error(name)
    return None if reason is None else f"Topic name is invalid: {reason}"


def is_internal_topic(name: str) -> bool:
    return name in INTERNAL_TOPICS


def has_collision_characters(name: str) -> bool:
    return "." in name or "_" in name


def normalize_name(name: str) -> str:
    """Return the topic name with '.' replaced by '_', so that colliding names compare equal."""
    return name.replace(".", "_")


class CollisionIndex:
    """An index of existing topics by normalized name, built only when a new name could collide."""

    __slots__ = ("_by_normalized_name", "_topics")

    def __init__(self, topics: TopicsImage) -> None:
        self._topics = topics
        self._by_normalized_name: dict[str, str] | None = None

    def colliding(self, name: str) -> str | None:
        """Return the name of an existing topic that collides with `name`, or None."""
        if not has_collision_characters(name):
            return None
        if self._by_normalized_name is None:
            self._by_normalized_name = {
                normalize_name(existing): existing
                for existing in self._topics.ids
                if has_collision_characters(existing)
            }
        return self._by_normalized_name.get(normalize_name(name))
