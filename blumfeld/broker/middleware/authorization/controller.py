"""ACL authorization for controller requests.

Requests reach this module from the controller listener, in an Envelope from a broker, or directly from a broker in the
controller's own process. A forwarded request is authorized as the original client, and any other request as the
principal of its connection. Requests that this node makes on its own behalf are not checked.

Requests that do not concern topics, groups, configs or delegation tokens are authorized against the cluster resource.
`CLUSTER_OPERATION_BY_API` lists the ACL operation that each one requires. Inter-node and Raft requests require
CLUSTER_ACTION.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Mapping
from copy import copy
from typing import TYPE_CHECKING, Any, Final, cast

from blumfeld.broker.middleware.authorization import PRE_AUTHENTICATION_APIS, Guard, load_guard, with_guard
from blumfeld.broker.middleware.authorization.authorized_request import (
    AuthorizedRequest,
    merge_in_order,
    split_authorized,
)
from blumfeld.broker.middleware.authorization.cluster import authorize_config_changes
from blumfeld.broker.middleware.chain import Middleware
from blumfeld.cluster.controller.api_table import CONTROLLER_APIS, HandlerKind
from blumfeld.cluster.controller.error_responses import error_response
from blumfeld.cluster.membership.controller_channel import is_not_controller_error
from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import METADATA_TOPIC
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.create_partitions import CreatePartitionsResponse
from blumfeld.protocol.messages.create_topics import CreateTopicsResponse
from blumfeld.protocol.messages.delete_topics import DeleteTopicsResponse
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.protocol.versions import FETCH_TOPIC_ID_VERSION
from blumfeld.security.acls import CLUSTER_NAME, Operation, ResourceType
from blumfeld.security.principal import ANONYMOUS

if TYPE_CHECKING:
    from blumfeld.broker.request_types import Handler
    from blumfeld.cluster.controller.context import ControllerContext
    from blumfeld.cluster.controller.quorum_controller import QuorumController
    from blumfeld.protocol.messages.alter_configs import AlterConfigsRequest
    from blumfeld.protocol.messages.create_delegation_token import CreateDelegationTokenRequest
    from blumfeld.protocol.messages.create_partitions import CreatePartitionsRequest
    from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
    from blumfeld.protocol.messages.delete_topics import DeleteTopicsRequest
    from blumfeld.protocol.messages.fetch import FetchRequest
    from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
    from blumfeld.protocol.schema import Request
    from blumfeld.security.authorizer import Authorizer

CLUSTER_OPERATION_BY_API: Final[Mapping[ApiKey, Operation]] = {
    ApiKey.FETCH: Operation.CLUSTER_ACTION,
    ApiKey.FETCH_SNAPSHOT: Operation.CLUSTER_ACTION,
    ApiKey.VOTE: Operation.CLUSTER_ACTION,
    ApiKey.BEGIN_QUORUM_EPOCH: Operation.CLUSTER_ACTION,
    ApiKey.END_QUORUM_EPOCH: Operation.CLUSTER_ACTION,
    ApiKey.UPDATE_RAFT_VOTER: Operation.CLUSTER_ACTION,
    ApiKey.ENVELOPE: Operation.CLUSTER_ACTION,
    ApiKey.ALTER_PARTITION: Operation.CLUSTER_ACTION,
    ApiKey.BROKER_REGISTRATION: Operation.CLUSTER_ACTION,
    ApiKey.BROKER_HEARTBEAT: Operation.CLUSTER_ACTION,
    ApiKey.ALLOCATE_PRODUCER_IDS: Operation.CLUSTER_ACTION,
    ApiKey.CONTROLLER_REGISTRATION: Operation.CLUSTER_ACTION,
    ApiKey.ASSIGN_REPLICAS_TO_DIRS: Operation.CLUSTER_ACTION,
    ApiKey.DESCRIBE_QUORUM: Operation.DESCRIBE,
    ApiKey.LIST_PARTITION_REASSIGNMENTS: Operation.DESCRIBE,
    ApiKey.DESCRIBE_ACLS: Operation.DESCRIBE,
    ApiKey.CREATE_ACLS: Operation.ALTER,
    ApiKey.DELETE_ACLS: Operation.ALTER,
    ApiKey.ELECT_LEADERS: Operation.ALTER,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: Operation.ALTER,
    ApiKey.UPDATE_FEATURES: Operation.ALTER,
    ApiKey.UNREGISTER_BROKER: Operation.ALTER,
    ApiKey.UNREGISTER_CONTROLLER: Operation.ALTER,
    ApiKey.ADD_RAFT_VOTER: Operation.ALTER,
    ApiKey.REMOVE_RAFT_VOTER: Operation.ALTER,
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: Operation.ALTER,
    ApiKey.ALTER_CLIENT_QUOTAS: Operation.ALTER_CONFIGS,
    ApiKey.DESCRIBE_CLUSTER: Operation.ALTER,  # brokers do not require this
}
"""The cluster operation that each controller API requires."""

_TOPIC_DENIED: Final = ErrorCode.TOPIC_AUTHORIZATION_FAILED
_CLUSTER_DENIED: Final = ErrorCode.CLUSTER_AUTHORIZATION_FAILED


class GuardedController:
    """A wrapper around `QuorumController` that authorizes each request."""

    def __init__(self, controller: QuorumController, authorizer: Authorizer) -> None:
        self._controller = controller
        self._access_of = authorizer.permissions_for

    @property
    def is_active(self) -> bool:
        return self._controller.is_active

    async def handle(self, request: Request, context: ControllerContext) -> Any:
        """Authorize a request, and return the controller's response or an authorization error."""
        handle = self._controller.handle
        if not context.forwarded and not context.listener:
            return await handle(request, context)
        access = self._access_of(context.principal, context.client_host)
        if access is None:
            return await handle(request, context)
        key = type(request).KEY
        operation = CLUSTER_OPERATION_BY_API.get(key)
        if operation is not None:
            if access.may_cluster(operation):
                return await handle(request, context)
            return _cluster_denial(request, context.api_version)
        call = AuthorizedRequest(access, self._controller, context, copy(request), self._handle)
        try:
            if not self.is_active:
                raise _NotController
            reply = _GUARDS[key](call)
            return await reply if isinstance(reply, Awaitable) else reply
        except _NotController:
            return error_response(request, ErrorCode.NOT_CONTROLLER)

    async def _handle(self, _: object, context: ControllerContext, request: Request) -> Any:
        """Pass the request to the controller, and raise `_NotController` if it is not the active one.

        An exception is used because merging the response with authorization errors would hide NOT_CONTROLLER.
        """
        response = await self._controller.handle(request, context)
        if is_not_controller_error(response):
            raise _NotController
        return response


