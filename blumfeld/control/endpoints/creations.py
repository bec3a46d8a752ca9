"""The `state/created` endpoint, with which a test runner finds out later which test created a topic."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.control.node import Node
    from blumfeld.env.clock import AdjustableClock


class _CreationTimes(dict[str, int]):
    def __init__(self, node: Node) -> None:
        super().__init__()
        self._clock = cast("AdjustableClock", node.member.env.clock)
        node.add_publisher(self._record)
        self.clear()  # a new publisher first receives the existing topics

    def _record(self, delta: MetadataDelta, image: MetadataImage) -> None:
        if delta.topics is not None:
            for deleted in delta.topics.deleted.values():
                self.pop(deleted.name, None)
            now_ms = self._clock.time_ms() - self._clock.ahead_ms
            self.update((topic.name, now_ms) for topic in delta.topics.changed.values() if topic.created)


def list_created_topics(node: Node) -> dict[str, int]:
    """List the topics created since this endpoint was first called, each with its real creation time in Unix ms."""
    return dict(node.component(_CreationTimes))
