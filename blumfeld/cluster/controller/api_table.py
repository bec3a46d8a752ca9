"""Lists the APIs that a controller listener serves, with their handlers, in API key order.

The function that handles a request on the active controller is called a decider. Its module is imported on first use.
The versions of each API are in `protocol/versions.py`.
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
    handler_kind: HandlerKind
    decider: str = ""
    forwardable: bool = False
    """Whether brokers forward this request on behalf of clients (KIP-590)."""


def _decider_api(key: ApiKey, decider: str, *, forwardable: bool = False) -> ControllerApi:
    return ControllerApi(key, HandlerKind.DECIDER, decider, forwardable)


_ROWS = (
    ControllerApi(ApiKey.FETCH, HandlerKind.RAFT),
    ControllerApi(ApiKey.SASL_HANDSHAKE, HandlerKind.LOCAL_READ),
    ControllerApi(ApiKey.API_VERSIONS, HandlerKind.LISTENER),
    _decider_api(ApiKey.CREATE_TOPICS, "create_topics:create_topics", forwardable=True),
    _decider_api(ApiKey.DELETE_TOPICS, "delete_topics:delete_topics", forwardable=True),
    ControllerApi(ApiKey.DESCRIBE_ACLS, HandlerKind.LOCAL_READ),
    _decider_api(ApiKey.CREATE_ACLS, "acls:create_acls", forwardable=True),
    _decider_api(ApiKey.DELETE_ACLS, "acls:delete_acls", forwardable=True),
    ControllerApi(ApiKey.DESCRIBE_CONFIGS, HandlerKind.LOCAL_READ),
    _decider_api(ApiKey.ALTER_CONFIGS, "alter_configs:alter_configs", forwardable=True),
    ControllerApi(ApiKey.SASL_AUTHENTICATE, HandlerKind.LOCAL_READ),
    _decider_api(ApiKey.CREATE_PARTITIONS, "create_partitions:create_partitions", forwardable=True),
    _decider_api(ApiKey.CREATE_DELEGATION_TOKEN, "delegation_tokens:create_delegation_token", forwardable=True),
    _decider_api(ApiKey.RENEW_DELEGATION_TOKEN, "delegation_tokens:renew_delegation_token", forwardable=True),
    _decider_api(ApiKey.EXPIRE_DELEGATION_TOKEN, "delegation_tokens:expire_delegation_token", forwardable=True),
    ControllerApi(ApiKey.DESCRIBE_DELEGATION_TOKEN, HandlerKind.LOCAL_READ),
    _decider_api(ApiKey.ELECT_LEADERS, "elections:elect_leaders", forwardable=True),
    _decider_api(ApiKey.INCREMENTAL_ALTER_CONFIGS, "alter_configs:incremental_alter_configs", forwardable=True),
    _decider_api(ApiKey.ALTER_PARTITION_REASSIGNMENTS, "reassignments:alter_partition_reassignments", forwardable=True),
    _decider_api(ApiKey.LIST_PARTITION_REASSIGNMENTS, "reassignments:list_partition_reassignments", forwardable=True),
    _decider_api(ApiKey.ALTER_CLIENT_QUOTAS, "alter_client_quotas:alter_client_quotas", forwardable=True),
    ControllerApi(ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS, HandlerKind.LOCAL_READ),
    _decider_api(ApiKey.ALTER_USER_SCRAM_CREDENTIALS, "scram_users:alter_user_scram_credentials", forwardable=True),
    ControllerApi(ApiKey.VOTE, HandlerKind.RAFT),
    ControllerApi(ApiKey.BEGIN_QUORUM_EPOCH, HandlerKind.RAFT),
    ControllerApi(ApiKey.END_QUORUM_EPOCH, HandlerKind.RAFT),
    ControllerApi(ApiKey.DESCRIBE_QUORUM, HandlerKind.RAFT, forwardable=True),
    _decider_api(ApiKey.ALTER_PARTITION, "alter_partition:alter_partition"),
    _decider_api(ApiKey.UPDATE_FEATURES, "update_features:update_features", forwardable=True),
    ControllerApi(ApiKey.ENVELOPE, HandlerKind.LISTENER),
    ControllerApi(ApiKey.FETCH_SNAPSHOT, HandlerKind.RAFT),
    ControllerApi(ApiKey.DESCRIBE_CLUSTER, HandlerKind.LOCAL_READ),
    _decider_api(ApiKey.BROKER_REGISTRATION, "brokers:register_broker"),
    _decider_api(ApiKey.BROKER_HEARTBEAT, "brokers:heartbeat"),
    _decider_api(ApiKey.UNREGISTER_BROKER, "brokers:unregister_broker", forwardable=True),
    _decider_api(ApiKey.ALLOCATE_PRODUCER_IDS, "producer_ids:allocate_producer_ids"),
    _decider_api(ApiKey.CONTROLLER_REGISTRATION, "controllers:register_controller"),
    _decider_api(ApiKey.ASSIGN_REPLICAS_TO_DIRS, "assign_directories:assign_replicas_to_dirs"),
    ControllerApi(ApiKey.ADD_RAFT_VOTER, HandlerKind.RAFT, forwardable=True),
    ControllerApi(ApiKey.REMOVE_RAFT_VOTER, HandlerKind.RAFT, forwardable=True),
    ControllerApi(ApiKey.UPDATE_RAFT_VOTER, HandlerKind.RAFT),
    _decider_api(ApiKey.UNREGISTER_CONTROLLER, "controllers:unregister_controller", forwardable=True),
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
