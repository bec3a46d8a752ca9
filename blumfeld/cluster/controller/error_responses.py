"""Builds the responses that reject a whole controller request, for example with NOT_CONTROLLER.

If a request lists several topics or resources, the error is repeated for each of them, as clients expect.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey, response_class

if TYPE_CHECKING:
    from blumfeld.protocol.schema import R, Request, Response


def error_response(request: Request[R], code: ErrorCode, message: str | None = None) -> R:
    """Return a response that rejects the whole request with the given error."""
    key = type(request).KEY
    build = _BUILDERS.get(key)
    response_type: Any = response_class(key)
    response: R = build(response_type, request, code, message) if build else response_type(error_code=code)
    if build is None and hasattr(response, "error_message"):
        response.error_message = message
    return response


def adapt_to_version(response: Response, version: int) -> Response:
    """Clear the top-level error code of an ElectLeaders version 0 response, which cannot encode it.

    Other responses are returned unchanged.
    """
    if version == 0 and response.KEY is ApiKey.ELECT_LEADERS:
        cast("Any", response).error_code = ErrorCode.NONE
    return response


def _create_topics(response: Any, request: Any, code: ErrorCode, message: str | None) -> Any:
    return response(
        topics=[response.Topic(name=topic.name, error_code=code, error_message=message) for topic in request.topics]
    )


def _delete_topics(response: Any, request: Any, code: ErrorCode, message: str | None) -> Any:
    named: list[tuple[str | None, bytes | None]] = [(name, None) for name in request.topic_names]
    named.extend((topic.name, topic.topic_id) for topic in request.topics)
    parts = []
    for name, topic_id in named:
        part = response.Topic(name=name, error_code=code, error_message=message)
        if topic_id is not None:
            part.topic_id = topic_id
        parts.append(part)
    return response(responses=parts)


def _create_partitions(response: Any, request: Any, code: ErrorCode, message: str | None) -> Any:
    return response(
        results=[response.Result(name=topic.name, error_code=code, error_message=message) for topic in request.topics]
    )


def _configs(response: Any, request: Any, code: ErrorCode, message: str | None) -> Any:
    return response(
        responses=[
            response.Resource(
                error_code=code,
                error_message=message,
                resource_type=resource.resource_type,
                resource_name=resource.resource_name,
            )
            for resource in request.resources
        ]
    )


def _elect_leaders(response: Any, request: Any, code: ErrorCode, message: str | None) -> Any:
    result = response.ReplicaElectionResult
    return response(
        error_code=code,
        replica_election_results=[
            result(
                topic=topic.topic,
                partition_result=[
                    result.PartitionResult(partition_id=index, error_code=code, error_message=message)
                    for index in topic.partitions
                ],
            )
            for topic in request.topic_partitions or ()
        ],
    )


def _alter_reassignments(response: Any, request: Any, code: ErrorCode, message: str | None) -> Any:
    part = response.Topic
    return response(
        error_code=code,
        error_message=message,
        responses=[
            part(
                name=topic.name,
                partitions=[
                    part.Partition(partition_index=p.partition_index, error_code=code, error_message=message)
                    for p in topic.partitions
                ],
            )
            for topic in request.topics
        ],
    )


def _list_reassignments(response: Any, request: Any, code: ErrorCode, message: str | None) -> Any:
    part = response.Topic
    return response(
        error_code=code,
        error_message=message,
        topics=[
            part(name=topic.name, partitions=[part.Partition(partition_index=i) for i in topic.partition_indexes])
            for topic in request.topics or ()
        ],
    )


def _client_quotas(response: Any, request: Any, code: ErrorCode, message: str | None) -> Any:
    entry = response.Entry
    return response(
        entries=[
            entry(
                error_code=code,
                error_message=message,
                entity=[entry.Entity(entity_type=e.entity_type, entity_name=e.entity_name) for e in requested.entity],
            )
            for requested in request.entries
        ]
    )


def _scram_users(response: Any, request: Any, code: ErrorCode, message: str | None) -> Any:
    names = dict.fromkeys(change.name for change in (*request.deletions, *request.upsertions))
    return response(results=[response.Result(user=name, error_code=code, error_message=message) for name in names])


def _create_acls(response: Any, request: Any, code: ErrorCode, message: str | None) -> Any:
    return response(results=[response.Result(error_code=code, error_message=message) for _ in request.creations])


def _delete_acls(response: Any, request: Any, code: ErrorCode, message: str | None) -> Any:
    result = response.FilterResult
    return response(
        filter_results=[result(error_code=code, error_message=message, matching_acls=[]) for _ in request.filters]
    )


_BUILDERS = {
    ApiKey.ALTER_CLIENT_QUOTAS: _client_quotas,
    ApiKey.CREATE_TOPICS: _create_topics,
    ApiKey.DELETE_TOPICS: _delete_topics,
    ApiKey.CREATE_PARTITIONS: _create_partitions,
    ApiKey.ALTER_CONFIGS: _configs,
    ApiKey.INCREMENTAL_ALTER_CONFIGS: _configs,
    ApiKey.ELECT_LEADERS: _elect_leaders,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: _alter_reassignments,
    ApiKey.LIST_PARTITION_REASSIGNMENTS: _list_reassignments,
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: _scram_users,
    ApiKey.CREATE_ACLS: _create_acls,
    ApiKey.DELETE_ACLS: _delete_acls,
}