class _NotController(Exception):
    """Raised when a request reaches a controller that is not the active controller."""


def _cluster_denial(request: Request, version: int) -> Any:
    response: Any = error_response(request, _CLUSTER_DENIED, _CLUSTER_DENIED.text)
    if type(request).KEY is ApiKey.FETCH and version < FETCH_TOPIC_ID_VERSION:
        from blumfeld.broker.middleware.authorization.records import denied_fetch_topics

        response.responses = denied_fetch_topics(cast("FetchRequest", request), _CLUSTER_DENIED)
    return response


def _create_topics(call: AuthorizedRequest[CreateTopicsRequest]) -> Any:
    """Authorize a CreateTopics request, which requires CREATE on the cluster or on each topic.

    The response includes a topic's configs only if the client has DESCRIBE_CONFIGS on it.
    """
    rules = call.access.rules
    may_all = rules.allows(Operation.CREATE, ResourceType.CLUSTER, CLUSTER_NAME)
    counts = Counter(topic.name for topic in call.request.topics)

    def is_allowed(topic: CreateTopicsRequest.Topic) -> bool:
        is_invalid = counts[topic.name] > 1 or topic.name == METADATA_TOPIC  # the controller rejects these
        return may_all or is_invalid or call.may_on_topic(Operation.CREATE, topic.name)

    def hide_configs(response: CreateTopicsResponse) -> CreateTopicsResponse:
        for topic in response.topics:
            show_configs = topic.error_code or rules.allows(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, topic.name)
            if not show_configs:
                topic.topic_config_error_code = _TOPIC_DENIED
                topic.num_partitions = topic.replication_factor = -1
                topic.configs = []
        return response

    reply = call.handle_authorized_parts(
        call.request.topics,
        lambda response: response.topics,
        is_allowed,
        lambda topic: CreateTopicsResponse.Topic(
            name=topic.name, error_code=_TOPIC_DENIED, error_message="Authorization failed."
        ),
    )
    return call.map_response(reply, hide_configs)


