"""Build the responses for injected errors, with the error code in the fields that each API uses.

A failed request is not applied unless the fault says so. Partitions that the fault does not match are handled normally,
unless the response has a single top-level error code. Read-only requests are handled in full and their responses
edited, because fetch sessions and all-topics requests do not name their partitions.

Error responses are built by the authorization and controller code, which knows the layout of every version, and then
given the injected code.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final

from blumfeld.broker.fetch.fetch_session_cache import FIRST_EPOCH
from blumfeld.broker.metadata.response_cache import awaited
from blumfeld.broker.middleware.authorization import FREE, guard_of
from blumfeld.broker.middleware.authorization.authorized_request import Asking
from blumfeld.cluster.controller.error_responses import fitted, refusal
from blumfeld.control.parts import answered, asked, index_of, joined, parted
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.fetch import FetchResponse
from blumfeld.protocol.schema import Response, Struct

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.dispatch import Answer, Handler
    from blumfeld.control.fault import Fault, Part
    from blumfeld.protocol.schema import Request

_READING: Final = frozenset({ApiKey.METADATA, ApiKey.FETCH, ApiKey.OFFSET_FETCH, ApiKey.DESCRIBE_TOPIC_PARTITIONS})
_ALWAYS_CHANGED: Final = frozenset({ApiKey.METADATA, ApiKey.FETCH})
"""The APIs whose responses are always edited, because most versions or errors have no top-level error code."""
_OF_CONTROLLERS: Final = FREE | {ApiKey.ALTER_CONFIGS, ApiKey.INCREMENTAL_ALTER_CONFIGS}
_OF_SESSIONS: Final = frozenset(
    {
        ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode.INVALID_FETCH_SESSION_EPOCH,
        ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
    }
)
_OF_ACCESS: Final = frozenset(
    {
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.GROUP_AUTHORIZATION_FAILED,
        ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
        ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    }
)


def name_of(broker: Broker, topic_id: bytes) -> str | None:
    """Return the name of the topic with the given ID, or None if it is unknown."""
    found = broker.image.topics.get_by_id(topic_id)
    return None if found is None else found.name


def about(broker: Broker, request: Request) -> Iterable[Part] | None:
    """Return a request's partitions, including those of its fetch session, or None if it covers all topics."""
    if request.KEY is ApiKey.FETCH:
        return ((topic, index) for topic, _, index in _fetched(broker, request))
    return asked(request, lambda topic_id: name_of(broker, topic_id))


async def refused(fault: Fault, handler: Handler, broker: Broker, context: Context, request: Any) -> Answer | None:
    """Return the response to a request that a fault fails, either entirely or for the matching partitions."""
    assert fault.error is not None
    key, code = request.KEY, fault.error
    if key is ApiKey.FETCH and code in _OF_SESSIONS:
        return FetchResponse(error_code=code, responses=[])
    asking = Asking(_NOBODY, broker, context, request, handler)
    if key in _ALWAYS_CHANGED or (key in _READING and fault.topic is not None):
        return await _changed(fault, asking)
    taken, left = request, None
    if fault.topic is not None and not _has_error(type(request).RESPONSE, context.api_version):
        taken, left = parted(request, fault.concerns, lambda topic_id: name_of(broker, topic_id))
    if fault.applied and taken is not None:
        await awaited(handler(broker, context, taken))
    if key is ApiKey.PRODUCE and request.acks == 0:
        if left is not None:
            await awaited(handler(broker, context, left))
        raise ProtocolError(f"produce with acks=0 failed with {code.name} (injected fault)")
    refusal_of_all = refused_whole(broker, context, taken or request, code)
    if left is None:
        return refusal_of_all
    asking.request = left
    found: Answer | None = await awaited(
        asking.changed(asking.handle(), lambda response: joined(response, refusal_of_all))
    )
    return found


def refused_whole(broker: Broker, context: Context, request: Any, code: ErrorCode) -> Response:
    """Build a response that fails the whole request with `code`."""
    version = context.api_version
    if request.KEY in _OF_CONTROLLERS or _has_error(type(request).RESPONSE, version):
        return fitted(refusal(request, code, code.text), version)
    response: Response = guard_of(request.KEY)(_Refusing(_NOBODY, broker, context, request, _of_nothing))
    _recode(response, code)
    return response


def errors_in(struct: Struct) -> Iterable[ErrorCode]:
    """Yield every nonzero error code in a response, including duplicates."""
    for field in type(struct).fields:
        value = getattr(struct, field.name)
        if field.name.endswith("error_code"):
            if value:
                yield ErrorCode(value)
        elif field.is_array and not isinstance(field.type, str):
            for each in value or ():
                yield from errors_in(each)


