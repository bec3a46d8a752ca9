"""What the requests of a connection usually take of the event loop: little, or not.

Owns a guess for each kind of request (API key), made of those that the connection has sent before. Of who comes new, it
is made by the length of the request: who reads many partitions from the start says so at some length.

Time is the clock's, and others may have the processor in the middle of a turn. So one quick turn is believed, but a
long one after it only with others in a row.
"""

from __future__ import annotations

from typing import Final

from blumfeld.protocol.keys import ApiKey

QUICK_S: Final = 0.0005
PATIENCE: Final = 4
"""So many long turns in a row are no accident."""
SHORT_BYTES: Final = 1000
"""A fetch of 30 partitions is longer."""


class Habits:
    """Of one connection."""

    __slots__ = ("_long", "_long_turns", "_quick")

    def __init__(self) -> None:
        # Produce starts as quick because the first request is often slow: it creates the partition's files. In the slow
        # queue of a busy broker, a producer's requests pile up, which makes its later turns slow too.
        self._quick = 1 << ApiKey.PRODUCE
        self._long = 0  # both have one bit per API key; a key with neither bit has not been measured
        self._long_turns = 0  # in a row

    def is_quick(self, key: int, size: int) -> bool:
        """Whether the next request, of this kind and so many bytes, will probably take little."""
        return bool(self._quick >> key & 1) or (size <= SHORT_BYTES and not self._long >> key & 1)

    def took(self, key: int, time_s: float) -> None:
        """A turn with such a request is over."""
        if time_s < QUICK_S:
            self._quick |= 1 << key
            self._long_turns = 0
        else:
            self._long_turns += 1
            if self._long_turns >= PATIENCE or not self._quick >> key & 1:
                self._quick &= ~(1 << key)
                self._long |= 1 << key
