"""Build the responses for injected errors, with the error code in the fields that each API uses.

A failed request is not applied unless the fault sets `applied`. Partitions that the fault does not match are handled
normally, unless the response has a single top-level error code.

Incremental Fetch requests and Metadata requests for all topics do not name their partitions. Fetch and Metadata
requests are therefore handled in full, and the error is then written into the response. OffsetFetch and
DescribeTopicPartitions requests are treated the same way if the fault has a topic filter.

The authorization and controller code can already build an error response for every API version. This module reuses
those responses and puts the injected error code in them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final

from blumfeld.broker.fetch.fetch_session_cache import FIRST_EPOCH
from blumfeld.broker.middleware.authorization import UNGUARDED_APIS, load_guard
from blumfeld.broker.middleware.authorization.authorized_request import AuthorizedRequest
from blumfeld.cluster.controller.error_responses import adapt_to_version, error_response
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.control.injection.message_partitions import (
    NameOf,
    index_of,
    merge_responses,
    request_partitions,
    response_topics,
    split_request,
)
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.fetch import FetchResponse
from blumfeld.protocol.schema import Response, Struct

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.request_types import AnyResponse, Handler
    from blumfeld.control.injection.fault import Fault, PartitionRef
    from blumfeld.protocol.schema import Request

_READ_ONLY_APIS: Final = frozenset(
    {ApiKey.METADATA, ApiKey.FETCH, ApiKey.OFFSET_FETCH, ApiKey.DESCRIBE_TOPIC_PARTITIONS}
)
_ALWAYS_EDITED_APIS: Final = frozenset({ApiKey.METADATA, ApiKey.FETCH})
"""The APIs for which an error is injected by editing the real response.

