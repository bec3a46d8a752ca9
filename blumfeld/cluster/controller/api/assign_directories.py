"""Handles AssignReplicasToDirs (73), with which a broker reports the log directory of each replica (KIP-858).

Invariant: a replica that is assigned to an offline directory leaves the ISR and the ELR, and loses leadership, in the
same record.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.controller.api.brokers import check_broker_epoch
from blumfeld.cluster.controller.api.elections import PartitionChangeBuilder, PartitionEntry
from blumfeld.cluster.controller.decision import ControllerState, Decision
from blumfeld.cluster.controller.partition_change_builder import Election, Target
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.assign_replicas_to_dirs import (
    AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse,
)

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Record

_Directory = AssignReplicasToDirsResponse.Directory
_Topic = AssignReplicasToDirsResponse.Directory.Topic
_Partition = AssignReplicasToDirsResponse.Directory.Topic.Partition


def assign_replicas_to_dirs(
    state: ControllerState, request: AssignReplicasToDirsRequest
) -> Decision[AssignReplicasToDirsResponse]:
    """Record the log directory of each replica in the request."""
    stale = check_broker_epoch(state, request.broker_id, request.broker_epoch)
    if stale:
        return Decision([], AssignReplicasToDirsResponse(error_code=stale, directories=[]))
    broker = state.image.cluster.brokers[request.broker_id]
    records: list[Record] = []
    directories: list[_Directory] = []
    for requested_directory in request.directories:
        topics: list[_Topic] = []
        for requested_topic in requested_directory.topics:
            results: list[_Partition] = []
            for requested_partition in requested_topic.partitions:
                found = _find(state, request.broker_id, requested_topic.topic_id, requested_partition.partition_index)
                error = found if isinstance(found, ErrorCode) else ErrorCode.NONE
                results.append(_Partition(partition_index=requested_partition.partition_index, error_code=error))
                if isinstance(found, PartitionEntry):
                    _assign(state, found, broker.id, requested_directory.id, records)
            topics.append(_Topic(topic_id=requested_topic.topic_id, partitions=results))
        directories.append(_Directory(id=requested_directory.id, topics=topics))
    if any(not broker.has_online_directory(requested_directory.id) for requested_directory in request.directories):
        state.sessions.revision += 1  # an election may have been waiting for one of these replicas
    response = AssignReplicasToDirsResponse(error_code=ErrorCode.NONE, directories=directories)
    return Decision(records, response, atomic=False)


def _find(state: ControllerState, broker_id: int, topic_id: bytes, index: int) -> PartitionEntry | ErrorCode:
    topic = state.image.topics.get_by_id(topic_id)
    if topic is None:
        return ErrorCode.UNKNOWN_TOPIC_ID
    partition = topic.partitions.get(index)
    if partition is None:
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    if broker_id not in partition.replicas:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    return PartitionEntry(topic, index, partition)


def _assign(
    state: ControllerState, entry: PartitionEntry, broker_id: int, directory: bytes, records: list[Record]
) -> None:
    changes = PartitionChangeBuilder(state)
    is_online = state.image.cluster.brokers[broker_id].has_online_directory(directory)

    def may_lead(replica: int, known: bytes) -> bool:
        """Return whether a replica can become leader once the requested directory assignment is applied."""
        return changes.may_lead(replica, directory if replica == broker_id else known)

    target = Target(directories={broker_id: directory})
    if not is_online:
        target = target._replace(
            isr=[replica for replica in entry.partition.isr if replica != broker_id], lost=broker_id
        )
    record = changes.change(entry, target, acceptable=may_lead, election=Election.ONLINE)
    if record is not None:
        records.append(record)
