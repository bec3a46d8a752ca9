"""The errors raised by requests to another node."""

from __future__ import annotations


class NodeConnectionError(Exception):
    """The base class of errors in which no response was received from the other node."""


class Unreachable(NodeConnectionError):
    """A connection could not be established."""


class Refused(Unreachable):
    """The host refused the TCP connection, because no process is listening on the port."""


class Closed(NodeConnectionError):
    """The connection was lost or closed while a request was in flight."""


class TimedOut(NodeConnectionError):
    """The other node accepted the connection but did not respond in time."""


class HandshakeFailed(NodeConnectionError):
    """The TLS handshake failed, usually because one side does not trust the other's certificate."""


class LoginFailed(NodeConnectionError):
    """SASL authentication with the other node failed."""


class UnsupportedByPeer(NodeConnectionError):
    """The other node does not support the request in any version that this client can send."""
