"""A synchronous client for a node's control port, as in `cluster.control(1).call("faults")`.

Each request uses a new connection.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Any, Final
from urllib.parse import urlsplit

from blumfeld.client.control_port import ControlError, ControlRefused, decode_response, endpoint_url, no_response
from blumfeld.env.unpatched import http_client

__all__ = ["Control", "ControlError", "ControlRefused"]

TIMEOUT_S: Final = 60.0


class Control:
    """The client for one node's control port, available from `Cluster.control`.

    Args:
        url: The port's URL from the `control` key of the ready file, or None if the node has no control port.
        who: The node's name in error messages.
        is_paused: Returns whether the node's process is paused and therefore cannot respond.
    """

    def __init__(
        self,
        url: str | None,
        who: str = "the node",
        is_paused: Callable[[], bool] = lambda: False,
        _advice: Callable[[], str] = lambda: "",
    ) -> None:
        self.url = url
        self.timeout_s = TIMEOUT_S
        self._name = who
        self._is_paused = is_paused
        self._advice = _advice
        """Returns the fix for a node that does not respond, if one is known."""

    def call(self, verb: str, /, **arguments: Any) -> Any:
        """Call a control port endpoint and wait for its response.

        Args:
            verb: The endpoint's path, such as `"faults/add"`. The endpoint `"openapi"` describes all endpoints.
            **arguments: The endpoint's arguments.

        Returns:
            The decoded JSON response.

        Raises:
            ControlError: If the node is paused, is unreachable or rejects the request.
        """
        if self._is_paused():
            raise ControlError(f"{self._name} is paused and cannot respond: call resume() first")
        return self._request(verb, arguments, wait_for_response=True)

    def send(self, verb: str, /, **arguments: Any) -> Any:
        """Call a control port endpoint, without waiting for the response if the node is paused.

        A paused node handles the request when it resumes.

        Returns:
            The decoded JSON response, or None if the node is paused.

        Raises:
            ControlError: If the node is unreachable or rejects the request.
        """
        return self._request(verb, arguments, wait_for_response=not self._is_paused())

    # Earlier names, kept for compatibility.
    ask = call
    tell = send

    def _request(self, verb: str, arguments: dict[str, Any], *, wait_for_response: bool) -> Any:
        with self._sent(verb, arguments) as read_response:
            return read_response() if wait_for_response else None

    @contextmanager
    def _sent(self, verb: str, arguments: dict[str, Any]) -> Iterator[Callable[[], Any]]:
        """Send a request, and yield the function that reads its response."""

        def read_response() -> Any:
            response = connection.getresponse()
            return decode_response(self._name, response.status, response.read())

        url = urlsplit(endpoint_url(self._name, self.url, verb))
        connection = http_client().HTTPConnection(url.hostname or "", url.port, timeout=self.timeout_s)
        try:
            body = json.dumps(arguments).encode()
            connection.request("POST", url.path, body, {"Content-Type": "application/json"})
            yield read_response
        except OSError as error:
            if advice := self._advice():
                raise ControlError(f"{no_response(self._name, error)}. {advice}") from error
            raise no_response(self._name, error) from error
        finally:
            connection.close()


def call_each(controls: Sequence[Control], verb: str, /, **arguments: Any) -> list[Any]:
    """Return the responses of the nodes that respond. The requests are sent first, so that the nodes work at once."""
    readers: list[Callable[[], Any]] = []
    responses = []
    with suppress(Exception), ExitStack() as connections:  # a test's mocks can raise anything
        for control in controls:
            if type(control) is not Control:  # another class can have its own `call`
                readers.append(partial(control.call, verb, **arguments))
            elif not control._is_paused():
                with suppress(Exception):
                    readers.append(connections.enter_context(control._sent(verb, arguments)))
        for read_response in readers:
            with suppress(Exception):
                responses.append(read_response())
    return responses
