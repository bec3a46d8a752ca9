"""Rate limiting of log output.

Each logging statement may write `BURST` lines per `INTERVAL_S`. Further lines are dropped. The number of dropped lines
is appended to the next line that the statement is allowed to write. Neither a peer nor a bug can therefore fill a disk
with messages or tracebacks.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from typing import Final

from blumfeld.broker.network.rate_limited_log import MessageCounter

INTERVAL_S: Final = 10.0
BURST: Final = 20


class LogRateLimiter(logging.Filter):
    """A handler filter that rate-limits each logging statement, identified by its file and line number."""

    def __init__(self, monotonic: Callable[[], float] = time.monotonic) -> None:
        super().__init__()
        self._monotonic = monotonic
        self._counter = MessageCounter(BURST, INTERVAL_S)

    def filter(self, record: logging.LogRecord) -> bool:
        """Return whether to emit a log record, which is False if its statement exceeds the rate limit."""
        if hasattr(record, "is_rate_limited"):  # `RateLimitedLog` has its own limit
            return True
        is_allowed, suppressed, elapsed_s = self._counter.count((record.pathname, record.lineno), self._monotonic())
        if suppressed:
            record.msg = f"{record.getMessage()} ({suppressed} more like this in the last {elapsed_s:.0f} s)"
            record.args = None
        return is_allowed
