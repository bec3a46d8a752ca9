"""A request as a guard has it: who asks for what, and who would handle it.

Owns how requests are taken apart and answers put together again: refusals stand where what was asked stood in the
request.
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
    """One request. `broker`, `context`, `request` and `handler` are what a dispatcher would call, and with what."""

    __slots__ = ("access", "broker", "context", "handler", "request")

    def __init__(self, access: Access, broker: Any, context: Any, request: Any, handler: Callable[..., Any]) -> None:
        self.access = access
        self.broker = broker
        self.context = context
        self.request = request
        self.handler = handler

    # --- what may be done --------------------------------------------------------------------------------------

    def may(self, operation: Operation, resource_type: ResourceType, name: str) -> bool:
        """Whether who asks may do that; a refusal is told in the log."""
        return self.access.may(operation, resource_type, name)

    def may_with_topic(self, operation: Operation, name: str | None) -> bool:
        """As `may`. What there is not (None) is the handler's to refuse."""
        return name is None or self.access.may(operation, ResourceType.TOPIC, name)

    def may_with_cluster(self, operation: Operation) -> bool:
        """As `may`."""
        return self.access.may(operation, ResourceType.CLUSTER, CLUSTER_NAME)

    def sees_topic(self, name: str) -> bool:
        """Whether a topic may be shown."""
        return self.access.rules.allow(Operation.DESCRIBE, ResourceType.TOPIC, name)

    def name_of(self, topic: Any) -> str | None:
        """The name of a topic that the request names, or has by its id; None: there is no such."""
        if topic.name:
            return str(topic.name)
        found = self.broker.image.topics.get_by_id(topic.topic_id)
        return None if found is None else str(found.name)

    # --- having it done ----------------------------------------------------------------------------------------

    def handle(self) -> Any:
        """The handler's answer, to the request as it is now."""
        return self.handler(self.broker, self.context, self.request)

    def refuse(self, error: ErrorCode, **fields: Any) -> Any:
        """An answer with nothing but an error."""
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
        """Have those parts handled that may be. An error of the whole request has no parts.

        Args:
            asked: the request's field that has the parts.
            answered: the response's field that has their answers.
            asks_for_nothing: the handler is asked although nothing is left to do, since it may know such an error.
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
        """An answer after `change`, now or when it comes.

        `change` may be called in a thread, with an answer that nobody else has.
        """
        if isinstance(answer, Response):
            return change(answer)
        if answer is None:
            return None
        later = self._later(answer, change)
        return InTurn(later) if isinstance(answer, InTurn) else later

    async def _later(self, answer: Any, change: Callable[[Any], Any]) -> Any:
        response = await answer if isinstance(answer, Awaitable) else answer
        if isinstance(response, EncodedResponse):  # it is long: opened, changed and encoded again in a thread
            version = self.context.api_version
            return await self.broker.computing.do(lambda: EncodedResponse(change(_opened(response, version)), version))
        return None if response is None else change(response)


def _opened(response: EncodedResponse, version: int) -> Response:
    return response_class(response.KEY).decode(b"".join(response.encode_parts(version)), version)


def sorted_out(parts: Sequence[P], may: Callable[[P], bool], refuse: Callable[[P], A]) -> tuple[list[P], dict[int, A]]:
    """What may be done; and the refusals of the rest, by their place."""
    allowed, refused = [], {}
    for place, part in enumerate(parts):
        if may(part):
            allowed.append(part)
        else:
            refused[place] = refuse(part)
    return allowed, refused


def woven(handled: Sequence[A], refused: Mapping[int, A]) -> list[A]:
    """All answers together, each refusal in its place."""
    rest, whole = iter(handled), list[A]()
    for place, refusal in refused.items():
        whole.extend(islice(rest, place - len(whole)))
        whole.append(refusal)
    whole.extend(rest)
    return whole
