"""A produce request with many partitions, or much in them: appended in parts, between which others are served.

Owns the cuts and the putting together. The parts are produced as if each had come alone (`api/produce.py`).

Later requests of the connection wait until all is answered: a producer's batches stay in their order. What a client
had sent is appended even where it goes meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Generator, Iterator, Sequence
from copy import copy
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.broker.context import InTurn
from blumfeld.broker.metadata.response_cache import awaited
from blumfeld.concurrency import budgets
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.messages.produce import ProduceRequest, ProduceResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker

Reply: TypeAlias = ProduceResponse | Awaitable[ProduceResponse | None] | None

AS_ONE: Final = 30
"""A request about so many partitions, or fewer, is appended at once; some 15 µs for each."""
BYTES_AS_ONE: Final = 16 << 10
"""So many bytes take as long as one more partition."""


def is_wide(request: ProduceRequest) -> bool:
    """Whether it is too much to be appended at once."""
    return sum(_cost(data) for topic in request.topic_data for data in topic.partition_data) > AS_ONE


def _cost(data: ProduceRequest.Topic.Partition) -> int:
    return 1 if data.records is None else 1 + len(data.records) // BYTES_AS_ONE


def produce_in_parts(
    broker: Broker, request: ProduceRequest, produce: Callable[[ProduceRequest], Reply]
) -> InTurn[ProduceResponse | None]:
    """Call `produce` with part after part, from now on; answer when all of them are."""
    return InTurn(_answer(broker.pace.result_of(_produce_all(request, produce))))


async def _answer(replies: list[Reply] | asyncio.Future[list[Reply]]) -> ProduceResponse | None:
    if isinstance(replies, asyncio.Future):
        replies = await asyncio.shield(replies)
    return _merged([await awaited(reply) for reply in replies])


def _produce_all(
    request: ProduceRequest, produce: Callable[[ProduceRequest], Reply]
) -> Generator[None, None, list[Reply]]:
    replies: list[Reply] = []
    failure: ProtocolError | None = None
    for topics in _parts(request.topic_data):
        part = copy(request)
        part.topic_data = topics
        try:
            replies.append(produce(part))
        except ProtocolError as error:  # the connection closes; with acks=0 the rest is appended all the same
            failure = error
        yield
    if failure is not None:
        raise failure
    return replies


def _parts(topics: Sequence[ProduceRequest.Topic]) -> Iterator[list[ProduceRequest.Topic]]:
    """The same partitions in order, as many together as are appended at once."""
    together: list[ProduceRequest.Topic] = []
    cost = 0
    for topic in topics:
        first = 0
        for number, data in enumerate(topic.partition_data):
            if cost >= budgets.PRODUCE_PARTITIONS:
                if number > first:
                    together.append(_piece(topic, first, number))
                yield together
                together, cost, first = [], 0, number
            cost += _cost(data)
        together.append(_piece(topic, first, None) if first else topic)
    yield together


def _piece(topic: ProduceRequest.Topic, first: int, end: int | None) -> ProduceRequest.Topic:
    return ProduceRequest.Topic(
        name=topic.name, topic_id=topic.topic_id, partition_data=topic.partition_data[first:end]
    )


def _merged(responses: Sequence[ProduceResponse | None]) -> ProduceResponse | None:
    """One response in the order of the request; None where there is to be none."""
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
