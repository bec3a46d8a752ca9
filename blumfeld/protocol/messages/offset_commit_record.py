"""The record that stores a committed offset in `__consumer_offsets`. `offsets_log.py` has the other record types."""
# mypyc compiles code that native_source.py generates from this module. See docs/internals/kernel.md.

from __future__ import annotations

from blumfeld.protocol.declare import Record, field
from blumfeld.protocol.primitives import ZERO_UUID, Int32, Int64, String, Uuid


class OffsetCommitKey(Record, key=1, versions="0"):
    """The key of a committed offset (type 1)."""

    group: String
    topic: String
    partition: Int32


class OffsetCommitValue(Record, key=1, versions="0-4", flexible="4+"):
    """A group's committed offset for one partition.

    Version 1 adds the expiry timestamp. Version 2 removes it (KIP-211). Version 3 adds the leader epoch (KIP-320).
    Version 4 is flexible and adds the topic id as a tagged field (KIP-915, KIP-848).
    """

    offset: Int64
    leader_epoch: Int32 = field(versions="3+", default=-1, ignorable=True)
    metadata: String
    commit_timestamp: Int64
    expire_timestamp: Int64 = field(versions="1", default=-1, ignorable=True)
    topic_id: Uuid = field(versions="4+", tag=0, default=ZERO_UUID, ignorable=True)
