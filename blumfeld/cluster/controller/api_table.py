"""Lists the APIs that a controller listener serves, with their versions and handlers, in API key order.

The function that handles a request on the active controller is called a decider. Its module is imported on first use.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Mapping
from enum import Enum
from functools import cache
from types import MappingProxyType
from typing import Any, NamedTuple, cast

from blumfeld.cluster.controller.decision import ControllerState, Decision
from blumfeld.protocol.keys import ApiKey

Decider = Callable[[ControllerState, Any], Decision[Any]]


class HandlerKind(Enum):
    """The kinds of component that can handle a request on a controller listener."""

    DECIDER = "the active controller, which responds once its records are committed"
    RAFT = "the local Raft replica"
    LOCAL_READ = "the local node, using committed metadata"
    LISTENER = "the listener, for version negotiation and envelopes"


class ControllerApi(NamedTuple):
    """An API that the controller listener serves.

    `decider` names the handler function as "module:function", relative to the `api` package.
    """

    key: ApiKey
    first_version: int
    last_version: int
    handler_kind: HandlerKind
    decider: str = ""
    forwardable: bool = False
    """Whether brokers forward this request on behalf of clients (KIP-590)."""


def _decider_api(key: ApiKey, first: int, last: int, decider: str, *, forwardable: bool = False) -> ControllerApi:
    return ControllerApi(key, first, last, HandlerKind.DECIDER, decider, forwardable)


_ROWS = (
    ControllerApi(ApiKey.FETCH, 4, 18, HandlerKind.RAFT),
    ControllerApi(ApiKey.SASL_HANDSHAKE, 0, 1, HandlerKind.LOCAL_READ),
    ControllerApi(ApiKey.API_VERSIONS, 0, 5, HandlerKind.LISTENER),
    _decider_api(ApiKey.CREATE_TOPICS, 2, 7, "create_topics:create_topics", forwardable=True),
    _decider_api(ApiKey.DELETE_TOPICS, 1, 6, "delete_topics:delete_topics", forwardable=True),
    ControllerApi(ApiKey.DESCRIBE_ACLS, 1, 3, HandlerKind.LOCAL_READ),
    _decider_api(ApiKey.CREATE_ACLS, 1, 3, "acls:create_acls", forwardable=True),
    _decider_api(ApiKey.DELETE_ACLS, 1, 3, "acls:delete_acls", forwardable=True),
    ControllerApi(ApiKey.DESCRIBE_CONFIGS, 1, 4, HandlerKind.LOCAL_READ),
    _decider_api(ApiKey.ALTER_CONFIGS, 0, 2, "alter_configs:alter_configs", forwardable=True),
    ControllerApi(ApiKey.SASL_AUTHENTICATE, 0, 2, HandlerKind.LOCAL_READ),
    _decider_api(ApiKey.CREATE_PARTITIONS, 0, 3, "create_partitions:create_partitions", forwardable=True),
    _decider_api(ApiKey.CREATE_DELEGATION_TOKEN, 1, 3, "delegation_tokens:create_delegation_token", forwardable=True),
    _decider_api(ApiKey.RENEW_DELEGATION_TOKEN, 1, 2, "delegation_tokens:renew_delegation_token", forwardable=True),
    _decider_api(ApiKey.EXPIRE_DELEGATION_TOKEN, 1, 2, "delegation_tokens:expire_delegation_token", forwardable=True),
    ControllerApi(ApiKey.DESCRIBE_DELEGATION_TOKEN, 1, 3, HandlerKind.LOCAL_READ),
    _decider_api(ApiKey.ELECT_LEADERS, 0, 2, "elections:elect_leaders", forwardable=True),
    _decider_api(ApiKey.INCREMENTAL_ALTER_CONFIGS, 0, 1, "alter_configs:incremental_alter_configs", forwardable=True),
    _decider_api(
        ApiKey.ALTER_PARTITION_REASSIGNMENTS, 0, 1, "reassignments:alter_partition_reassignments", forwardable=True
    ),
    _decider_api(
        ApiKey.LIST_PARTITION_REASSIGNMENTS, 0, 0, "reassignments:list_partition_reassignments", forwardable=True
    ),
    _decider_api(ApiKey.ALTER_CLIENT_QUOTAS, 0, 1, "alter_client_quotas:alter_client_quotas", forwardable=True),
    ControllerApi(ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS, 0, 0, HandlerKind.LOCAL_READ),
    _decider_api(
        ApiKey.ALTER_USER_SCRAM_CREDENTIALS, 0, 0, "scram_users:alter_user_scram_credentials", forwardable=True
    ),
    ControllerApi(ApiKey.VOTE, 0, 2, HandlerKind.RAFT),
    ControllerApi(ApiKey.BEGIN_QUORUM_EPOCH, 0, 1, HandlerKind.RAFT),
    ControllerApi(ApiKey.END_QUORUM_EPOCH, 0, 1, HandlerKind.RAFT),
    ControllerApi(ApiKey.DESCRIBE_QUORUM, 0, 2, HandlerKind.RAFT, forwardable=True),
    _decider_api(ApiKey.ALTER_PARTITION, 2, 3, "alter_partition:alter_partition"),
    _decider_api(ApiKey.UPDATE_FEATURES, 0, 2, "update_features:update_features", forwardable=True),
    ControllerApi(ApiKey.ENVELOPE, 0, 0, HandlerKind.LISTENER),
    ControllerApi(ApiKey.FETCH_SNAPSHOT, 0, 1, HandlerKind.RAFT),
    ControllerApi(ApiKey.DESCRIBE_CLUSTER, 0, 2, HandlerKind.LOCAL_READ),
    _decider_api(ApiKey.BROKER_REGISTRATION, 0, 4, "brokers:register_broker"),
    _decider_api(ApiKey.BROKER_HEARTBEAT, 0, 2, "brokers:heartbeat"),
    _decider_api(ApiKey.UNREGISTER_BROKER, 0, 0, "brokers:unregister_broker", forwardable=True),
    _decider_api(ApiKey.ALLOCATE_PRODUCER_IDS, 0, 0, "producer_ids:allocate_producer_ids"),
    _decider_api(ApiKey.CONTROLLER_REGISTRATION, 0, 0, "controllers:register_controller"),
    _decider_api(ApiKey.ASSIGN_REPLICAS_TO_DIRS, 0, 0, "assign_directories:assign_replicas_to_dirs"),
    ControllerApi(ApiKey.ADD_RAFT_VOTER, 0, 1, HandlerKind.RAFT, forwardable=True),
    ControllerApi(ApiKey.REMOVE_RAFT_VOTER, 0, 0, HandlerKind.RAFT, forwardable=True),
    ControllerApi(ApiKey.UPDATE_RAFT_VOTER, 0, 0, HandlerKind.RAFT),
    _decider_api(ApiKey.UNREGISTER_CONTROLLER, 0, 0, "controllers:unregister_controller", forwardable=True),
)

CONTROLLER_APIS: Mapping[ApiKey, ControllerApi] = MappingProxyType({row.key: row for row in _ROWS})


@cache
def decider(key: ApiKey) -> Decider | None:
    """Return the function that handles an API on the active controller.

    Return None if another component handles the API.
    """
    row = CONTROLLER_APIS.get(key)
    if row is None or row.handler_kind is not HandlerKind.DECIDER:
        return None
    module, _, name = row.decider.partition(":")
    return cast("Decider", getattr(importlib.import_module(f"blumfeld.cluster.controller.api.{module}"), name))
