"""The request wrapper that guards use, and helpers for splitting requests and merging responses.

Authorization errors are placed at the positions that the denied parts had in the request.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any, TypeVar

from blumfeld.broker.context import InTurn
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.keys import response_class
from blumfeld.protocol.schema import Response
from blumfeld.security.acls import CLUSTER_NAME, Operation, ResourceType

if TYPE_CHECKING:
    from blumfeld.security.authorizer import Access

P = TypeVar("P")
A = TypeVar("A")


class Asking:
    """A request under authorization, with the client's permissions, the handler and the handler's arguments."""

    __slots__ = ("access", "broker", "context", "handler", "request")

    def __init__(self, access: Access, broker: Any, context: Any, request: Any, handler: Callable[..., Any]) -> None:
        self.access = access
        self.broker = broker
        self.context = context
        self.request = request
        self.handler = handler

    # Permission checks.

    def may(self, operation: Operation, resource_type: ResourceType, name: str) -> bool:
        """Return whether the client may perform an operation on a resource, and log a denial."""
        return self.access.may(operation, resource_type, name)

    def may_with_topic(self, operation: Operation, name: str | None) -> bool:
        """Check an operation on a topic. An unknown topic (None) passes, so that the handler reports it."""
        return name is None or self.access.may(operation, ResourceType.TOPIC, name)

    def may_with_cluster(self, operation: Operation) -> bool:
        """Return whether the client may perform an operation on the cluster, and log a denial."""
        return self.access.may(operation, ResourceType.CLUSTER, CLUSTER_NAME)

    def sees_topic(self, name: str) -> bool:
        """Return whether the client may describe a topic, without logging a denial."""
        return self.access.rules.allow(Operation.DESCRIBE, ResourceType.TOPIC, name)

    def name_of(self, topic: Any) -> str | None:
        """Return the name of a topic that is given by name or ID, or None if the ID is unknown."""
        if topic.name:
            return str(topic.name)
        found = self.broker.image.topics.get_by_id(topic.topic_id)
        return None if found is None else str(found.name)

    # Calling the handler.

    def handle(self) -> Any:
        """Call the handler with the request, which the guard may have modified."""
        return self.handler(self.broker, self.context, self.request)

    def refuse(self, error: ErrorCode, **fields: Any) -> Any:
        """Return a response with a top-level error and the given fields."""
        return type(self.request).RESPONSE(error_code=error, **fields)

    def part_by_part(
        self,
        asked: str,
        answered: str,
        may: Callable[[Any], bool],
        refuse: Callable[[Any], Any],
        *,
        asks_for_nothing: bool = False,
    ) -> Any:
        """Pass the authorized parts of the request to the handler and merge in errors for the others.

        A response with a top-level error is returned unchanged.

        Args:
            request_field: The name of the request field that lists the parts.
            response_field: The name of the response field that lists their results.
            always_handle: Call the handler even if no part is authorized, because it may return a top-level error.
        """
        request = self.request
        allowed, refused = sorted_out(getattr(request, asked), may, refuse)
        if not refused:
            return self.handle()
        if not allowed and not asks_for_nothing:
            return type(request).RESPONSE(**{answered: list(refused.values())})
        setattr(request, asked, allowed)

        def whole(response: Any) -> Any:
            if not getattr(response, "error_code", ErrorCode.NONE):
                setattr(response, answered, woven(getattr(response, answered), refused))
            return response

        return self.changed(self.handle(), whole)

    def changed(self, answer: Any, change: Callable[[Any], Any]) -> Any:
        """Apply `transform` to a handler's response, immediately or when it completes.

        `transform` may run in a worker thread, on a private copy of the response.
        """
        if isinstance(answer, Response):
            return change(answer)
        if answer is None:
            return None
        later = self._later(answer, change)
        return InTurn(later) if isinstance(answer, InTurn) else later

    async def _later(self, answer: Any, change: Callable[[Any], Any]) -> Any:
        response = await answer if isinstance(answer, Awaitable) else answer
        if isinstance(response, EncodedResponse):  # large, so decode, transform and re-encode it in a thread
            version = self.context.api_version
            return await self.broker.computing.do(lambda: EncodedResponse(change(_opened(response, version)), version))
        return None if response is None else change(response)


def _opened(response: EncodedResponse, version: int) -> Response:
    return response_class(response.KEY).decode(b"".join(response.encode_parts(version)), version)


def sorted_out(parts: Sequence[P], may: Callable[[P], bool], refuse: Callable[[P], A]) -> tuple[list[P], dict[int, A]]:
    """Return the authorized parts, and the error results of the others keyed by their position."""
    allowed, refused = [], {}
    for place, part in enumerate(parts):
        if may(part):
            allowed.append(part)
        else:
            refused[place] = refuse(part)
    return allowed, refused


def woven(handled: Sequence[A], refused: Mapping[int, A]) -> list[A]:
    """Merge the handler's results with the error results, placing each error at its original position."""
    rest, whole = iter(handled), list[A]()
    for place, refusal in refused.items():
        whole.extend(islice(rest, place - len(whole)))
        whole.append(refusal)
    whole.extend(rest)
    return whole
