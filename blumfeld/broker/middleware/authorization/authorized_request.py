"""The request wrapper that the ACL checks use, and helpers that split requests and merge responses.

A part of a request is one item that is authorized separately, such as a topic or a group. The response lists the
results, including the authorization errors of denied parts, in request order.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast

from blumfeld.broker.request_types import OrderedResponse
from blumfeld.protocol import versions
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.schema import R, Request, Response, Struct
from blumfeld.security.acls import CLUSTER_NAME, Operation, ResourceType

if TYPE_CHECKING:
    from blumfeld.security.authorizer import Permissions

P = TypeVar("P")
A = TypeVar("A")
Q_co = TypeVar("Q_co", bound=Request, covariant=True)

_FIRST_VERSION_WITH_TOPIC_IDS: Mapping[int, int] = {
    ApiKey.PRODUCE: versions.PRODUCE_TOPIC_ID_VERSION,
    ApiKey.OFFSET_COMMIT: versions.OFFSET_COMMIT_TOPIC_ID_VERSION,
    ApiKey.OFFSET_FETCH: versions.OFFSET_FETCH_TOPIC_ID_VERSION,
    ApiKey.TXN_OFFSET_COMMIT: versions.TXN_OFFSET_COMMIT_TOPIC_ID_VERSION,
}
"""In earlier versions, an empty topic name is authorized like any other name."""


class AuthorizedRequest(Generic[Q_co]):
    """A request whose ACLs are being checked, together with the client's permissions and the handler."""

    __slots__ = ("access", "broker", "context", "handler", "request")

    def __init__(
        self, access: Permissions, broker: Any, context: Any, request: Q_co, handler: Callable[..., Any]
    ) -> None:
        self.access = access
        self.broker = broker
        self.context = context
        self.request = request
        self.handler = handler

    # Permission checks.

    def may(self, operation: Operation, resource_type: ResourceType, name: str) -> bool:
        """Return whether the client may perform an operation on a resource. A denial is logged."""
        return self.access.may(operation, resource_type, name)

    def may_on_topic(self, operation: Operation, name: str | None) -> bool:
        """Return whether the client may perform an operation on a topic.

        `name` is None for an unknown topic. The result is then True, so that the handler can report that the topic does
        not exist.
        """
        return name is None or self.access.may(operation, ResourceType.TOPIC, name)

    def may_on_cluster(self, operation: Operation) -> bool:
        """Return whether the client may perform an operation on the cluster. A denial is logged."""
        return self.access.may(operation, ResourceType.CLUSTER, CLUSTER_NAME)

    def is_topic_visible(self, name: str) -> bool:
        """Return whether the client may describe a topic, without logging a denial."""
        return self.access.rules.allows(Operation.DESCRIBE, ResourceType.TOPIC, name)

    def topic_name(self, name: str | None, topic_id: bytes) -> str | None:
        """Return the name of a topic that is given by name or ID, or None if the ID is unknown."""
        if name:
            return name
        if self.context.api_version < _FIRST_VERSION_WITH_TOPIC_IDS.get(type(self.request).KEY, 0):
            return ""
        found = self.broker.image.topics.get_by_id(topic_id)
        return None if found is None else str(found.name)

    # Calling the handler.

    def handle(self) -> Any:
        """Call the handler with the request, from which unauthorized parts may have been removed."""
        return self.handler(self.broker, self.context, self.request)

    def deny(self, error: ErrorCode, **fields: Any) -> Any:
        """Return a response with a top-level error and the given fields."""
        response_type: Any = type(self.request).RESPONSE
        return response_type(error_code=error, **fields)

    def handle_authorized_parts(
        self: AuthorizedRequest[Request[R]],
        parts: Sequence[P],
        results_of: Callable[[R], Sequence[A]],
        may: Callable[[P], bool],
        deny: Callable[[P], A],
        *,
        always_handle: bool = False,
    ) -> Any:
        """Pass the request's authorized parts, such as topics, to the handler, and add errors for the denied parts.

        A response with a top-level error is returned unchanged.

        Args:
            parts: The value of the request field that lists the parts.
            results_of: A function that returns the value of the response field that lists their results.
            always_handle: Call the handler even if no part is authorized, because the handler may return a top-level
                error.
        """
        allowed, denied = split_authorized(parts, may, deny)
        if not denied:
            return self.handle()

        def merge(response: R) -> R:
            if not getattr(response, "error_code", ErrorCode.NONE):
                results = results_of(response)
                _replace_array(response, results, merge_in_order(results, denied))
            return response

        if not allowed and not always_handle:
            return merge(type(self.request).RESPONSE())
        _replace_array(self.request, parts, allowed)
        return self.map_response(self.handle(), merge)

    def map_response(self: AuthorizedRequest[Request[R]], reply: Any, transform: Callable[[R], R]) -> Any:
        """Apply `transform` to a handler's response, immediately or when it completes.

        `transform` may run in a worker thread, on a private copy of the response.
        """
        if isinstance(reply, Response):
            return transform(cast("R", reply))
        if reply is None:
            return None
        later = self._map_async(reply, transform)
        return OrderedResponse(later) if isinstance(reply, OrderedResponse) else later

    async def _map_async(self, reply: Any, transform: Callable[[Any], Any]) -> Any:
        response = await reply if isinstance(reply, Awaitable) else reply
        if isinstance(response, EncodedResponse):  # large, so decode, transform and re-encode it in a thread
            version = self.context.api_version
            return await self.broker.worker_pool.do(lambda: EncodedResponse(transform(response.decode()), version))
        return None if response is None else transform(response)


def _replace_array(message: Struct, old: Sequence[A], new: list[A]) -> None:
    """Assign `new` to the field that holds `old`. `old` is left unchanged, because other messages may share it."""
    setattr(message, next(field.name for field in type(message).fields if getattr(message, field.name) is old), new)


def split_authorized(
    parts: Sequence[P], is_allowed: Callable[[P], bool], deny: Callable[[P], A]
) -> tuple[list[P], dict[int, A]]:
    """Split a request's items, such as topics, into the authorized items and error results for the denied items.

    Each error result is keyed by its item's position in the request.
    """
    allowed, denied = [], {}
    for position, part in enumerate(parts):
        if is_allowed(part):
            allowed.append(part)
        else:
            denied[position] = deny(part)
    return allowed, denied


def merge_in_order(handled: Sequence[A], denied: Mapping[int, A]) -> list[A]:
    """Merge the handler's results with the error results, placing each error at its original position."""
    rest, merged = iter(handled), list[A]()
    for position, denial in denied.items():
        merged.extend(islice(rest, position - len(merged)))
        merged.append(denial)
    merged.extend(rest)
    return merged
