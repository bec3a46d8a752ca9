"""Tests that an injected error reaches the error fields of every served API and version."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from blumfeld.broker.api_table import SERVED
from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.control.injection.error_injection import errors_in, fail_request
from blumfeld.control.injection.message_partitions import merge_responses, request_partitions, split_request
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey, request_class
from blumfeld.protocol.messages.delete_topics import DeleteTopicsRequest
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest, OffsetCommitResponse
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.schema import Struct

CODE = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
CHANGED = {ApiKey.METADATA, ApiKey.FETCH, ApiKey.DESCRIBE_TOPIC_PARTITIONS}
"""APIs whose errors are injected by modifying the handler's response."""
BEFORE_ERRORS = {(ApiKey.DESCRIBE_LOG_DIRS, 1), (ApiKey.DESCRIBE_LOG_DIRS, 2)}
ID = bytes(range(16))


def filled(struct: type[Struct], version: int) -> Any:
    """Return a message with one element in each array."""
    values: dict[str, Any] = {}
    for field in struct.fields:
        if version not in field.versions or field.tag is not None:
            continue
        if isinstance(field.type, type):
            one = filled(field.type, version)
        else:
            one = {"String": "x", "Uuid": ID, "Bytes": b"", "Records": None}.get(field.type, 0)
        one = {"resource_type": ConfigResourceType.TOPIC, "acks": -1}.get(field.name, one)
        values[field.name] = [one] if field.is_array else one
    return struct(**values)


def surroundings(version: int) -> tuple[Any, Any]:
    """Return a fake broker with one topic, and a fake request context."""
    topics = SimpleNamespace(get_by_id=lambda topic_id: SimpleNamespace(name="x") if topic_id == ID else None)
    return SimpleNamespace(image=SimpleNamespace(topics=topics)), SimpleNamespace(api_version=version, access=None)


@pytest.mark.parametrize("key", sorted(set(SERVED) - CHANGED), ids=lambda key: ApiKey(key).name)
def test_error_response_is_valid_in_every_version(key: int) -> None:
    api, request = SERVED[key], request_class(ApiKey(key))
    for version in range(max(api.first_version, request.VERSIONS.low), api.last_version + 1):
        broker, context = surroundings(version)
        answer = fail_request(broker, context, filled(request, version), CODE)
        read = request.RESPONSE.decode(answer.encode(version), version)
        assert set(errors_in(read)) == (set() if (key, version) in BEFORE_ERRORS else {CODE}), version


def commit(*topics: tuple[str, list[int]]) -> OffsetCommitRequest:
    topic = OffsetCommitRequest.Topic
    return OffsetCommitRequest(
        group_id="kitchen",
        topics=[
            topic(name=name, partitions=[topic.Partition(partition_index=i, committed_offset=7) for i in indexes])
            for name, indexes in topics
        ],
    )


def test_request_is_split_and_its_responses_are_merged() -> None:
    request = commit(("orders", [0, 1]), ("bills", [0]))
    nobody: Any = lambda topic_id: None  # noqa: E731
    taken, left = split_request(request, lambda topic, index: (topic, index) == ("orders", 1), nobody)
    assert taken is not None
    assert left is not None
    assert list(request_partitions(taken, nobody) or ()) == [("orders", 1)]
    assert list(request_partitions(left, nobody) or ()) == [("orders", 0), ("bills", 0)]
    topic = OffsetCommitResponse.Topic

    def answer(request: Any, code: int) -> Any:
        return OffsetCommitResponse(
            topics=[
                topic(
                    name=t.name,
                    partitions=[
                        topic.Partition(partition_index=p.partition_index, error_code=code) for p in t.partitions
                    ],
                )
                for t in request.topics
            ]
        )

    whole = merge_responses(answer(left, 0), answer(taken, CODE))
    assert [(t.name, [(p.partition_index, p.error_code) for p in t.partitions]) for t in whole.topics] == [
        ("orders", [(0, 0), (1, CODE)]),
        ("bills", [(0, 0)]),
    ]


def test_request_topics_are_resolved_by_id_or_name() -> None:
    data = ProduceRequest.Topic(topic_id=ID, partition_data=[ProduceRequest.Topic.Partition(index=3, records=None)])
    request = ProduceRequest(acks=-1, timeout_ms=1, topic_data=[data])
    assert list(request_partitions(request, {ID: "orders"}.get) or ()) == [("orders", 3)]
    names = DeleteTopicsRequest(topic_names=["orders", "bills"], timeout_ms=1)
    taken, left = split_request(names, lambda topic, index: topic == "orders", {}.get)
    assert (taken.topic_names, left.topic_names) == (["orders"], ["bills"])  # type: ignore[union-attr]
