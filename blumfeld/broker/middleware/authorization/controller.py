"""ACL authorization for controller requests.

Requests from the controller listener, from broker envelopes and from the broker in the same process all pass through
here. The principal is the client on whose behalf a broker forwards a request, or else the connection's peer. This
node's own requests are not checked.

Requests that do not concern topics, groups or configs require an operation on the cluster, which is CLUSTER_ACTION for
inter-node and quorum requests.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from copy import copy
from typing import TYPE_CHECKING, Any, Final

from blumfeld.broker.middleware.authorization import BEFORE_LOGIN, Guard, guard_of, stand_before
from blumfeld.broker.middleware.authorization.authorized_request import Asking, sorted_out, woven
from blumfeld.broker.middleware.authorization.cluster import configs
from blumfeld.broker.middleware.chain import Middleware
from blumfeld.cluster.controller.api_table import SERVED, Answers
from blumfeld.cluster.controller.error_responses import refusal
from blumfeld.cluster.controller.topic_names import CLUSTER_METADATA_TOPIC
from blumfeld.cluster.membership.controller_channel import says_not_controller
from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.create_partitions import CreatePartitionsResponse
from blumfeld.protocol.messages.create_topics import CreateTopicsResponse
from blumfeld.protocol.messages.delete_topics import DeleteTopicsResponse
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.security.acls import CLUSTER_NAME, Operation, ResourceType
from blumfeld.security.principal import ANONYMOUS

if TYPE_CHECKING:
    from blumfeld.broker.dispatch import Handler
    from blumfeld.cluster.controller.context import ControllerContext
    from blumfeld.cluster.controller.quorum_controller import QuorumController
    from blumfeld.protocol.schema import Request
    from blumfeld.security.authorizer import Authorizer

ON_THE_CLUSTER: Final[Mapping[ApiKey, Operation]] = {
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
    ApiKey.ADD_RAFT_VOTER: Operation.ALTER,
    ApiKey.REMOVE_RAFT_VOTER: Operation.ALTER,
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: Operation.ALTER,
    ApiKey.ALTER_CLIENT_QUOTAS: Operation.ALTER_CONFIGS,
    ApiKey.DESCRIBE_CLUSTER: Operation.ALTER,  # brokers do not require this
}
"""The cluster operation that each controller API requires."""

_TOPIC_REFUSED: Final = ErrorCode.TOPIC_AUTHORIZATION_FAILED
_CLUSTER_REFUSED: Final = ErrorCode.CLUSTER_AUTHORIZATION_FAILED


class GuardedController:
    """A wrapper around `QuorumController` that authorizes each request."""

    def __init__(self, controller: QuorumController, authorizer: Authorizer) -> None:
        self._controller = controller
        self._access_of = authorizer.access_of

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
        operation = ON_THE_CLUSTER.get(key)
        if operation is not None:
            if access.may_cluster(operation):
                return await handle(request, context)
            return refusal(request, _CLUSTER_REFUSED, _CLUSTER_REFUSED.text)
        asking = Asking(access, self._controller, context, copy(request), self._handle)
        try:
            if not self.is_active:
                raise _NotController
            answer = _GUARDS[key](asking)
            return await answer if isinstance(answer, Awaitable) else answer
        except _NotController:
            return refusal(request, ErrorCode.NOT_CONTROLLER)

    async def _handle(self, _: object, context: ControllerContext, request: Request) -> Any:
        """Call the controller. Raise on NOT_CONTROLLER, which merging with authorization errors would hide."""
        answer = await self._controller.handle(request, context)
        if says_not_controller(answer):
            raise _NotController
        return answer


class _NotController(Exception):
    """This node is not the active controller."""


def _create_topics(asking: Asking) -> Any:
    """Require CREATE on the cluster or on each topic. Return a topic's configs only with DESCRIBE_CONFIGS."""
    rules = asking.access.rules
    may_all = rules.allow(Operation.CREATE, ResourceType.CLUSTER, CLUSTER_NAME)
    counts = Counter(topic.name for topic in asking.request.topics)

    def may(topic: Any) -> bool:
        wrong = counts[topic.name] > 1 or topic.name == CLUSTER_METADATA_TOPIC  # the controller rejects these
        return may_all or wrong or asking.may_with_topic(Operation.CREATE, topic.name)

    def discreet(response: Any) -> Any:
        for topic in response.topics:
            told = topic.error_code or rules.allow(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, topic.name)
            if not told:
                topic.topic_config_error_code = _TOPIC_REFUSED
                topic.num_partitions = topic.replication_factor = -1
                topic.configs = []
        return response

    reply = asking.part_by_part(
        "topics",
        "topics",
        may,
        lambda topic: CreateTopicsResponse.Topic(
            name=topic.name, error_code=_TOPIC_REFUSED, error_message="Authorization failed."
        ),
    )
    return asking.changed(reply, discreet)


