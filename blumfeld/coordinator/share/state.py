"""The key and persisted state of a share partition, which is one topic partition in one share group."""

from __future__ import annotations

from functools import lru_cache
from typing import Final, NamedTuple

from blumfeld.coordinator.share.batches import NO_OFFSET, StateBatch
from blumfeld.protocol.primitives import uuid_to_text

UNKNOWN_COUNT: Final = -1

_topic_id_text: Final = lru_cache(1024)(uuid_to_text)
"""A cached `uuid_to_text`, because every write of share state looks up its coordinator."""


class ShareKey(NamedTuple):
    """The identifier of a share partition."""

    group_id: str
    topic_id: bytes
    partition: int

    @property
    def text(self) -> str:
        """The key as a `group:topic ID:partition` string, as used in FindCoordinator requests.

        The hash of this string selects the `__share_group_state` partition.
        """
        return f"{self.group_id}:{_topic_id_text(self.topic_id)}:{self.partition}"


class ShareState(NamedTuple):
    """The state of a share partition, built from its last snapshot and the later updates."""

    snapshot_epoch: int
    """The epoch that increases with each snapshot."""
    state_epoch: int
    """The epoch that the group coordinator sets when it initializes or resets the state."""
    leader_epoch: int = 0
    start_offset: int = NO_OFFSET
    """The offset below which delivery is complete.

    It is -1 until the group first consumes the partition.
    """
    complete_count: int = UNKNOWN_COUNT
    """The number of records at or after the start offset whose delivery is complete."""
    created_ms: int = 0
    written_ms: int = 0
    batches: tuple[StateBatch, ...] = ()
