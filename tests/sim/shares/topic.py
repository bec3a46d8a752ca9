"""The log of the shared partition: batches with holes between and in them, and transactions that were aborted."""

from __future__ import annotations

from random import Random

from blumfeld.broker.share.acquisition import Found

BATCHES_PER_READ = 3


class Topic:
    """Owns what is in the log. Offsets only grow, and its beginning gets lost now and then."""

    def __init__(self, random: Random, *, committed_only: bool) -> None:
        self._random = random
        self._committed_only = committed_only
        self.start = 0
        self.end = 0
        self.batches: list[tuple[int, int]] = []
        self.aborted: list[tuple[int, int]] = []
        self.holes: set[int] = set()
        """Markers, and what compaction has taken away within a batch."""

    def append(self) -> None:
        """A few batches more."""
        random = self._random
        for _ in range(random.randint(1, 4)):
            self.end += random.choice((0, 0, 0, 1, 5))
            first, last = self.end, self.end + random.choice((0, 0, 1, 2, 9))
            self.batches.append((first, last))
            self.end = last + 1
            if self._committed_only and random.random() < 0.2:
                self.aborted.append((first, last))
            self.holes.update(offset for offset in range(first, last + 1) if random.random() < 0.1)

    def lose_the_beginning(self) -> None:
        """Its oldest records are deleted."""
        self.start = self._random.randint(self.start, self.end)
        self.batches = [batch for batch in self.batches if batch[1] >= self.start]

    def read(self, offset: int) -> Found | None:
        """Some batches, the first of which has the offset or lies behind it."""
        batches = [batch for batch in self.batches if batch[1] >= offset][:BATCHES_PER_READ]
        if not batches:
            return None
        low, high = batches[0][0], batches[-1][1]
        return Found(offset, batches, [batch for batch in self.aborted if low <= batch[0] <= high])

    def records(self) -> list[int]:
        """The offsets of all that members have to get."""
        hidden = {offset for first, last in self.aborted for offset in range(first, last + 1)}
        return [
            offset
            for first, last in self.batches
            for offset in range(max(first, self.start), last + 1)
            if offset not in self.holes and offset not in hidden
        ]
