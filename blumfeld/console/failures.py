"""Translate client errors into the status, title and advice that an error page shows."""

from __future__ import annotations

from http import HTTPStatus
from typing import Final, NamedTuple

from blumfeld.client.admin.group_offsets import HasMembers
from blumfeld.client.errors import (
    ClientError,
    Closed,
    HandshakeFailed,
    LinkError,
    LoginFailed,
    NoBroker,
    NoKafka,
    OutOfReach,
    RequestFailed,
    UnsupportedByPeer,
)
from blumfeld.protocol.errors import ErrorCode, ProtocolError

TROUBLES: Final = (ClientError, LinkError, ProtocolError)
"""The exceptions that the client raises when the cluster is unreachable or rejects a request."""
_MISSING: Final = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.GROUP_ID_NOT_FOUND,
    ErrorCode.RESOURCE_NOT_FOUND,
    ErrorCode.TRANSACTIONAL_ID_NOT_FOUND,
}
_FORBIDDEN: Final = {
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ErrorCode.GROUP_AUTHORIZATION_FAILED,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
}


class Failure(NamedTuple):
    """An error as a page shows it: the HTTP status, a title, the cause and an optional hint."""

    status: HTTPStatus
    title: str
    why: str
    cure: str = ""


def explained(error: Exception, servers: str) -> Failure:
    """Describe an exception for display. `servers` is the console's list of bootstrap servers."""
    refused = error if isinstance(error, LoginFailed | HandshakeFailed) else error.__cause__
    if isinstance(refused, LoginFailed | HandshakeFailed):
        cure = "How the console gets in is in the file that it was given by --command-config."
        return Failure(HTTPStatus.BAD_GATEWAY, "The cluster does not let the console in", str(refused), cure)
    if isinstance(error, OutOfReach):
        cure = "If it runs, its advertised.listeners must name an address that can be reached from here."
        return Failure(HTTPStatus.BAD_GATEWAY, "A broker cannot be reached", str(error), cure)
    if isinstance(error, NoBroker | NoKafka) and isinstance(error.__cause__, Closed):
        cure = (
            "It may be starting or stopping: this page comes back by itself. A listener with TLS or a login ends"
            f" connections so, too: `blumfeld doctor {servers}` says what it wants."
        )
        return Failure(HTTPStatus.SERVICE_UNAVAILABLE, "The broker hung up", str(error), cure)
    if isinstance(error, NoBroker | NoKafka):
        cure = f"Asked was {servers}. This page comes back by itself as soon as a broker answers there."
        return Failure(HTTPStatus.SERVICE_UNAVAILABLE, "No broker answers", str(error), cure)
    if isinstance(error, RequestFailed) and error.code in _MISSING:
        return Failure(HTTPStatus.NOT_FOUND, "It is not there", str(error), "It may have been deleted, or never was.")
    if isinstance(error, RequestFailed) and error.code in _FORBIDDEN:
        cure = "ACLs of the cluster say what the user may do as whom the console logs in."
        return Failure(HTTPStatus.FORBIDDEN, "The cluster does not allow it", str(error), cure)
    if isinstance(error, UnsupportedByPeer):
        return Failure(HTTPStatus.NOT_IMPLEMENTED, "This cluster is too old for that", str(error))
    if isinstance(error, RequestFailed):
        return Failure(HTTPStatus.BAD_REQUEST, "The cluster refused", str(error))
    if isinstance(error, HasMembers):
        return Failure(HTTPStatus.CONFLICT, "Somebody is in the group", str(error))
    if isinstance(error, TROUBLES):
        return Failure(HTTPStatus.BAD_GATEWAY, "A broker did not answer", str(error))
    return Failure(HTTPStatus.BAD_REQUEST, "That cannot be done", str(error))
