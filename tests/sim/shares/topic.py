"""Models the log of a share-partition, with offset gaps and aborted transactions."""

from __future__ import annotations

from random import Random

from blumfeld.broker.share.acquisition import LogBatches

BATCHES_PER_READ = 3


class Topic:
    """The offset ranges of the log's batches. The start and end offsets only increase."""

    def __init__(self, random: Random, *, committed_only: bool) -> None:
        self._random = random
        self._committed_only = committed_only
        self.start = 0
        self.end = 0
        self.batches: list[tuple[int, int]] = []
        self.aborted: list[tuple[int, int]] = []
        self.holes: set[int] = set()
        """Offsets within batches that have no record, because of markers or compaction."""

    def append(self) -> None:
        """Append a few random batches."""
        random = self._random
        for _ in range(random.randint(1, 4)):
            self.end += random.choice((0, 0, 0, 1, 5))
            first, last = self.end, self.end + random.choice((0, 0, 1, 2, 9))
            self.batches.append((first, last))
            self.end = last + 1
            if self._committed_only and random.random() < 0.2:
                self.aborted.append((first, last))
            self.holes.update(offset for offset in range(first, last + 1) if random.random() < 0.1)

    def advance_start(self) -> None:
        """Advance the log start offset to a random position."""
        self.start = self._random.randint(self.start, self.end)
        self.batches = [batch for batch in self.batches if batch[1] >= self.start]

    def read(self, offset: int) -> LogBatches | None:
        """Return a few batches, starting with the first that ends at or after `offset`."""
        batches = [batch for batch in self.batches if batch[1] >= offset][:BATCHES_PER_READ]
        if not batches:
            return None
        low, high = batches[0][0], batches[-1][1]
        return LogBatches(offset, batches, [batch for batch in self.aborted if low <= batch[0] <= high])

    def records(self) -> list[int]:
        """Return the offsets of all records that must be delivered."""
        hidden = {offset for first, last in self.aborted for offset in range(first, last + 1)}
        return [
            offset
            for first, last in self.batches
            for offset in range(max(first, self.start), last + 1)
            if offset not in self.holes and offset not in hidden
        ]
