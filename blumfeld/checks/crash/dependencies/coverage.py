"""Track which requests to one dependency have met a fault, and choose the next. This module does no I/O.

Requests are tried by their number, from 1 until inputs have no further one. A handshake, a pool's ping or a prepared
statement can shift the numbers of one input. A number is therefore tried once more if the request that met the fault
had another size than the request with that number has in an input without a fault.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from math import isclose
from typing import Final

MAX_MISSES: Final = 2
"""The number of inputs in a row without the next request, after which no input is taken to have it."""
MAX_NUMBER: Final = 100
MAX_TRIES: Final = 2
SIZE_TOLERANCE: Final = 0.2
"""The share by which the size of the same request may differ between inputs."""


@dataclass(frozen=True, slots=True)
class Coverage:
    """The progress of a sweep through the requests to one dependency.

    Attributes:
        tried: The number and the size of each request that met the fault.
        usual: The sizes of the requests of the latest input that had no fault.
        misses: The number of inputs that lacked the request after the highest one tried.
        longest_s: The duration of the longest fault.
    """

    tried: tuple[tuple[int, int], ...] = ()
    usual: tuple[int, ...] = ()
    misses: int = 0
    longest_s: float = 0.0

    @property
    def highest(self) -> int:
        """The highest number that was tried."""
        return max((number for number, _ in self.tried), default=0)

    @property
    def next_number(self) -> int | None:
        """The number of the request to try next, or None if the sweep is over."""
        if shifted := self._shifted():
            return shifted[0]
        may_have_more = self.misses < MAX_MISSES or len(self.usual) > self.highest
        return self.highest + 1 if may_have_more and self.highest < MAX_NUMBER else None

    @property
    def is_complete(self) -> bool:
        """Whether all requests of an input without a fault were tried."""
        return 0 < len(self.usual) <= self.highest and not self._shifted()

    def describe_rest(self, dependency: str) -> str:
        """Return what an incomplete sweep has left out, and how to check it."""
        if not self.tried:
            return (
                f"no request to {dependency} met the fault; its client may bypass the proxy after it discovers the "
                "server"
            )
        total = f" of about {len(self.usual)}" if len(self.usual) > self.highest else ""
        if self.highest >= MAX_NUMBER:
            advice = "use inputs that need fewer requests, such as orders with fewer items"
        else:
            advice = "add inputs that have their own IDs and keys, and that need as many requests as the largest one"
        tried = f"only the first {self.highest}{total} requests of an input to {dependency} met the fault"
        return f"{tried}; to check the rest, {advice}"

    def after_fault(self, number: int, size: int, lasted_s: float) -> Coverage:
        """Return the coverage after a request has met the fault."""
        misses = 0 if number > self.highest else self.misses
        return Coverage((*self.tried, (number, size)), self.usual, misses, max(self.longest_s, lasted_s))

    def after_input(self, sizes: tuple[int, ...]) -> Coverage:
        """Return the coverage after an input has made requests of these sizes without a fault."""
        if not sizes or self.next_number is None:
            return self
        return replace(self, usual=sizes, misses=self.misses + (len(sizes) <= self.highest))

    def _shifted(self) -> list[int]:
        """Return the numbers at which the fault has met another request than the usual one."""
        shifted = []
        for number, usual in enumerate(self.usual if self.misses else (), 1):
            sizes = [size for tried, size in self.tried if tried == number]
            if 0 < len(sizes) < MAX_TRIES and not any(isclose(s, usual, rel_tol=SIZE_TOLERANCE) for s in sizes):
                shifted.append(number)
        return shifted
