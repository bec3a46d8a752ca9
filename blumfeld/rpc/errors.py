"""The errors raised by requests to another node."""

from __future__ import annotations


class LinkError(Exception):
    """The base class of errors in which no response was received from the other node."""


class Unreachable(LinkError):
    """A connection could not be established."""


class Refused(Unreachable):
    """The host refused the TCP connection, because no process is listening on the port."""


class Closed(LinkError):
    """The connection was lost or closed while a request was in flight."""


class TimedOut(LinkError):
    """The other node accepted the connection but did not respond in time."""


class HandshakeFailed(LinkError):
    """The TLS handshake failed, usually because one side does not trust the other's certificate."""


class LoginFailed(LinkError):
    """SASL authentication with the other node failed."""


class UnsupportedByPeer(LinkError):
    """The other node does not support the request in any version that this client can send."""
