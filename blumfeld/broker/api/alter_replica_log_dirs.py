"""AlterReplicaLogDirs (key 34), versions 1–2: move replicas between this broker's log directories (KIP-113).

The response reports whether each move has started, and DescribeLogDirs reports its progress. A replica that does not
exist yet will be created in the requested directory, even if its topic is still unknown. Requesting a replica's current
directory cancels its move.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_replica_log_dirs import AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse

if TYPE_CHECKING:
    from collections.abc import Generator

    from blumfeld.broker.context import Broker, Context, Reply

_Result = AlterReplicaLogDirsResponse.Result

MAX_TOPIC_PARTITION_LENGTH: Final = 255 - len("-future") - 33
"""The maximum length of the string `<topic>-<partition>` for a replica that is moved.

A longer string would not fit in the name of the future replica's directory.
"""


def alter_replica_log_dirs(
    broker: Broker, context: Context, request: AlterReplicaLogDirsRequest
) -> Reply[AlterReplicaLogDirsResponse]:
    """Start moving the requested replicas to other log directories of this broker.

    If a replica is listed for several directories, the last one is used.
    """
    return broker.time_slicer.result_of(_move_all(broker, request))


def _move_all(
    broker: Broker, request: AlterReplicaLogDirsRequest
) -> Generator[None, None, AlterReplicaLogDirsResponse]:
    targets: dict[tuple[str, int], str] = {}
    for log_dir in request.dirs:
        for topic in log_dir.topics:
            targets.update(dict.fromkeys(((topic.name, index) for index in topic.partitions), log_dir.path))
    results: dict[str, AlterReplicaLogDirsResponse.Result] = {}
    for (name, index), path in targets.items():
        error = _move(broker, name, index, path)
        partition_results = results.setdefault(name, _Result(topic_name=name, partitions=[])).partitions
        partition_results.append(_Result.Partition(partition_index=index, error_code=error))
        yield
    return AlterReplicaLogDirsResponse(results=list(results.values()))


def _move(broker: Broker, topic: str, index: int, path: str) -> ErrorCode:
    replicas = broker.replicas
    if len(f"{topic}-{index}") > MAX_TOPIC_PARTITION_LENGTH:
        return ErrorCode.INVALID_TOPIC_EXCEPTION
    directories = replicas.logs.directories
    directory = next((directory for directory in directories if directory.has_path(path)), None)
    if directory is None:
        return ErrorCode.LOG_DIR_NOT_FOUND
    if directory.offline:
        return ErrorCode.KAFKA_STORAGE_ERROR
    if replicas.logs.placement.is_cordoned(directory):
        return ErrorCode.INVALID_REPLICA_ASSIGNMENT
    partition = replicas.find_by_name(topic, index)
    if partition is None:
        error = replicas.missing_partition_error(topic, index)
        if error is not ErrorCode.KAFKA_STORAGE_ERROR:
            replicas.logs.placement.prefer(topic, index, directory)
        return ErrorCode.REPLICA_NOT_AVAILABLE if error is ErrorCode.NOT_LEADER_OR_FOLLOWER else error
    if partition.log.log_dir.error is not None:
        return ErrorCode.KAFKA_STORAGE_ERROR
    if partition.log.log_dir is not directory and any(other.offline for other in directories):
        return ErrorCode.KAFKA_STORAGE_ERROR  # an offline directory may hold another copy of the replica
    try:
        replicas.log_dir_mover.start_move(partition, directory)
    except OSError:  # the directory has just gone offline
        return ErrorCode.KAFKA_STORAGE_ERROR
    return ErrorCode.NONE