Their responses have no top-level error code in most versions, or do not use it for most errors.
"""
_CONTROLLER_APIS: Final = UNGUARDED_APIS | {ApiKey.ALTER_CONFIGS, ApiKey.INCREMENTAL_ALTER_CONFIGS}
_FETCH_SESSION_ERRORS: Final = frozenset(
    {
        ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode.INVALID_FETCH_SESSION_EPOCH,
        ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
    }
)
_AUTHORIZATION_ERRORS: Final = frozenset(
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


def _name_lookup(broker: Broker, request: Request, fault: Fault | None) -> NameOf:
    """Return the function that resolves the topic IDs of a request.

    A topic filter must also match the retry of a deletion, whose ID the broker no longer knows.
    """

    def look_up(topic_id: bytes) -> str | None:
        name = name_of(broker, topic_id)
        if fault is None or request.KEY is not ApiKey.DELETE_TOPICS:
            return name
        if name == fault.topic:
            fault.deleted_topic_id = topic_id
        return fault.topic if topic_id == fault.deleted_topic_id else name

    return look_up


def affected_partitions(broker: Broker, request: Request, fault: Fault | None = None) -> Iterable[PartitionRef] | None:
    """Return the partitions that a request affects, or None if it affects all topics.

    The partitions of the request's fetch session are included. `fault` is the fault whose filter needs them.
    """
    if request.KEY is ApiKey.FETCH:
        return ((topic, index) for topic, _, index in _fetch_partitions(broker, request))
    return request_partitions(request, _name_lookup(broker, request, fault))


async def inject_error(
    fault: Fault, handler: Handler, broker: Broker, context: Context, request: Any
) -> AnyResponse | None:
    """Build the response to a request with an injected error, for the whole request or for some partitions."""
    assert fault.error is not None
    key, code = request.KEY, fault.error
    if key is ApiKey.FETCH and code in _FETCH_SESSION_ERRORS:
        return FetchResponse(error_code=code, responses=[])
    authorized = AuthorizedRequest(_DENY_ALL, broker, context, request, handler)
    if key in _ALWAYS_EDITED_APIS or (key in _READ_ONLY_APIS and fault.topic is not None):
        return await _edit_response(fault, authorized)
    selected, rest = request, None
    if fault.topic is not None and not _has_error(type(request).RESPONSE, context.api_version):
        selected, rest = split_request(request, fault.matches_partition, _name_lookup(broker, request, fault))
    if fault.applied and selected is not None:
        await maybe_await(handler(broker, context, selected))
    if key is ApiKey.PRODUCE and request.acks == 0:
        if rest is not None:
            await maybe_await(handler(broker, context, rest))
        raise ProtocolError(f"produce with acks=0 failed with {code.name} (injected fault)")
    failed_response = fail_request(broker, context, selected or request, code)
    if rest is None:
        return failed_response
    authorized.request = rest
    found: AnyResponse | None = await maybe_await(
        authorized.map_response(authorized.handle(), lambda response: merge_responses(response, failed_response))
    )
    return found


def fail_request(broker: Broker, context: Context, request: Any, code: ErrorCode) -> Response:
    """Build a response that fails the whole request with `code`."""
    version = context.api_version
    if request.KEY in _CONTROLLER_APIS or _has_error(type(request).RESPONSE, version):
        return adapt_to_version(error_response(request, code, code.text), version)
    response: Response = load_guard(request.KEY)(_DeniedRequest(_DENY_ALL, broker, context, request, _empty_response))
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
            for item in value or ():
                yield from errors_in(item)


# --- Responses to read-only requests ---


async def _edit_response(fault: Fault, authorized: AuthorizedRequest[Any]) -> AnyResponse | None:
    broker, request, code = authorized.broker, authorized.request, fault.error
    session_id = 0
    failed_partitions: dict[tuple[str, bytes], set[int]] = {}
    for name, topic, index in _fetch_partitions(broker, request) if request.KEY is ApiKey.FETCH else ():
        if fault.matches_partition(name, index):
            failed_partitions.setdefault(topic, set()).add(index)

    def edit(response: Any) -> Any:
        nonlocal session_id
        if request.KEY is ApiKey.FETCH:
            session_id = response.session_id
            return response if response.error_code else _with_partition_errors(response, failed_partitions, code)
        if request.KEY is ApiKey.METADATA:
            response.topics = list(response.topics)  # the handler's lazy list would create them again, unedited
        for topic, result, partitions in response_topics(response, lambda topic_id: name_of(broker, topic_id)):
            if fault.partition is None and hasattr(result, "error_code"):
                if fault.matches_partition(topic, None):
                    result.error_code, result.partitions = code, []
                continue
            for partition in partitions:
                if fault.matches_partition(topic, index_of(partition)):
                    partition.error_code = code
                    if hasattr(partition, "leader_id"):
                        partition.leader_id = -1
        return response

    if request.KEY is ApiKey.FETCH:
        request.max_wait_ms = 0
    result: AnyResponse | None = await maybe_await(authorized.map_response(authorized.handle(), edit))
    if session_id:
        broker.fetch_sessions.resend_all(session_id)
    return result


def _with_partition_errors(response: Any, failed_partitions: Mapping[tuple[str, bytes], set[int]], code: Any) -> Any:
    """Set an error for each given partition in a Fetch response, adding the partitions that the response omitted."""
    part = FetchResponse.Topic.Partition
    topics: dict[tuple[str, bytes], Any] = {(topic.topic, topic.topic_id): topic for topic in response.responses}
    for topic, indexes in failed_partitions.items():
        if topic not in topics:
            topics[topic] = FetchResponse.Topic(topic=topic[0], topic_id=topic[1], partitions=[])
        topics[topic].partitions = [
            *(existing for existing in topics[topic].partitions if existing.partition_index not in indexes),
            *(
                part(partition_index=index, error_code=code, high_watermark=-1, aborted_transactions=[], records=b"")
                for index in sorted(indexes)
            ),
        ]
    response.responses = list(topics.values())
    return response


def _fetch_partitions(broker: Broker, request: Any) -> Iterable[tuple[str, tuple[str, bytes], int]]:
    """Yield the partitions that a Fetch request covers, including those in its fetch session.

    Each item is (topic name, topic key, partition index). The topic key is the pair of the `topic` and `topic_id`
    fields as the client sent them.
    """
    named = {((t.topic, t.topic_id), item.partition): None for t in request.topics for item in t.partitions}
    for topic, index in named:
        name = topic[0] or name_of(broker, topic[1])
        if name is not None:
            yield name, topic, index
    if request.session_epoch <= FIRST_EPOCH:
        return
    forgotten = {((t.topic, t.topic_id), index) for t in request.forgotten_topics_data for index in t.partitions}
    for entry in broker.fetch_sessions.entries(request.session_id):
        topic, index = (entry.topic, entry.topic_id), entry.index
        name = entry.topic or name_of(broker, entry.topic_id)
        if name is not None and (topic, index) not in forgotten and (topic, index) not in named:
            yield name, topic, index


# --- Responses that fail a whole request ---


class _DenyAll:
    """A stub authorizer that denies every operation, so that the ACL checks build an error response."""

    def __init__(self) -> None:
        self.rules = self

    def may(self, *_: object) -> bool:
        return False

    allows = allows_all = may


_DENY_ALL: Any = _DenyAll()


class _DeniedRequest(AuthorizedRequest[Any]):
    """A request context in which every authorization check fails, including checks on topics that do not exist."""

    __slots__ = ()

    def may(self, *_: object) -> bool:
        return False

    def may_on_topic(self, *_: object) -> bool:
        return False


def _empty_response(broker: Broker, context: Context, request: Any) -> Response:
    """Return an empty response.

    This function stands in for the real request handler when a stub authorizer has denied every operation.
    """
    response: Response = type(request).RESPONSE()
    return response


def _has_error(response: type[Response], version: int) -> bool:
    return any(field.name == "error_code" and version in field.versions for field in response.fields)


def _recode(struct: Struct, code: ErrorCode) -> None:
    for field in type(struct).fields:
        value = getattr(struct, field.name)
        if field.name.endswith("error_code") and value in _AUTHORIZATION_ERRORS:
            setattr(struct, field.name, code)
        elif field.name == "error_message" and value:
            struct.error_message = code.text  # type: ignore[attr-defined]
        elif field.is_array and not isinstance(field.type, str):
            for item in value or ():
                _recode(item, code)
