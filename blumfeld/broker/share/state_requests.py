"""The per-partition dispatch shared by the five share group state APIs.

Partition leaders and group coordinators send these requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Generator
from typing import TYPE_CHECKING, Any, TypeVar

from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.coordinator.share.state import ShareKey

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Reply
    from blumfeld.coordinator.share.share_coordinator import ShareCoordinator
    from blumfeld.protocol.schema import Response

R = TypeVar("R", bound="Response")


def handle_each_partition(
    broker: Broker,
    request: Any,
    response: Callable[..., R],
    operation: Callable[[ShareCoordinator, ShareKey, Any], object],
) -> Reply[R]:
    """Call the local share coordinator for each partition of a request and collect the results."""
    if not request.group_id:
        return response(results=[])
    assert broker.shares is not None
    coordinator = broker.shares.coordinator
    response_topic = type(request).RESPONSE.Topic

    def work() -> Generator[None, None, R]:
        topics = []
        for topic in request.topics:
            results = []
            for partition in topic.partitions:
                results.append(
                    operation(coordinator, ShareKey(request.group_id, topic.topic_id, partition.partition), partition)
                )
                yield
            topics.append(response_topic(topic_id=topic.topic_id, partitions=results))
        return response(results=topics)

    reply = broker.time_slicer.result_of(work())
    if isinstance(reply, Awaitable) or _has_pending_results(reply):
        return _await_results(reply)
    return reply


def _has_pending_results(response: Any) -> bool:
    return any(isinstance(result, asyncio.Future) for topic in response.results for result in topic.partitions)


async def _await_results(reply: Reply[R]) -> R:
    response: Any = await maybe_await(reply)
    for topic in response.results:
        topic.partitions = [await maybe_await(result) for result in topic.partitions]
    settled: R = response
    return settled
