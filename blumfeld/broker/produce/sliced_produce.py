"""Append a large Produce request in parts, so that other connections are served in between.

Each part is handled by `api/produce.py` as a separate request. To preserve the producer's batch order, later requests
on the connection wait for the whole Produce request to complete in three cases: its parts are not all appended in the
first time slice, it is transactional, or it has acks=0. All parts are appended even if the client disconnects, except
for parts that still wait for transaction verification.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Generator, Iterator, Sequence
from copy import copy
from typing import TYPE_CHECKING, Final

from blumfeld.broker.request_types import OrderedResponse
from blumfeld.concurrency import budgets
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.env.shielding import shield
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.messages.produce import (
    ProduceRequest,
    ProduceRequestPartition,
    ProduceRequestTopic,
    ProduceResponse,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.broker.produce.record_validation import Reply

MAX_INLINE_COST: Final = 30
"""The largest Produce request that is appended without being split, measured in partitions.

Appending to one partition takes about 15 µs. Every `BYTES_PER_COST_UNIT` bytes count as one more partition.
"""
BYTES_PER_COST_UNIT: Final = 16 << 10
"""The number of record bytes that take about as long to append as one additional partition."""
SLOW_PART_S: Final = 0.01
"""The duration of a part after which the request continues one partition at a time.

Such a part has probably waited for the disk, because new logs had to sync before they rolled.
"""


def is_large(request: ProduceRequest) -> bool:
    """Return whether a Produce request is so large that it must be split into parts."""
    return sum(_cost(data) for topic in request.topic_data for data in topic.partition_data) > MAX_INLINE_COST


def _cost(data: ProduceRequestPartition) -> int:
    return 1 if data.records is None else 1 + len(data.records) // BYTES_PER_COST_UNIT


def produce_in_parts(broker: Broker, request: ProduceRequest, produce: Callable[[ProduceRequest], Reply]) -> Reply:
    """Append a large Produce request in parts, and return a pending response that merges their results."""
    replies = broker.time_slicer.result_of(_produce_all(request, produce, broker.time_slicer.monotonic))
    if isinstance(replies, list) and request.transactional_id is None and request.acks:
        return _await_parts(replies)  # only replication is pending, so later requests may start
    return OrderedResponse(_await_parts(replies))


async def _await_parts(replies: list[Reply] | asyncio.Future[list[Reply]]) -> ProduceResponse | None:
    if isinstance(replies, asyncio.Future):
        replies = await shield(replies, expected=(ProtocolError,))
    return _merged([await maybe_await(reply) for reply in replies])


def _produce_all(
    request: ProduceRequest, produce: Callable[[ProduceRequest], Reply], monotonic: Callable[[], float]
) -> Generator[None, None, list[Reply]]:
    replies: list[Reply] = []
    failure: ProtocolError | None = None
    max_cost = budgets.PRODUCE_PARTITIONS
    for topics in _parts(request.topic_data, lambda: max_cost):  # noqa: B023  Each part reads the latest value.
        started_at = monotonic()
        part = copy(request)
        part.topic_data = topics
        try:
            replies.append(produce(part))
        except ProtocolError as error:  # raised later; with acks=0 the other parts are still appended
            failure = error
        if monotonic() - started_at > SLOW_PART_S:
            max_cost = 1
        yield
    if failure is not None:
        raise failure
    return replies


def _parts(topics: Sequence[ProduceRequestTopic], max_cost: Callable[[], int]) -> Iterator[list[ProduceRequestTopic]]:
    """Split a Produce request's partitions into parts, preserving their order.

    Each part is small enough to be appended without yielding to the event loop.
    """
    part_topics: list[ProduceRequestTopic] = []
    cost = 0
    for topic in topics:
        first = 0
        for number, data in enumerate(topic.partition_data):
            if cost >= max_cost():
                if number > first:
                    part_topics.append(_piece(topic, first, number))
                yield part_topics
                part_topics, cost, first = [], 0, number
            cost += _cost(data)
        part_topics.append(_piece(topic, first, None) if first else topic)
    yield part_topics


def _piece(topic: ProduceRequestTopic, first: int, end: int | None) -> ProduceRequestTopic:
    return ProduceRequestTopic(name=topic.name, topic_id=topic.topic_id, partition_data=topic.partition_data[first:end])


def _merged(responses: Sequence[ProduceResponse | None]) -> ProduceResponse | None:
    """Merge the partial responses in request order. Return None if there is no response (acks=0)."""
    merged: ProduceResponse | None = None
    for response in responses:
        if response is None:
            continue
        if merged is None:
            merged = response
            continue
        last = merged.responses[-1]
        for topic in response.responses:
            if (topic.name, topic.topic_id) == (last.name, last.topic_id):
                last.partition_responses += topic.partition_responses
            else:
                merged.responses.append(topic)
        known = {node.node_id for node in merged.node_endpoints}
        others = [node for node in response.node_endpoints if node.node_id not in known]
        merged.node_endpoints = [*merged.node_endpoints, *others]
    return merged
