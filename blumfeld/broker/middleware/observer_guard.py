"""Keep the errors of code that only observes requests away from the clients.

Invariant: such code runs inside an `ObserverGuard`, and the request's handler runs outside it. An observer therefore
never changes a response or closes a connection, and never hides an error of the handler.
"""

from __future__ import annotations

import logging
from typing import Final

_log = logging.getLogger("blumfeld.broker")

FAILED_TO_OBSERVE: Final = "failed to observe a request"
MAX_LOGGED_FAILURES: Final = 100


class ObserverGuard:
    """A reusable context manager that logs, counts and suppresses the exceptions of one observer."""

    def __init__(self, observer_name: str) -> None:
        self._observer_name = observer_name
        self.failures = 0

    def __enter__(self) -> None:
        pass

    def __exit__(self, error_type: object, error: BaseException | None, traceback: object) -> bool:
        if not isinstance(error, Exception):
            return False
        self.failures += 1
        if self.failures > MAX_LOGGED_FAILURES:
            return True
        _log.error(
            "The %s %s, so its results are incomplete: %r. The client is not affected. Please report this bug",
            self._observer_name,
            FAILED_TO_OBSERVE,
            error,
            exc_info=error,
        )
        return True