# --- Responses to read-only requests ---


async def _changed(fault: Fault, asking: Asking) -> Answer | None:
    broker, request, code = asking.broker, asking.request, fault.error
    session_id = 0
    unfetched: dict[tuple[str, bytes], set[int]] = {}
    for name, topic, index in _fetched(broker, request) if request.KEY is ApiKey.FETCH else ():
        if fault.concerns(name, index):
            unfetched.setdefault(topic, set()).add(index)

    def change(response: Any) -> Any:
        nonlocal session_id
        if request.KEY is ApiKey.FETCH:
            session_id = response.session_id
            return response if response.error_code else _without(response, unfetched, code)
        for topic, answer, partitions in answered(response, lambda topic_id: name_of(broker, topic_id)):
            if fault.partition is None and hasattr(answer, "error_code"):
                if fault.concerns(topic, None):
                    answer.error_code, answer.partitions = code, []
                continue
            for partition in partitions:
                if fault.concerns(topic, index_of(partition)):
                    partition.error_code = code
                    if hasattr(partition, "leader_id"):
                        partition.leader_id = -1
        return response

    if request.KEY is ApiKey.FETCH:
        request.max_wait_ms = 0
    answer: Answer | None = await awaited(asking.changed(asking.handle(), change))
    if session_id:
        broker.fetch_sessions.tell_again(session_id)
    return answer


def _without(response: Any, unfetched: Mapping[tuple[str, bytes], set[int]], code: Any) -> Any:
    """Replace the given partitions of a Fetch response with errors, adding those that the response omitted."""
    part = FetchResponse.Topic.Partition
    answers: dict[tuple[str, bytes], Any] = {(topic.topic, topic.topic_id): topic for topic in response.responses}
    for topic, indexes in unfetched.items():
        if topic not in answers:
            answers[topic] = FetchResponse.Topic(topic=topic[0], topic_id=topic[1], partitions=[])
        answers[topic].partitions = [
            *(there for there in answers[topic].partitions if there.partition_index not in indexes),
            *(
                part(partition_index=index, error_code=code, high_watermark=-1, aborted_transactions=[], records=b"")
                for index in sorted(indexes)
            ),
        ]
    response.responses = list(answers.values())
    return response


def _fetched(broker: Broker, request: Any) -> Iterable[tuple[str, tuple[str, bytes], int]]:
    """Yield each partition of a fetch and its session as (topic name, topic key in the request, partition index)."""
    named = {((t.topic, t.topic_id), each.partition): None for t in request.topics for each in t.partitions}
    for topic, index in named:
        name = topic[0] or name_of(broker, topic[1])
        if name is not None:
            yield name, topic, index
    if request.session_epoch <= FIRST_EPOCH:
        return
    gone = {((t.topic, t.topic_id), index) for t in request.forgotten_topics_data for index in t.partitions}
    for entry in broker.fetch_sessions.entries(request.session_id):
        topic, index = (entry.topic, entry.topic_id), entry.index
        name = entry.topic or name_of(broker, entry.topic_id)
        if name is not None and (topic, index) not in gone and (topic, index) not in named:
            yield name, topic, index


# --- Responses that fail a whole request ---


class _Nobody:
    """An authorization stub that denies every operation."""

    def __init__(self) -> None:
        self.rules = self

    def may(self, *_: object) -> bool:
        return False

    allow = allow_everywhere = may


_NOBODY: Any = _Nobody()


class _Refusing(Asking):
    """A request context that denies every operation, even on topics that do not exist."""

    __slots__ = ()

    def may(self, *_: object) -> bool:
        return False

    def may_with_topic(self, *_: object) -> bool:
        return False


def _of_nothing(broker: Broker, context: Context, request: Any) -> Response:
    """Return an empty response. It stands in for the handler once authorization has denied everything."""
    response: Response = type(request).RESPONSE()
    return response


def _has_error(response: type[Response], version: int) -> bool:
    return any(field.name == "error_code" and version in field.versions for field in response.fields)


def _recode(struct: Struct, code: ErrorCode) -> None:
    for field in type(struct).fields:
        value = getattr(struct, field.name)
        if field.name.endswith("error_code") and value in _OF_ACCESS:
            setattr(struct, field.name, code)
        elif field.name == "error_message" and value:
            struct.error_message = code.text  # type: ignore[attr-defined]
        elif field.is_array and not isinstance(field.type, str):
            for each in value or ():
                _recode(each, code)
