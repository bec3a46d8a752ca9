"""DescribeLogDirs (key 35), versions 1–5: report the size and lag of replicas per log directory (KIP-113).

Later versions add a top-level error (3, KIP-784), volume sizes (4, KIP-827) and cordoned directories (5, KIP-1066). A
replica that is being moved is listed twice, once as a future replica. The volume of an in-memory broker has the size of
its memory limit.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_log_dirs import DescribeLogDirsRequest, DescribeLogDirsResponse

if TYPE_CHECKING:
    from collections.abc import Generator

    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.storage.directories.managed_log_directory import ManagedLogDirectory
    from blumfeld.storage.log.unified_log import Log

_Result = DescribeLogDirsResponse.Result


def describe_log_dirs(
    broker: Broker, context: Context, request: DescribeLogDirsRequest
) -> Reply[DescribeLogDirsResponse]:
    """Return one result per log directory, limited to the requested partitions if any are given."""
    return broker.time_slicer.result_of(_describe_all(broker, request))


def _describe_all(broker: Broker, request: DescribeLogDirsRequest) -> Generator[None, None, DescribeLogDirsResponse]:
    manager = broker.replicas.logs
    logs = [(log, False) for log in manager.logs()]
    if manager.has_futures:
        logs += [(log, True) for log in manager.futures]
    if request.topics is not None:
        requested = {(topic.topic, partition) for topic in request.topics for partition in topic.partitions}
        logs = [(log, is_future) for log, is_future in logs if (log.topic, log.partition) in requested]
    results = []
    for directory in manager.directories:
        if directory.offline:
            results.append(
                _Result(error_code=ErrorCode.KAFKA_STORAGE_ERROR, log_dir=directory.absolute_path, topics=[])
            )
        else:
            results.append(
                (yield from _describe(broker, directory, [item for item in logs if item[0].log_dir is directory]))
            )
    return DescribeLogDirsResponse(results=results)


def _describe(
    broker: Broker, directory: ManagedLogDirectory, logs: list[tuple[Log, bool]]
) -> Generator[None, None, DescribeLogDirsResponse.Result]:
    by_topic: dict[str, list[_Result.Topic.Partition]] = {}
    for log, is_future in logs:
        by_topic.setdefault(log.topic, []).append(
            _Result.Topic.Partition(
                partition_index=log.partition,
                partition_size=log.size,
                offset_lag=_lag(broker, log, is_future=is_future),
                is_future_key=is_future,
            )
        )
        yield
    total_bytes, usable_bytes = directory.disk.total_bytes(directory.path), directory.disk.free_bytes(directory.path)
    if (bound := directory.memory) is not None:  # The bound of an injected full disk has no size of its own.
        total_bytes, usable_bytes = bound.max_bytes or total_bytes, bound.usable_bytes
    return _Result(
        error_code=ErrorCode.NONE,
        log_dir=directory.absolute_path,
        topics=[_Result.Topic(name=name, partitions=partitions) for name, partitions in by_topic.items()],
        total_bytes=total_bytes,
        usable_bytes=usable_bytes,
        is_cordoned=broker.image.features.has_cordoned_directories
        and broker.replicas.logs.placement.is_cordoned(directory),
    )


def _lag(broker: Broker, log: Log, *, is_future: bool) -> int:
    """Return the number of offsets by which a replica's log lags behind.

    A current log is compared with the high watermark. A future log is compared with the current log's end offset.
    """
    partition = broker.replicas.find_by_name(log.topic, log.partition)
    if partition is not None and is_future:
        return partition.log_end_offset - log.log_end_offset
    return max((partition.high_watermark if partition is not None else 0) - log.log_end_offset, 0)
