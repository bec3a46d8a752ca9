"""Log messages that explain what a node is waiting for.

The messages repeat at increasing intervals, and a final message reports the end of the wait. Short waits, such as an
election or a simultaneous start of several nodes, are not logged.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

_log = logging.getLogger("blumfeld")

LOG_DELAYS_S: Final = (1.0, 5.0, 20.0, 60.0)
"""The delays before the first, second and later messages. The last delay repeats."""


class WaitLogger:
    """A helper that logs what a node is waiting for, at increasing intervals.

    Args:
        describe_wait: Returns a description of the current wait, or None if the node is not waiting.
        monotonic: Returns monotonic time in seconds.
    """

    def __init__(self, describe_wait: Callable[[], str | None], monotonic: Callable[[], float]) -> None:
        self._describe_wait = describe_wait
        self._monotonic = monotonic
        self._since: float | None = None
        self._message_count = 0
        self._next = 0.0

    def poll(self) -> None:
        """Log the current wait if a message is due. Call this periodically."""
        description = self._describe_wait()
        now = self._monotonic()
        if description is None:
            if self._since is not None and self._message_count:
                _log.warning("Finished waiting for the metadata quorum after %.0f s", now - self._since)
            self._since = None
        elif self._since is None:
            self._since, self._message_count, self._next = now, 0, now + LOG_DELAYS_S[0]
        elif now >= self._next:
            self._message_count += 1
            self._next = now + LOG_DELAYS_S[min(self._message_count, len(LOG_DELAYS_S) - 1)]
            _log.warning("Waiting for %s", description)
