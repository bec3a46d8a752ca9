"""Handles DeleteTopics (20).

Each topic may appear once in a request, by name or by ID. A single RemoveTopicRecord deletes a topic with its
partitions and configs.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from blumfeld.cluster.controller.decision import NO_ERROR, ApiError, ControllerState, Decision
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicsResponse
from blumfeld.protocol.messages.metadata_log import RemoveTopicRecord
from blumfeld.protocol.primitives import ZERO_UUID

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Record


def delete_topics(state: ControllerState, request: DeleteTopicsRequest) -> Decision[DeleteTopicsResponse]:
    """Delete topics by name or, from version 6, by ID (KIP-516)."""
    requested = [DeleteTopicsRequest.Topic(name=name, topic_id=ZERO_UUID) for name in request.topic_names]
    requested.extend(request.topics)
    if not state.settings.delete_topics_enabled:
        disabled_error = _disabled(state.context.api_version)
        return Decision(
            [], DeleteTopicsResponse(responses=[_result(t.name, t.topic_id, disabled_error) for t in requested])
        )
    resolver = _Resolver(state, requested)
    resolver.resolve()
    responses = resolver.errors
    records: list[Record] = []
    for topic_id, name in resolver.to_delete.items():
        error = state.record_mutations(len(state.image.topics.by_id[topic_id].partitions))
        responses.append(_result(name, topic_id, error or NO_ERROR))
        if error is None:
            records.append(RemoveTopicRecord(topic_id=topic_id))
    return Decision(records, DeleteTopicsResponse(responses=responses))


def _disabled(api_version: int) -> ApiError:
    if api_version < 3:
        return ApiError(ErrorCode.INVALID_REQUEST, "This version does not support topic deletion.")
    return ApiError.of(ErrorCode.TOPIC_DELETION_DISABLED)


def _result(name: str | None, topic_id: bytes, error: ApiError) -> DeleteTopicsResponse.Topic:
    return DeleteTopicsResponse.Topic(name=name, topic_id=topic_id, error_code=error.code, error_message=error.message)


class _Resolver:
    """Looks up the topic names and IDs in a DeleteTopics request.

    Valid entries are collected in `to_delete`. Each rejected entry gets an error result in `errors`.
    """

    def __init__(self, state: ControllerState, requested: list[DeleteTopicsRequest.Topic]) -> None:
        self._topics = state.image.topics
        self._requested = requested
        self.errors: list[DeleteTopicsResponse.Topic] = []
        self.to_delete: dict[bytes, str] = {}

    def resolve(self) -> None:
        names: Counter[str] = Counter()
        ids: Counter[bytes] = Counter()
        for topic in self._requested:
            if topic.name is None and topic.topic_id == ZERO_UUID:
                self._reject(None, ZERO_UUID, "Neither topic name nor id were specified.")
            elif topic.name is None:
                ids[topic.topic_id] += 1
            elif topic.topic_id == ZERO_UUID:
                names[topic.name] += 1
            else:
                self._reject(topic.name, topic.topic_id, "You may not specify both topic name and topic id.")
        for topic_id, count in ids.items():
            self._by_id(topic_id, count)
        for name, count in names.items():
            self._by_name(name, count, ids)

    def _by_id(self, topic_id: bytes, count: int) -> None:
        topic = self._topics.get_by_id(topic_id)
        if count > 1:
            self._reject(None, topic_id, "Duplicate topic id.")
        elif topic is None:
            self.errors.append(_result(None, topic_id, ApiError.of(ErrorCode.UNKNOWN_TOPIC_ID)))
        else:
            self.to_delete[topic_id] = topic.name

    def _by_name(self, name: str, count: int, ids: Counter[bytes]) -> None:
        topic = self._topics.get(name)
        if count > 1:
            self._reject(name, ZERO_UUID, "Duplicate topic name.")
        elif topic is None:
            self.errors.append(_result(name, ZERO_UUID, ApiError.of(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)))
        elif topic.id in ids:
            self.to_delete.pop(topic.id, None)
            self._reject(name, topic.id, "The provided topic name maps to an ID that was already supplied.")
        else:
            self.to_delete[topic.id] = name

    def _reject(self, name: str | None, topic_id: bytes, message: str) -> None:
        self.errors.append(_result(name, topic_id, ApiError(ErrorCode.INVALID_REQUEST, message)))
