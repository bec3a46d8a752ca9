"""Defines the context of a controller request: the API version and the client's identity.

A broker forwards a client's request in an Envelope, or passes it directly if the controller is in the same process. In
both cases the context describes the client, not the broker.
"""

from __future__ import annotations

from typing import NamedTuple

from blumfeld.security.principal import ANONYMOUS, Principal


class ControllerContext(NamedTuple):
    """The API version, identity and connection of a request to the controller.

    Args:
        api_version: The request version, which affects error codes and the shape of the response.
        principal: The client's principal, as authenticated by the forwarding broker.
        client_host: The client's IP address.
        client_id: The client ID from the request header.
        forwarded: Whether a broker forwarded the request on behalf of a client.
        listener: The controller listener that received the request; empty for an in-process call.
        connection_id: The connection that carried the request; -1 for an in-process call. Heartbeats use it to
            associate a broker with a connection.
    """

    api_version: int
    principal: Principal = ANONYMOUS
    client_host: str = ""
    client_id: str = ""
    forwarded: bool = False
    listener: str = ""
    connection_id: int = -1
