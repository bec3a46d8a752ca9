"""The committed offsets of one `__consumer_offsets` partition, including those of open transactions.

Invariants:
- Empty inner mappings are removed.
- `_pending` holds the offsets of open transactions.
- `_open_producers` lists a producer for a partition if and only if `_pending` has an offset from that producer for that
  partition.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final, TypeAlias

from blumfeld.coordinator.group.offset_records import CommittedOffset

TopicOffsets: TypeAlias = dict[str, dict[int, CommittedOffset]]

_NONE: Final[TopicOffsets] = {}


class OffsetStore:
    """Committed and pending offsets by group, topic and partition."""

    __slots__ = ("_groups", "_open_producers", "_pending")

    def __init__(self) -> None:
        self._groups: dict[str, TopicOffsets] = {}
        self._pending: dict[int, dict[tuple[str, str, int], CommittedOffset]] = {}
        self._open_producers: dict[str, dict[tuple[str, int], set[int]]] = {}

    # --- Queries ---

    def get(self, group_id: str, topic: str, partition: int) -> CommittedOffset | None:
        return self.of_topic(group_id, topic).get(partition)

    def of_group(self, group_id: str) -> Mapping[str, Mapping[int, CommittedOffset]]:
        """Return a group's committed offsets by topic and partition."""
        return self._groups.get(group_id, _NONE)

    def of_topic(self, group_id: str, topic: str) -> Mapping[int, CommittedOffset]:
        return self._groups.get(group_id, _NONE).get(topic, {})

    def groups(self) -> Iterator[str]:
        """Yield the IDs of the groups that have committed offsets."""
        yield from self._groups

    def is_unstable(self, group_id: str, topic: str, partition: int) -> bool:
        """Return whether an open transaction has a pending offset for the partition."""
        producers = self._open_producers.get(group_id)
        return producers is not None and (topic, partition) in producers

    def has_open_transactions(self, group_id: str) -> bool:
        return group_id in self._open_producers

    def unstable_partitions(self, group_id: str) -> list[tuple[str, int]]:
        """Return the partitions in which a group has pending transactional offsets."""
        return list(self._open_producers.get(group_id, ()))

    def pending(self) -> Iterator[tuple[tuple[str, str, int], CommittedOffset]]:
        """Yield the offsets of open transactions with their (group, topic, partition) keys."""
        for offsets in self._pending.values():
            yield from offsets.items()

    def snapshot(self) -> object:
        """Return all committed and pending offsets as a value that can be compared with the state of another store."""
        return (self._groups, self._pending, self._open_producers)

    # --- Replay ---

    def put(self, group_id: str, topic: str, partition: int, committed: CommittedOffset, producer_id: int) -> None:
        """Store a committed offset. If it has a producer ID, it stays pending until the transaction ends."""
        if producer_id == -1:
            self._groups.setdefault(group_id, {}).setdefault(topic, {})[partition] = committed
        else:
            self._pending.setdefault(producer_id, {})[group_id, topic, partition] = committed
            producers = self._open_producers.setdefault(group_id, {})
            producers.setdefault((topic, partition), set()).add(producer_id)

    def remove(self, group_id: str, topic: str, partition: int) -> None:
        """Delete a partition's committed offset and any pending transactional offsets."""
        topics = self._groups.get(group_id)
        if topics is not None and topic in topics:
            topics[topic].pop(partition, None)
            if not topics[topic]:
                del topics[topic]
            if not topics:
                del self._groups[group_id]
        for producer_id in self._close(group_id, topic, partition):
            pending = self._pending[producer_id]
            del pending[group_id, topic, partition]
            if not pending:
                del self._pending[producer_id]

    def end_transaction(self, producer_id: int, *, committed: bool) -> None:
        """Commit or discard the offsets of a producer's transaction.

        On commit, an offset from the transaction is ignored if the partition has a committed offset whose record is
        later in the log.
        """
        for (group_id, topic, partition), offset in self._pending.pop(producer_id, {}).items():
            closed = self._close(group_id, topic, partition, producer_id)
            assert closed, "a pending offset was not marked as unstable"
            if committed:
                current = self.get(group_id, topic, partition)
                if current is None or offset.record_offset > current.record_offset:
                    self.put(group_id, topic, partition, offset, -1)

    def _close(self, group_id: str, topic: str, partition: int, producer_id: int | None = None) -> set[int]:
        """Remove a producer from the set of producers that have a pending offset commit for a partition.

        If `producer_id` is None, remove all producers from the set. Return the removed producer IDs.
        """
        partitions = self._open_producers.get(group_id, {})
        producers = partitions.get((topic, partition), set())
        closed = set(producers) if producer_id is None else {producer_id} & producers
        producers -= closed
        if closed and not producers:
            del partitions[topic, partition]
            if not partitions:
                del self._open_producers[group_id]
        return closed
