"""Handles AlterPartitionReassignments (45) and ListPartitionReassignments (46), as specified by KIP-455.

A reassignment is stored in the partition's state. While it is in progress, `replicas` lists the target replicas
followed by those being removed. `cluster/controller/partition_change_builder.py` completes the reassignment as part of
an ISR change.

Invariant: cancelling a reassignment removes the replicas that it is adding and keeps all others. If no remaining
replica is in sync, the cancellation succeeds only if the topic allows unclean elections. The original replica order is
not restored. If the reassignment replaced an earlier one, the replicas that only the earlier one was adding are kept
too.

A request that gives one partition two different targets is rejected for that partition. Apache Kafka evaluates both
against the old state, which can leave a reassignment that lists brokers that are not replicas.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import TYPE_CHECKING

from blumfeld.cluster.controller.api.elections import PartitionChangeBuilder, PartitionEntry, allows_unclean_election
from blumfeld.cluster.controller.assignments import validate_manual_assignment
from blumfeld.cluster.controller.decision import (
    MAX_RECORDS_PER_OPERATION,
    NO_ERROR,
    ApiError,
    ControllerState,
    Decision,
)
from blumfeld.cluster.controller.expansion import after_reassignment
from blumfeld.cluster.controller.partition_change_builder import Election, Target
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
)
from blumfeld.protocol.messages.list_partition_reassignments import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
)

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.topics import PartitionRegistration, TopicImage
    from blumfeld.protocol.schema import Record


def alter_partition_reassignments(
    state: ControllerState, request: AlterPartitionReassignmentsRequest
) -> Decision[AlterPartitionReassignmentsResponse]:
    """Start, change or cancel partition reassignments.

    A null replica list cancels the partition's reassignment. Each partition succeeds or fails independently.
    """
    records: list[Record] = []
    expansion_records: dict[str, Record] = {}
    responses: list[AlterPartitionReassignmentsResponse.Topic] = []
    targets: defaultdict[tuple[str, int], set[tuple[int, ...] | None]] = defaultdict(set)
    for topic in request.topics:
        for requested in topic.partitions:
            target = None if requested.replicas is None else tuple(requested.replicas)
            targets[topic.name, requested.partition_index].add(target)
    for topic in request.topics:
        results: list[AlterPartitionReassignmentsResponse.Topic.Partition] = []
        for requested in topic.partitions:
            if len(targets[topic.name, requested.partition_index]) > 1:
                message = (
                    "The request contains conflicting reassignments for partition "
                    f"{topic.name}:{requested.partition_index}."
                )
                error = ApiError(ErrorCode.INVALID_REQUEST, message)
            else:
                factor_may_change = request.allow_replication_factor_change
                error = _alter(state, topic.name, requested, records, factor_may_change=factor_may_change)
                if not error.is_failure and topic.name not in expansion_records:
                    expansion_records |= after_reassignment(
                        state, topic.name, requested.partition_index, requested.replicas
                    )
            results.append(
                AlterPartitionReassignmentsResponse.Topic.Partition(
                    partition_index=requested.partition_index, error_code=error.code, error_message=error.message
                )
            )
        responses.append(AlterPartitionReassignmentsResponse.Topic(name=topic.name, partitions=results))
    records += expansion_records.values()
    error = NO_ERROR
    if len(records) > MAX_RECORDS_PER_OPERATION:
        records, responses = [], []
        error = ApiError(ErrorCode.POLICY_VIOLATION, "Excessively large number of partitions per request.")
    response = AlterPartitionReassignmentsResponse(
        allow_replication_factor_change=request.allow_replication_factor_change,
        error_code=error.code,
        error_message=error.message,
        responses=responses,
    )
    return Decision(records, response)


def _alter(
    state: ControllerState,
    name: str,
    requested: AlterPartitionReassignmentsRequest.Topic.Partition,
    records: list[Record],
    *,
    factor_may_change: bool,
) -> ApiError:
    topic = state.image.topics.get(name)
    if topic is None:
        return ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Unable to find a topic named {name}.")
    partition = topic.partitions.get(requested.partition_index)
    if partition is None:
        message = f"Unable to find partition {name}:{requested.partition_index}."
        return ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, message)
    entry = PartitionEntry(topic, requested.partition_index, partition)
    if requested.replicas is None:
        return _cancel(state, entry, records)
    error = validate_manual_assignment(state.image.cluster, requested.replicas, None, partition.replicas)
    if error is None and not factor_may_change:
        error = _check_replication_factor(partition, requested.replicas)
    if error is not None:
        return error
    before = [replica for replica in partition.replicas if replica not in partition.adding_replicas]
    removing = [replica for replica in partition.replicas if replica not in requested.replicas]
    adding = [replica for replica in requested.replicas if replica not in before]
    target = Target(replicas=[*requested.replicas, *removing], removing=removing, adding=adding)
    _change(state, entry, target, Election.ONLINE, records)
    return NO_ERROR


def _check_replication_factor(partition: PartitionRegistration, replicas: Sequence[int]) -> ApiError | None:
    """Return an error if the new replica list would change the replication factor (KIP-860)."""
    current_factor = len({*partition.replicas, *partition.adding_replicas}.difference(partition.removing_replicas))
    if current_factor == len(replicas):
        return None
    return ApiError(
        ErrorCode.INVALID_REPLICATION_FACTOR,
        f"The replication factor is changed from {current_factor} to {len(replicas)}",
    )


def _cancel(state: ControllerState, entry: PartitionEntry, records: list[Record]) -> ApiError:
    partition = entry.partition
    if not partition.is_reassigning:
        return ApiError(ErrorCode.NO_REASSIGNMENT_IN_PROGRESS)
    replicas = [replica for replica in partition.replicas if replica not in partition.adding_replicas]
    isr = [replica for replica in partition.isr if replica not in partition.adding_replicas]
    unclean = allows_unclean_election(state, entry.topic)
    if not isr:
        if not unclean or not replicas:
            return ApiError(
                ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                f"Unable to revert partition assignment for {entry.topic.name}:{entry.partition_id} because it would"
                " require an unclean leader election.",
            )
        isr = [replicas[0]]
    target = Target(isr=isr, replicas=replicas, removing=[], adding=[])
    _change(state, entry, target, Election.UNCLEAN if unclean else Election.ONLINE, records)
    return NO_ERROR


def _change(
    state: ControllerState, entry: PartitionEntry, target: Target, election: Election, records: list[Record]
) -> None:
    record = PartitionChangeBuilder(state).change(entry, target, election=election)
    if record is not None:
        records.append(record)


def list_partition_reassignments(
    state: ControllerState, request: ListPartitionReassignmentsRequest
) -> Decision[ListPartitionReassignmentsResponse]:
    """List the ongoing reassignments of the requested partitions.

    A null topic list selects all partitions.
    """
    found: list[tuple[TopicImage, Sequence[int]]] = []
    if request.topics is None:
        found = [(topic, list(topic.partitions)) for topic in state.image.topics.by_id.values()]
    else:
        for requested in request.topics:
            topic = state.image.topics.get(requested.name)
            if topic is not None:
                found.append((topic, requested.partition_indexes))
    topics = []
    for topic, indexes in found:
        ongoing = [
            ListPartitionReassignmentsResponse.Topic.Partition(
                partition_index=index,
                replicas=list(partition.replicas),
                adding_replicas=list(partition.adding_replicas),
                removing_replicas=list(partition.removing_replicas),
            )
            for index in indexes
            if (partition := topic.partitions.get(index)) is not None and partition.is_reassigning
        ]
        if ongoing:
            topics.append(ListPartitionReassignmentsResponse.Topic(name=topic.name, partitions=ongoing))
    return Decision(
        [], ListPartitionReassignmentsResponse(error_code=ErrorCode.NONE, error_message=None, topics=topics)
    )
