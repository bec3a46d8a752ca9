"""Handles AlterPartition (56), with which a partition leader proposes a new ISR.

The error codes tell the leader how to proceed:
- NOT_CONTROLLER: this controller's metadata is older than the leader's. The leader retries.
- FENCED_LEADER_EPOCH, INVALID_UPDATE_VERSION, INVALID_REQUEST, UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION: the
  leader's metadata is stale. The leader waits for a metadata update.
- INELIGIBLE_REPLICA: the leader falls back to the committed ISR.
- NEW_LEADER_ELECTED: the change was applied, and another broker is now the leader.

Invariants:
- Only the leader of the current leader epoch can change the ISR, and only at the current partition epoch.
- Every proposed ISR member is registered, unfenced and not shutting down, and its log directory is online (KIP-858;
  Apache Kafka leaves the directory check to the leader).
- Every proposed ISR member has the broker epoch that the leader saw (KIP-903). A broker epoch of -1 skips this check.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from blumfeld.cluster.controller.api.brokers import check_broker_epoch
from blumfeld.cluster.controller.api.elections import PartitionChangeBuilder, PartitionEntry
from blumfeld.cluster.controller.decision import ControllerState, Decision
from blumfeld.cluster.controller.partition_change_builder import Target
from blumfeld.cluster.metadata.topics import NO_LEADER_CHANGE, RECOVERED, RECOVERING
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_partition import AlterPartitionRequest, AlterPartitionResponse

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import ClusterImage
    from blumfeld.cluster.metadata.topics import PartitionRegistration
    from blumfeld.protocol.schema import Record

_Proposal = AlterPartitionRequest.Topic.Partition
_Member = AlterPartitionRequest.Topic.Partition.BrokerState
_PartitionResult = AlterPartitionResponse.Topic.Partition


def alter_partition(state: ControllerState, request: AlterPartitionRequest) -> Decision[AlterPartitionResponse]:
    """Accept or reject each ISR change that the broker proposes."""
    stale = check_broker_epoch(state, request.broker_id, request.broker_epoch)
    if stale:
        return Decision([], AlterPartitionResponse(error_code=stale, topics=[]))
    changes = PartitionChangeBuilder(state)
    records: list[Record] = []
    topics: list[AlterPartitionResponse.Topic] = []
    for requested in request.topics:
        topic = state.image.topics.get_by_id(requested.topic_id)
        results: list[_PartitionResult] = []
        for proposal in requested.partitions:
            if topic is None:
                results.append(_error_result(proposal.partition_index, ErrorCode.UNKNOWN_TOPIC_ID))
                continue
            partition = topic.partitions.get(proposal.partition_index)
            if partition is None:
                results.append(_error_result(proposal.partition_index, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
                continue
            entry = PartitionEntry(topic, proposal.partition_index, partition)
            results.append(_alter(changes, state.image.cluster, request.broker_id, entry, proposal, records))
        topics.append(AlterPartitionResponse.Topic(topic_id=requested.topic_id, partitions=results))
    response = AlterPartitionResponse(error_code=ErrorCode.NONE, topics=topics)
    return Decision(records, response, atomic=False)


def _error_result(index: int, error: ErrorCode) -> _PartitionResult:
    return _PartitionResult(
        partition_index=index, error_code=error, leader_id=0, leader_epoch=0, isr=[], partition_epoch=0
    )


def _alter(
    changes: PartitionChangeBuilder,
    cluster: ClusterImage,
    broker_id: int,
    entry: PartitionEntry,
    proposal: _Proposal,
    records: list[Record],
) -> _PartitionResult:
    partition, index = entry.partition, entry.partition_id
    members = _members(proposal)
    isr = [member.broker_id for member in members]
    error = _validate(broker_id, partition, proposal, isr)
    if error:
        return _error_result(index, error)
    if not all(_is_eligible(cluster, partition, member) for member in members):
        return _error_result(index, ErrorCode.INELIGIBLE_REPLICA)
    altered = changes.change(entry, Target(isr=isr, recovery_state=proposal.leader_recovery_state))
    if altered is not None:
        records.append(altered)
        partition = partition.merge(altered)
        if altered.leader not in {broker_id, NO_LEADER_CHANGE}:
            # Completing a reassignment can change the leader. Write the record but return an error, so that the old
            # leader waits for new metadata.
            return _error_result(index, ErrorCode.NEW_LEADER_ELECTED)
    return _PartitionResult(
        partition_index=index,
        error_code=ErrorCode.NONE,
        leader_id=partition.leader,
        leader_epoch=partition.leader_epoch,
        isr=list(partition.isr),
        leader_recovery_state=partition.leader_recovery_state,
        partition_epoch=partition.partition_epoch,
    )


def _members(proposal: _Proposal) -> Sequence[_Member]:
    """Return the members of the proposed ISR. Version 2 of the request has no broker epochs."""
    return proposal.new_isr_with_epochs or [_Member(broker_id=broker_id) for broker_id in proposal.new_isr]


def _validate(broker_id: int, partition: PartitionRegistration, proposal: _Proposal, isr: Sequence[int]) -> ErrorCode:
    if proposal.leader_epoch > partition.leader_epoch or proposal.partition_epoch > partition.partition_epoch:
        return ErrorCode.NOT_CONTROLLER
    if proposal.leader_epoch < partition.leader_epoch:
        return ErrorCode.FENCED_LEADER_EPOCH
    if broker_id != partition.leader:
        return ErrorCode.INVALID_REQUEST
    if proposal.partition_epoch < partition.partition_epoch:
        return ErrorCode.INVALID_UPDATE_VERSION
    members = set(isr)
    if partition.leader not in members or len(members) < len(isr) or not members.issubset(partition.replicas):
        return ErrorCode.INVALID_REQUEST
    if proposal.leader_recovery_state not in (RECOVERED, RECOVERING):
        return ErrorCode.INVALID_REQUEST
    if proposal.leader_recovery_state == RECOVERING and (len(isr) > 1 or partition.leader_recovery_state == RECOVERED):
        return ErrorCode.INVALID_REQUEST
    return ErrorCode.NONE


def _is_eligible(cluster: ClusterImage, partition: PartitionRegistration, member: _Member) -> bool:
    broker = cluster.brokers.get(member.broker_id)
    return (
        broker is not None
        and broker.active
        and member.broker_epoch in (-1, broker.epoch)
        and broker.has_online_directory(partition.directory(member.broker_id))
    )
