"""Handles AssignReplicasToDirs (73), with which a broker reports the log directory of each replica (KIP-858).

Invariant: a replica that is assigned to an offline directory leaves the ISR and the ELR, and loses leadership, in the
same record.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.controller.api.brokers import check_broker_epoch
from blumfeld.cluster.controller.api.elections import Changes, Placed
from blumfeld.cluster.controller.decision import Decision, Turn
from blumfeld.cluster.controller.partition_change import Election, Target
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


def assign_replicas_to_dirs(turn: Turn, request: AssignReplicasToDirsRequest) -> Decision[AssignReplicasToDirsResponse]:
    """Record the log directory of each replica in the request."""
    stale = check_broker_epoch(turn, request.broker_id, request.broker_epoch)
    if stale:
        return Decision([], AssignReplicasToDirsResponse(error_code=stale, directories=[]))
    broker = turn.image.cluster.brokers[request.broker_id]
    records: list[Record] = []
    directories: list[_Directory] = []
    for wanted in request.directories:
        topics: list[_Topic] = []
        for wanted_topic in wanted.topics:
            answers: list[_Partition] = []
            for asked in wanted_topic.partitions:
                found = _find(turn, request.broker_id, wanted_topic.topic_id, asked.partition_index)
                error = found if isinstance(found, ErrorCode) else ErrorCode.NONE
                answers.append(_Partition(partition_index=asked.partition_index, error_code=error))
                if isinstance(found, Placed):
                    _assign(turn, found, broker.id, wanted.id, records)
            topics.append(_Topic(topic_id=wanted_topic.topic_id, partitions=answers))
        directories.append(_Directory(id=wanted.id, topics=topics))
    if any(not broker.has_online_directory(wanted.id) for wanted in request.directories):
        turn.sessions.revision += 1  # an election may have been waiting for one of these replicas
    response = AssignReplicasToDirsResponse(error_code=ErrorCode.NONE, directories=directories)
    return Decision(records, response, atomic=False)


def _find(turn: Turn, broker_id: int, topic_id: bytes, index: int) -> Placed | ErrorCode:
    topic = turn.image.topics.get_by_id(topic_id)
    if topic is None:
        return ErrorCode.UNKNOWN_TOPIC_ID
    partition = topic.partitions.get(index)
    if partition is None:
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    if broker_id not in partition.replicas:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    return Placed(topic, index, partition)


def _assign(turn: Turn, placed: Placed, broker_id: int, directory: bytes, records: list[Record]) -> None:
    changes = Changes(turn)
    is_online = turn.image.cluster.brokers[broker_id].has_online_directory(directory)

    def may_lead(replica: int, known: bytes) -> bool:
        """Return whether a replica can become leader, using the newly assigned directory for this broker."""
        return changes.may_lead(replica, directory if replica == broker_id else known)

    target = Target(directories={broker_id: directory})
    if not is_online:
        target = target._replace(
            isr=[replica for replica in placed.partition.isr if replica != broker_id], lost=broker_id
        )
    record = changes.change(placed, target, acceptable=may_lead, election=Election.ONLINE)
    if record is not None:
        records.append(record)
