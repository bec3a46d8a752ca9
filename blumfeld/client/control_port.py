"""The URLs, response decoding and errors of the control port, the HTTP interface through which tests control a node.

The blocking control port client and the console's asynchronous one share this code.
"""

from __future__ import annotations

import json
from typing import Any

from blumfeld.client.errors import ClientError


class ControlError(ClientError, RuntimeError):
    """A node rejected a control port request, or its control port could not be reached."""


ControlRefused = ControlError
"""An earlier name of `ControlError`, kept for compatibility."""


def endpoint_url(node: str, control_url: str | None, endpoint: str) -> str:
    """Return the URL of an endpoint on a node's control port.

    Raises ControlError if the node has no control port.
    """
    if control_url is None:
        raise ControlError(f"{node} has no control port: start it with blumfeld.control.port=0 (0 selects a free port)")
    return f"{control_url}/{endpoint}"


def no_response(node: str, cause: Exception) -> ControlError:
    """Build the ControlError for a control port request that received no valid response."""
    return ControlError(f"the control port of {node} did not respond: {cause}")


def decode_response(node: str, status: int, body: bytes) -> Any:
    """Parse the JSON body of a control port response and return it.

    Raises ControlError if the status is not 200 or the body is not JSON.
    """
    try:
        result = json.loads(body)
    except ValueError as error:
        raise no_response(node, error) from error
    if status != 200:
        raise ControlError(f"{node}: {result['error']}")
    return result
