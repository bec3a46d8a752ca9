"""ACL authorization middleware, with one guard function per API.

A guard is the function that checks the ACLs for one API. Each guard is named after its API, and `_FAMILIES` lists the
module that defines it. A guard removes the unauthorized parts of a request, passes the rest to the handler, and merges
the errors into the response in request order. If a whole response depends on the principal, as with a fetch session or
a list of all topics, the handler does the check itself. For that purpose, this middleware stores the client's
permissions in `context.access`.

Invariant: an API that has no guard and is not listed in `UNGUARDED_APIS` is not served, so a missing guard cannot grant
access. Super users bypass all guards.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, TypeAlias

from blumfeld.broker.middleware.authorization.authorized_request import AuthorizedRequest
from blumfeld.broker.middleware.chain import Middleware
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from blumfeld.broker.request_types import Context, Handler
    from blumfeld.security.authorizer import Authorizer

Guard: TypeAlias = Callable[[AuthorizedRequest[Any]], Any]

PRE_AUTHENTICATION_APIS = frozenset({ApiKey.API_VERSIONS, ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE})

UNGUARDED_APIS = PRE_AUTHENTICATION_APIS | frozenset(
    {
        ApiKey.GET_TELEMETRY_SUBSCRIPTIONS,
        ApiKey.PUSH_TELEMETRY,
        # Brokers forward these, and the controller authorizes them:
        ApiKey.CREATE_TOPICS,
        ApiKey.DELETE_TOPICS,
        ApiKey.CREATE_ACLS,
        ApiKey.DELETE_ACLS,
        ApiKey.CREATE_PARTITIONS,
        ApiKey.ELECT_LEADERS,
        ApiKey.ALTER_PARTITION_REASSIGNMENTS,
        ApiKey.LIST_PARTITION_REASSIGNMENTS,
        ApiKey.ALTER_CLIENT_QUOTAS,
        ApiKey.ALTER_USER_SCRAM_CREDENTIALS,
        ApiKey.UPDATE_FEATURES,
        ApiKey.UNREGISTER_BROKER,
        ApiKey.UNREGISTER_CONTROLLER,
        ApiKey.DESCRIBE_QUORUM,
        ApiKey.ADD_RAFT_VOTER,
        ApiKey.REMOVE_RAFT_VOTER,
        ApiKey.CREATE_DELEGATION_TOKEN,
        ApiKey.RENEW_DELEGATION_TOKEN,
        ApiKey.EXPIRE_DELEGATION_TOKEN,
    }
)
"""The APIs that a broker accepts from any connected client."""

_FAMILIES: Mapping[str, tuple[ApiKey, ...]] = {
    "records": (
        ApiKey.PRODUCE,
        ApiKey.FETCH,
        ApiKey.LIST_OFFSETS,
        ApiKey.OFFSET_FOR_LEADER_EPOCH,
        ApiKey.DELETE_RECORDS,
        ApiKey.DESCRIBE_PRODUCERS,
    ),
    "groups": (
        ApiKey.FIND_COORDINATOR,
        ApiKey.JOIN_GROUP,
        ApiKey.SYNC_GROUP,
        ApiKey.HEARTBEAT,
        ApiKey.LEAVE_GROUP,
        ApiKey.CONSUMER_GROUP_HEARTBEAT,
        ApiKey.SHARE_GROUP_HEARTBEAT,
        ApiKey.STREAMS_GROUP_HEARTBEAT,
        ApiKey.STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE,
        ApiKey.LIST_GROUPS,
        ApiKey.DELETE_GROUPS,
        ApiKey.DESCRIBE_GROUPS,
        ApiKey.CONSUMER_GROUP_DESCRIBE,
        ApiKey.SHARE_GROUP_DESCRIBE,
        ApiKey.STREAMS_GROUP_DESCRIBE,
    ),
    "offsets": (
        ApiKey.OFFSET_COMMIT,
        ApiKey.TXN_OFFSET_COMMIT,
        ApiKey.OFFSET_FETCH,
        ApiKey.OFFSET_DELETE,
        ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS,
        ApiKey.ALTER_SHARE_GROUP_OFFSETS,
        ApiKey.DELETE_SHARE_GROUP_OFFSETS,
    ),
    "transactions": (
        ApiKey.INIT_PRODUCER_ID,
        ApiKey.ADD_PARTITIONS_TO_TXN,
        ApiKey.ADD_OFFSETS_TO_TXN,
        ApiKey.END_TXN,
        ApiKey.WRITE_TXN_MARKERS,
        ApiKey.DESCRIBE_TRANSACTIONS,
        ApiKey.LIST_TRANSACTIONS,
    ),
    "shares": (
        ApiKey.SHARE_FETCH,
        ApiKey.SHARE_ACKNOWLEDGE,
        ApiKey.INITIALIZE_SHARE_GROUP_STATE,
        ApiKey.READ_SHARE_GROUP_STATE,
        ApiKey.WRITE_SHARE_GROUP_STATE,
        ApiKey.DELETE_SHARE_GROUP_STATE,
        ApiKey.READ_SHARE_GROUP_STATE_SUMMARY,
    ),
    "cluster": (
        ApiKey.METADATA,
        ApiKey.DESCRIBE_TOPIC_PARTITIONS,
        ApiKey.DESCRIBE_CLUSTER,
        ApiKey.DESCRIBE_CONFIGS,
        ApiKey.ALTER_CONFIGS,
        ApiKey.INCREMENTAL_ALTER_CONFIGS,
        ApiKey.LIST_CONFIG_RESOURCES,
        ApiKey.DESCRIBE_ACLS,
        ApiKey.DESCRIBE_LOG_DIRS,
        ApiKey.ALTER_REPLICA_LOG_DIRS,
        ApiKey.DESCRIBE_CLIENT_QUOTAS,
        ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS,
        ApiKey.DESCRIBE_DELEGATION_TOKEN,
    ),
}
"""The table that lists, for each authorization module, the APIs whose ACL checks it contains."""

_MODULES = {key: module for module, keys in _FAMILIES.items() for key in keys}


class Authorization(Middleware):
    """The middleware that checks the ACLs of requests to a broker listener.

    The module with an API's checks is imported on first use.
    """

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        return handler if key in UNGUARDED_APIS else with_guard(handler, load_guard(key), self._authorizer)


def load_guard(key: ApiKey) -> Guard:
    """Import and return the function that checks the ACLs for an API."""
    module = importlib.import_module(f"blumfeld.broker.middleware.authorization.{_MODULES[key]}")
    guard: Guard = getattr(module, key.name.lower())
    return guard


def with_guard(handler: Handler, guard: Guard, authorizer: Authorizer) -> Handler:
    """Wrap a handler so that the ACLs are checked before each request is handled."""
    access_of = authorizer.permissions_for

    def handle(subject: Any, context: Context, request: Any) -> Any:
        peer = context.peer
        access = context.access = access_of(peer.principal, peer.host)
        if access is None:
            return handler(subject, context, request)
        return guard(AuthorizedRequest(access, subject, context, request, handler))

    return handle
