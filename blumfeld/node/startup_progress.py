"""Log messages that explain what a node is waiting for or loading.

The messages about a wait repeat at increasing intervals, and a final message reports its end. Short waits, such as an
election or a simultaneous start of several nodes, are not logged.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from blumfeld.storage.log_manager import LogManager

_log = logging.getLogger("blumfeld")

LOG_DELAYS_S: Final = (1.0, 5.0, 20.0, 60.0)
"""The delays before the first, second and later messages. The last delay repeats."""
LONG_WAIT_S: Final = 30.0
"""The duration from which a wait is unlikely to be part of a normal start or stop of a cluster."""


def describe_logs(logs: LogManager) -> str:
    """Return how far a log manager has got with opening its logs."""
    opened = sum(directory.opened_logs for directory in logs.directories)
    found = sum(directory.found_logs for directory in logs.directories)
    recovered_mib = sum(directory.recovered_bytes for directory in logs.directories) >> 20
    recovery = f" ({recovered_mib:,} MiB recovered after an unclean shutdown)" if recovered_mib else ""
    return f"opening the partition logs, {opened:,} of {found:,}{recovery}"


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

    @property
    def is_long(self) -> bool:
        """Whether the current wait has lasted for at least `LONG_WAIT_S`."""
        return self._since is not None and self._monotonic() - self._since >= LONG_WAIT_S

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
