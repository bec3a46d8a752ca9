"""Handles CreatePartitions (37).

Invariant: new partitions are numbered after the existing ones and have the replication factor of partition 0.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from blumfeld.cluster.controller.api.elections import default_directory
from blumfeld.cluster.controller.assignments import (
    check_has_active_replica,
    new_partition,
    validate_manual_assignment,
)
from blumfeld.cluster.controller.decision import (
    MAX_RECORDS_PER_OPERATION,
    NO_ERROR,
    ApiError,
    ControllerState,
    Decision,
)
from blumfeld.cluster.controller.replica_placer import ReplicaPlacer, usable_brokers
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsResponse

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.topics import TopicImage
    from blumfeld.protocol.schema import Record


def create_partitions(state: ControllerState, request: CreatePartitionsRequest) -> Decision[CreatePartitionsResponse]:
    """Increase the partition count of each topic. Each topic succeeds or fails independently."""
    records: list[Record] = []
    results: list[CreatePartitionsResponse.Result] = []
    counts = Counter(topic.name for topic in request.topics)
    duplicate = ApiError(ErrorCode.INVALID_REQUEST, "Duplicate topic name.")
    results.extend(_result(name, duplicate) for name, count in counts.items() if count > 1)
    for topic in request.topics:
        if counts[topic.name] > 1:
            continue
        result = _add_partitions(state, topic, MAX_RECORDS_PER_OPERATION - len(records))
        if isinstance(result, ApiError):
            results.append(_result(topic.name, result))
        else:
            records.extend(result)
            results.append(_result(topic.name, NO_ERROR))
    return Decision([] if request.validate_only else records, CreatePartitionsResponse(results=results))


def _result(name: str, error: ApiError) -> CreatePartitionsResponse.Result:
    return CreatePartitionsResponse.Result(name=name, error_code=error.code, error_message=error.message)


def _add_partitions(
    state: ControllerState, requested: CreatePartitionsRequest.Topic, limit: int
) -> list[Record] | ApiError:
    topic = state.image.topics.get(requested.name)
    if topic is None:
        return ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    current_count = len(topic.partitions)
    if requested.count == current_count:
        return ApiError(ErrorCode.INVALID_PARTITIONS, f"Topic already has {current_count} partition(s).")
    if requested.count < current_count:
        return ApiError(
            ErrorCode.INVALID_PARTITIONS,
            f"The topic {requested.name} currently has {current_count} partition(s); {requested.count} "
            "would not be an increase.",
        )
    if requested.count - current_count > limit:
        return ApiError(ErrorCode.POLICY_VIOLATION, "Excessively large number of partitions per request.")
    assignments = _assignments(state, topic, requested, requested.count - current_count)
    if isinstance(assignments, ApiError):
        return assignments
    error = state.record_mutations(requested.count - current_count)
    if error is not None:
        return error
    cluster = state.image.cluster
    directory_of = default_directory(cluster)
    return [
        new_partition(cluster, tuple(replicas), tuple(map(directory_of, replicas))).to_record(topic.id, index)
        for index, replicas in enumerate(assignments, start=current_count)
    ]


def _assignments(
    state: ControllerState, topic: TopicImage, requested: CreatePartitionsRequest.Topic, additional: int
) -> list[list[int]] | ApiError:
    factor = len(topic.partitions[0].replicas)
    if requested.assignments is None:
        return ReplicaPlacer(usable_brokers(state.image.cluster), state.entropy).place(additional, factor)
    if len(requested.assignments) != additional:
        return ApiError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"Attempted to add {additional} additional partition(s), but only {len(requested.assignments)}"
            " assignment(s) were specified.",
        )
    cluster = state.image.cluster
    for index, assignment in enumerate(requested.assignments, start=len(topic.partitions)):
        error = validate_manual_assignment(cluster, assignment.broker_ids, factor)
        error = error or check_has_active_replica(cluster, assignment.broker_ids, index)
        if error is not None:
            return error
    return [list(assignment.broker_ids) for assignment in requested.assignments]
