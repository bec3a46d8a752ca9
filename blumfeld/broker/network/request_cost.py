"""Predict, per connection and API key, whether a request will take under 0.5 ms.

The prediction comes from the connection's earlier requests. Without history it is based on the request's size, because
slow requests, such as a fetch of many partitions, tend to be large. The exception is Produce, which is initially
predicted to be fast at any size.

A measurement covers a whole turn (one run of the connection by the scheduler) and is attributed to the API of the
turn's last request. Timings use wall time, so preemption can make a fast turn look slow. One fast turn therefore marks
an API as fast, but only several consecutive slow turns mark that API as slow again.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from typing import Final

from blumfeld.protocol.keys import ApiKey

QUICK_S: Final = 0.0005
SLOW_REQUESTS_THRESHOLD: Final = 4
"""The number of consecutive slow requests after which a fast API is marked as slow."""
SHORT_BYTES: Final = 1000
"""The maximum size of a request that is assumed to be fast.

The assumption applies until the connection has timings for the request's API. A Fetch request with 30 partitions is
larger than this.
"""


class RequestCostPredictor:
    """A predictor of whether a connection's next request will be fast, based on its earlier requests."""

    __slots__ = ("_long", "_long_turns", "_quick")

    def __init__(self) -> None:
        # Produce starts as quick because the first request is often slow: it creates the partition's files. In the slow
        # queue of a busy broker, a producer's requests pile up, which makes its later turns slow too.
        self._quick = 1 << ApiKey.PRODUCE
        self._long = 0  # both have one bit per API key; a key with neither bit has not been measured
        self._long_turns = 0  # consecutive slow requests

    def is_quick(self, key: int, size: int) -> bool:
        """Return whether a request with this API key and size will probably be fast."""
        return self._quick >> key & 1 == 1 or (size <= SHORT_BYTES and not self._long >> key & 1)

    def record(self, key: int, time_s: float) -> None:
        """Update the fast or slow prediction for an API key from a measured processing time.

        One fast measurement marks the API as fast. An API that is marked as fast becomes slow only after
        `SLOW_REQUESTS_THRESHOLD` consecutive slow measurements on the connection. An API that is not marked as fast
        becomes slow after one slow measurement.
        """
        if time_s < QUICK_S:
            self._quick |= 1 << key
            self._long_turns = 0
        else:
            self._long_turns += 1
            if self._long_turns >= SLOW_REQUESTS_THRESHOLD or not self._quick >> key & 1:
                self._quick &= ~(1 << key)
                self._long |= 1 << key
