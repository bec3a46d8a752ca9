"""Translate client errors into the status, title and advice that an error page shows."""

from __future__ import annotations

from http import HTTPStatus
from typing import Final, NamedTuple

from blumfeld.client.admin.group_offsets import GroupNotEmpty
from blumfeld.client.errors import (
    ClientError,
    Closed,
    HandshakeFailed,
    LoginFailed,
    NoBroker,
    NodeConnectionError,
    NoKafka,
    OutOfReach,
    RequestFailed,
    UnsupportedByPeer,
    WrongCluster,
)
from blumfeld.protocol.errors import ErrorCode, ProtocolError

CLUSTER_ERRORS: Final = (ClientError, NodeConnectionError, ProtocolError)
"""The exceptions that the client raises when the cluster is unreachable or rejects a request."""
_MISSING: Final = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.GROUP_ID_NOT_FOUND,
    ErrorCode.RESOURCE_NOT_FOUND,
    ErrorCode.TRANSACTIONAL_ID_NOT_FOUND,
}
_OFFLINE: Final = {ErrorCode.LEADER_NOT_AVAILABLE, ErrorCode.COORDINATOR_NOT_AVAILABLE}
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
    reason: str
    hint: str = ""


def describe_error(error: Exception, servers: str) -> Failure:
    """Convert an exception to the HTTP status, title, cause and hint that an error page shows.

    `servers` is the console's list of bootstrap servers.
    """
    cause = error if isinstance(error, LoginFailed | HandshakeFailed) else error.__cause__
    if isinstance(cause, LoginFailed | HandshakeFailed):
        hint = "Check the TLS and SASL settings in the file passed to --command-config."
        return Failure(HTTPStatus.BAD_GATEWAY, "Authentication with the cluster failed", str(cause), hint)
    if isinstance(error, WrongCluster):
        return Failure(HTTPStatus.BAD_GATEWAY, "The advertised address belongs to another cluster", str(error))
    if isinstance(error, OutOfReach):
        hint = (
            "The broker may have stopped; without an active controller, the cluster keeps listing it. If it is "
            "running, check that its advertised.listeners address is reachable from the console."
        )
        return Failure(HTTPStatus.BAD_GATEWAY, "Broker unreachable", str(error), hint)
    if isinstance(error, NoBroker | NoKafka) and isinstance(error.__cause__, Closed):
        hint = (
            "The broker may be starting or stopping; this page reloads automatically. The listener may "
            f"also require TLS or SASL: run `blumfeld doctor {servers}` to check."
        )
        return Failure(HTTPStatus.SERVICE_UNAVAILABLE, "The broker closed the connection", str(error), hint)
    if isinstance(error, NoBroker | NoKafka):
        hint = f"The console tried {servers}. This page reloads automatically when a broker responds."
        return Failure(HTTPStatus.SERVICE_UNAVAILABLE, "No broker is responding", str(error), hint)
    if isinstance(error, RequestFailed) and error.code in _MISSING:
        return Failure(
            HTTPStatus.NOT_FOUND,
            "Not found",
            str(error),
            "The requested resource may have been deleted, or its name may be misspelled.",
        )
    if isinstance(error, RequestFailed) and error.code in _FORBIDDEN:
        hint = "Add an ACL that allows this operation for the user that the console authenticates as."
        return Failure(HTTPStatus.FORBIDDEN, "Not authorized", str(error), hint)
    if isinstance(error, RequestFailed) and error.code in _OFFLINE:
        hint = "A broker may be down. This page reloads automatically."
        return Failure(HTTPStatus.SERVICE_UNAVAILABLE, "A part of the cluster is unavailable", str(error), hint)
    if isinstance(error, UnsupportedByPeer):
        return Failure(HTTPStatus.NOT_IMPLEMENTED, "The cluster's version does not support this operation", str(error))
    if isinstance(error, RequestFailed):
        return Failure(HTTPStatus.BAD_REQUEST, "The cluster rejected the request", str(error))
    if isinstance(error, GroupNotEmpty):
        return Failure(HTTPStatus.CONFLICT, "The group has active members", str(error))
    if isinstance(error, CLUSTER_ERRORS):
        return Failure(HTTPStatus.BAD_GATEWAY, "A broker did not respond", str(error))
    return Failure(HTTPStatus.BAD_REQUEST, "Invalid request", str(error))
