"""A broker's control port, as a test asks it: `cluster.control(1).ask("faults")`.

Synchronous, a connection for each question. Knows no verb.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from http.client import HTTPConnection
from typing import Any, Final
from urllib.parse import urlsplit

from blumfeld.client.control_port import ControlRefused, decode_response, endpoint_url, no_response

__all__ = ["Control", "ControlRefused"]

TIMEOUT_S: Final = 60.0


class Control:
    """One node's port.

    Args:
        url: where it listens, as the ready file has it (`control`); None: it has no port.
        who: what the node is called where something goes wrong.
        is_paused: whether its process stands still, so that nobody waits for an answer.
    """

    def __init__(self, url: str | None, who: str = "the node", is_paused: Callable[[], bool] = lambda: False) -> None:
        self.url = url
        self._who = who
        self._is_paused = is_paused

    def ask(self, verb: str, /, **arguments: Any) -> Any:
        """Ask a verb of `blumfeld.control.routes`; what it answers. Raises ControlRefused, which says why not."""
        if self._is_paused():
            raise ControlRefused(f"{self._who} is paused: resume() lets it answer")
        return self._asked(verb, arguments, is_answered=True)

    def tell(self, verb: str, /, **arguments: Any) -> Any:
        """As `ask`; but what a paused node is told it does when it goes on, and nobody hears of that: None."""
        return self._asked(verb, arguments, is_answered=not self._is_paused())

    def _asked(self, verb: str, arguments: dict[str, Any], *, is_answered: bool) -> Any:
        place = urlsplit(endpoint_url(self._who, self.url, verb))
        connection = HTTPConnection(place.hostname or "", place.port, timeout=TIMEOUT_S)
        try:
            body = json.dumps(arguments).encode()
            connection.request("POST", place.path, body, {"Content-Type": "application/json"})
            if not is_answered:
                return None
            answer = connection.getresponse()
            return decode_response(self._who, answer.status, answer.read())
        except OSError as error:
            raise no_response(self._who, error) from error
        finally:
            connection.close()
