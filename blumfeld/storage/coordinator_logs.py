"""Decides when the log of a coordinator rolls early, so that loading it costs as much as its live state.

Neither compaction nor deletion touches the active segment, which takes 100 MiB or seven days to fill. A lower
`segment.bytes` would also limit the size of an append, so the maintenance rolls these logs itself. Every replica
decides on its own, because followers must be able to load the log quickly too.

Invariant: an early roll never makes retention delete a record sooner. A log that has a retention limit rolls as usual.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log

COORDINATOR_TOPICS: Final = frozenset({"__consumer_offsets", "__transaction_state", "__share_group_state"})
MIN_HISTORY_BYTES: Final = 1 << 20
"""The amount of history that a coordinator's log may always keep, however small its live state is."""


def should_roll(log: Log) -> bool:
    """Return whether the active segment of a coordinator's log exceeds both `MIN_HISTORY_BYTES` and the live state.

    The older segments stand for the live state, which is all that compaction leaves in them. Each byte is therefore
    copied only a few times. If compaction is held up, for example by an open transaction, the segments double in size.
    """
    config, active_bytes = log.config, log.active.size
    has_retention = config.delete and (config.retention_ms >= 0 or config.retention_bytes >= 0)
    return active_bytes > max(MIN_HISTORY_BYTES, log.size - active_bytes) and not has_retention
