"""DescribeProducers (key 61), version 0: list the active producers of partitions (KIP-664)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.controller.topic_names import invalid_topic_name
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_producers import DescribeProducersRequest, DescribeProducersResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.cluster.replica.partition import Partition

_PartitionResponse = DescribeProducersResponse.Topic.Partition


def describe_producers(
    broker: Broker, context: Context, request: DescribeProducersRequest
) -> DescribeProducersResponse:
    """Return the active producers of each requested partition. Follower replicas can be queried too."""
    topics = []
    for topic in request.topics:
        rejection = _validate(broker, topic.name)
        results = []
        for index in topic.partition_indexes:
            partition = broker.replicas.find_by_name(topic.name, index)
            if rejection is not None:
                result = _PartitionResponse(
                    partition_index=index, error_code=rejection[0], error_message=rejection[1], active_producers=[]
                )
            elif partition is None or partition.log.log_dir.error is not None:
                missing = broker.replicas.missing_partition_error(topic.name, index) if partition is None else None
                error = missing or ErrorCode.KAFKA_STORAGE_ERROR
                result = _PartitionResponse(partition_index=index, error_code=error, active_producers=[])
            else:
                result = _describe(index, partition)
            results.append(result)
        topics.append(DescribeProducersResponse.Topic(name=topic.name, partitions=results))
    return DescribeProducersResponse(topics=topics)


def _validate(broker: Broker, name: str) -> tuple[ErrorCode, str] | None:
    if broker.replicas.image.topics.get(name) is not None:
        return None
    invalid = invalid_topic_name(name)
    if invalid is not None:
        return ErrorCode.INVALID_TOPIC_EXCEPTION, invalid
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION.text


def _describe(index: int, partition: Partition) -> _PartitionResponse:
    return _PartitionResponse(
        partition_index=index,
        error_code=ErrorCode.NONE,
        active_producers=[
            _PartitionResponse.ActiveProducer(
                producer_id=producer.producer_id,
                producer_epoch=producer.epoch,
                last_sequence=producer.last_sequence,
                last_timestamp=producer.last_timestamp,
                coordinator_epoch=producer.coordinator_epoch,
                current_txn_start_offset=producer.txn_first_offset,
            )
            for producer in partition.log.producers.by_id.values()
        ],
    )
