"""The partition logs that a restore has written ahead of their topics' metadata.

An interrupted restore leaves logs that no metadata record will ever remove. The next restore could not write them
again, and a new topic of the same name would count as having lost its records.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.control.node import Node
    from blumfeld.storage.log.unified_log import Log


class RestoredLogs:
    """The logs of one broker's latest restore.

    Attributes:
        cleared_offset: The metadata offset at which that restore deleted the earlier topics.
        lock: Held while logs are written or discarded. An interrupted caller's request keeps running.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self.logs: list[Log] = []
        self.cleared_offset = -1
        self.lock = asyncio.Lock()

    def discard_unpublished(self) -> None:
        """Delete the logs whose topics do not exist, and leave the others to their replicas."""
        manager, topics = self._node.logs, self._node.member.image.topics.by_id
        logs, self.logs = self.logs, []
        for log in logs:
            if log.topic_id not in topics and manager.get(log.topic, log.partition) is log:
                manager.delete(log.topic, log.partition)

    async def on_release(self, offset: int) -> None:
        """Clean up after an operation that has ended at the metadata offset `offset`, or at -1 if it has failed."""
        is_earlier_operation = 0 <= offset <= self.cleared_offset
        if self.logs and not is_earlier_operation:
            async with self.lock:
                self.discard_unpublished()
