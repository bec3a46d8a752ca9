"""The per-partition dispatch shared by the five share group state APIs.

Partition leaders and group coordinators send these requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Generator
from typing import TYPE_CHECKING, Any, TypeVar

from blumfeld.broker.metadata.response_cache import awaited
from blumfeld.coordinator.share.state import ShareKey

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Reply
    from blumfeld.coordinator.share.share_coordinator import ShareCoordinator
    from blumfeld.protocol.schema import Response

R = TypeVar("R", bound="Response")


def answer_each(
    broker: Broker, request: Any, response: Callable[..., R], ask: Callable[[ShareCoordinator, ShareKey, Any], object]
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
            answers = []
            for asked in topic.partitions:
                answers.append(ask(coordinator, ShareKey(request.group_id, topic.topic_id, asked.partition), asked))
                yield
            topics.append(response_topic(topic_id=topic.topic_id, partitions=answers))
        return response(results=topics)

    reply = broker.pace.result_of(work())
    if isinstance(reply, Awaitable) or _is_waited_for(reply):
        return _settled(reply)
    return reply


def _is_waited_for(response: Any) -> bool:
    return any(isinstance(answer, asyncio.Future) for topic in response.results for answer in topic.partitions)


async def _settled(reply: Reply[R]) -> R:
    response: Any = await awaited(reply)
    for topic in response.results:
        topic.partitions = [await awaited(answer) for answer in topic.partitions]
    settled: R = response
    return settled