def _delete_topics(asking: Asking) -> Any:
    """Require DELETE on the cluster or on each topic. Reveal that a topic exists only to clients with DESCRIBE."""
    request, rules = asking.request, asking.access.rules
    if rules.allow(Operation.DELETE, ResourceType.CLUSTER, CLUSTER_NAME):
        return asking.handle()
    topics = asking.broker.image.topics

    def may(name: str | None) -> bool:
        if name is None or (topics.get(name) is None and asking.sees_topic(name)):
            return True
        return asking.may_with_topic(Operation.DELETE, name)

    def refuse(name: str | None, topic_id: bytes = ZERO_UUID) -> DeleteTopicsResponse.Topic:
        return DeleteTopicsResponse.Topic(
            name=name, topic_id=topic_id, error_code=_TOPIC_REFUSED, error_message=_TOPIC_REFUSED.text
        )

    def refuse_topic(topic: Any) -> DeleteTopicsResponse.Topic:
        name = asking.name_of(topic)
        return refuse(name if topic.name or (name and asking.sees_topic(name)) else None, topic.topic_id)

    request.topic_names, by_name = sorted_out(request.topic_names, may, refuse)
    request.topics, by_topic = sorted_out(request.topics, lambda topic: may(asking.name_of(topic)), refuse_topic)
    refused = by_name or by_topic  # a request uses only one of the two fields
    if not request.topic_names and not request.topics:
        return DeleteTopicsResponse(responses=list(refused.values()))

    def whole(response: Any) -> Any:
        response.responses = woven(response.responses, refused)
        return response

    return asking.changed(asking.handle(), whole)


def _create_partitions(asking: Asking) -> Any:
    """Require ALTER on each topic."""
    return asking.part_by_part(
        "topics",
        "results",
        lambda topic: asking.may_with_topic(Operation.ALTER, topic.name),
        lambda topic: CreatePartitionsResponse.Result(name=topic.name, error_code=_TOPIC_REFUSED, error_message=None),
    )


def _alter_configs(asking: Asking) -> Any:
    """Require ALTER_CONFIGS on each topic or group, or on the cluster. Log levels require CLUSTER_ACTION."""

    def operation_on(resource_type: int) -> Operation:
        is_logger = resource_type == ConfigResourceType.BROKER_LOGGER
        return Operation.CLUSTER_ACTION if is_logger else Operation.ALTER_CONFIGS

    answer: Any = type(asking.request).RESPONSE
    return configs(asking, "responses", answer.Resource, operation_on)


def _create_delegation_token(asking: Asking) -> Any:
    """Require CREATE_TOKENS on the owner, unless the client is the owner or cannot request tokens at all."""
    request, principal = asking.request, asking.context.principal
    kind, name = request.owner_principal_type, request.owner_principal_name
    if not name or (kind, name) == (principal.kind, principal.name) or principal.by_token or principal == ANONYMOUS:
        return asking.handle()
    if asking.may(Operation.CREATE_TOKENS, ResourceType.USER, f"{kind}:{name}"):
        return asking.handle()
    return asking.refuse(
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
    """Checks the ACLs of the requests that a controller listener answers itself.

    `GuardedController` checks the requests that go on to the controller or to the Raft replica.
    """

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        if key in BEFORE_LOGIN or SERVED[key].answers in (Answers.DECIDER, Answers.RAFT):
            return handler
        return stand_before(handler, guard_of_reading(key), self._authorizer)


def guard_of_reading(key: ApiKey) -> Guard:
    """Return the guard for an API that a controller node serves without the quorum controller."""
    operation = ON_THE_CLUSTER.get(key)
    if operation is None:
        return guard_of(key)
    return lambda asking: (
        asking.handle()
        if asking.may_with_cluster(operation)
        else refusal(asking.request, _CLUSTER_REFUSED, _CLUSTER_REFUSED.text)
    )


_GUARDS: Final[Mapping[ApiKey, Callable[[Asking], Any]]] = {
    ApiKey.CREATE_TOPICS: _create_topics,
    ApiKey.DELETE_TOPICS: _delete_topics,
    ApiKey.CREATE_PARTITIONS: _create_partitions,
    ApiKey.ALTER_CONFIGS: _alter_configs,
    ApiKey.INCREMENTAL_ALTER_CONFIGS: _alter_configs,
    ApiKey.CREATE_DELEGATION_TOKEN: _create_delegation_token,
    ApiKey.RENEW_DELEGATION_TOKEN: Asking.handle,  # the controller checks the owner and renewers
    ApiKey.EXPIRE_DELEGATION_TOKEN: Asking.handle,
}