def _delete_topics(call: AuthorizedRequest[DeleteTopicsRequest]) -> Any:
    """Authorize a DeleteTopics request, which requires DELETE on each topic.

    Deleting a topic by name also requires DESCRIBE on it, because the response shows whether the topic exists.
    Unlike in Apache Kafka, no ACL on the cluster allows the deletion.
    """
    request, topics = call.request, call.broker.image.topics

    def is_name_allowed(name: str) -> bool:
        may_delete = topics.get(name) is None or call.may_on_topic(Operation.DELETE, name)
        return may_delete and call.may_on_topic(Operation.DESCRIBE, name)

    def is_allowed(topic: DeleteTopicsRequest.Topic) -> bool:
        if topic.name:
            return is_name_allowed(topic.name)
        return call.may_on_topic(Operation.DELETE, call.topic_name(topic.name, topic.topic_id))

    def deny(name: str | None, topic_id: bytes = ZERO_UUID) -> DeleteTopicsResponse.Topic:
        return DeleteTopicsResponse.Topic(
            name=name, topic_id=topic_id, error_code=_TOPIC_DENIED, error_message=_TOPIC_DENIED.text
        )

    def deny_topic(topic: DeleteTopicsRequest.Topic) -> DeleteTopicsResponse.Topic:
        name = call.topic_name(topic.name, topic.topic_id)
        return deny(name if topic.name or (name and call.is_topic_visible(name)) else None, topic.topic_id)

    request.topic_names, by_name = split_authorized(request.topic_names, is_name_allowed, deny)
    request.topics, by_topic = split_authorized(request.topics, is_allowed, deny_topic)
    denied = by_name or by_topic  # a request uses only one of the two fields
    if not request.topic_names and not request.topics:
        return DeleteTopicsResponse(responses=list(denied.values()))

    def merge(response: DeleteTopicsResponse) -> DeleteTopicsResponse:
        response.responses = merge_in_order(response.responses, denied)
        return response

    return call.map_response(call.handle(), merge)


def _create_partitions(call: AuthorizedRequest[CreatePartitionsRequest]) -> Any:
    """Authorize a CreatePartitions request, which requires ALTER on each topic."""
    return call.handle_authorized_parts(
        call.request.topics,
        lambda response: response.results,
        lambda topic: call.may_on_topic(Operation.ALTER, topic.name),
        lambda topic: CreatePartitionsResponse.Result(name=topic.name, error_code=_TOPIC_DENIED, error_message=None),
    )


def _alter_configs(call: AuthorizedRequest[AlterConfigsRequest | IncrementalAlterConfigsRequest]) -> Any:
    """Authorize a config change.

    A topic or group config requires ALTER_CONFIGS on that topic or group. Other configs require ALTER_CONFIGS on the
    cluster. Log level changes require CLUSTER_ACTION instead.
    """

    def operation_on(resource_type: int) -> Operation:
        is_logger = resource_type == ConfigResourceType.BROKER_LOGGER
        return Operation.CLUSTER_ACTION if is_logger else Operation.ALTER_CONFIGS

    return authorize_config_changes(call, operation_on)


def _create_delegation_token(call: AuthorizedRequest[CreateDelegationTokenRequest]) -> Any:
    """Authorize a CreateDelegationToken request.

    Requesting a token for another user requires CREATE_TOKENS on that user. Anonymous clients and clients that
    authenticated with a token are not checked here, because they may not request tokens at all.
    """
    request, principal = call.request, call.context.principal
    kind, name = request.owner_principal_type, request.owner_principal_name
    if not name or (kind, name) == (principal.kind, principal.name) or principal.by_token or principal == ANONYMOUS:
        return call.handle()
    if call.may(Operation.CREATE_TOKENS, ResourceType.USER, f"{kind}:{name}"):
        return call.handle()
    return call.deny(
        ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED,
        principal_type=kind,
        principal_name=name,
        token_requester_principal_type=principal.kind,
        token_requester_principal_name=principal.name,
        issue_timestamp_ms=-1,
        expiry_timestamp_ms=-1,
        max_timestamp_ms=-1,
    )


class ControllerAuthorization(Middleware):
    """The middleware that checks ACLs on a controller listener.

    It checks Envelope requests and the read-only requests that this node answers by itself. `GuardedController` checks
    the requests that are passed to `QuorumController` or to the Raft layer, including the request inside an Envelope.
    """

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        if key in PRE_AUTHENTICATION_APIS or CONTROLLER_APIS[key].handler_kind in (
            HandlerKind.DECIDER,
            HandlerKind.RAFT,
        ):
            return handler
        return with_guard(handler, local_api_guard(key), self._authorizer)


def local_api_guard(key: ApiKey) -> Guard:
    """Return the ACL check for an API that a controller node serves directly, without calling `QuorumController`."""
    operation = CLUSTER_OPERATION_BY_API.get(key)
    if operation is None:
        return load_guard(key)
    return lambda call: (
        call.handle()
        if call.may_on_cluster(operation)
        else error_response(call.request, _CLUSTER_DENIED, _CLUSTER_DENIED.text)
    )


_GUARDS: Final[Mapping[ApiKey, Guard]] = {
    ApiKey.CREATE_TOPICS: _create_topics,
    ApiKey.DELETE_TOPICS: _delete_topics,
    ApiKey.CREATE_PARTITIONS: _create_partitions,
    ApiKey.ALTER_CONFIGS: _alter_configs,
    ApiKey.INCREMENTAL_ALTER_CONFIGS: _alter_configs,
    ApiKey.CREATE_DELEGATION_TOKEN: _create_delegation_token,
    ApiKey.RENEW_DELEGATION_TOKEN: AuthorizedRequest.handle,  # the controller checks the owner and renewers
    ApiKey.EXPIRE_DELEGATION_TOKEN: AuthorizedRequest.handle,
}
