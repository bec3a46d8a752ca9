"""Collect the member counts and offsets of all groups from their coordinators.

The collector uses ordinary Kafka requests. It calls this broker's handlers directly and keeps one connection to each
other broker. Groups are described in small batches.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from blumfeld.broker.api_table import SERVED
from blumfeld.broker.request_types import Context, Peer
from blumfeld.concurrency import budgets
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.concurrency.time_slicing import yield_to_loop
from blumfeld.coordinator.broker_pool import BrokerPool
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.messages.consumer_group_describe import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
)
from blumfeld.protocol.messages.describe_groups import DescribeGroupsRequest, DescribeGroupsResponse
from blumfeld.protocol.messages.describe_share_group_offsets import DescribeShareGroupOffsetsRequest
from blumfeld.protocol.messages.header import RequestHeader
from blumfeld.protocol.messages.list_groups import ListGroupsRequest
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from blumfeld.protocol.messages.share_group_describe import ShareGroupDescribeRequest, ShareGroupDescribeResponse
from blumfeld.protocol.messages.streams_group_describe import StreamsGroupDescribeRequest, StreamsGroupDescribeResponse
from blumfeld.rpc.errors import NodeConnectionError

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.broker.request_types import Handler
    from blumfeld.protocol.schema import R, Request

TIMEOUT_S: Final = 2.0
"""How long to wait for a broker before omitting its data. Prometheus' default scrape timeout is 10 seconds."""
SHARE: Final = "share"
_THIS_HOST: Final = "127.0.0.1"


class Position(NamedTuple):
    """A group's offset in one partition.

    `lag` is set only for share groups, and is -1 if it is unknown.
    """

    topic: str
    partition: int
    offset: int
    lag: int | None = None


class Group(NamedTuple):
    """A group's member count and offsets."""

    members: int
    positions: Sequence[Position]


_DescribeResponse = (
    DescribeGroupsResponse | ConsumerGroupDescribeResponse | ShareGroupDescribeResponse | StreamsGroupDescribeResponse
)
_DESCRIBE: Final[dict[str, tuple[Callable[[list[str]], Request[_DescribeResponse]], int]]] = {
    "classic": (lambda ids: DescribeGroupsRequest(groups=ids), 5),
    "consumer": (lambda ids: ConsumerGroupDescribeRequest(group_ids=ids, include_authorized_operations=False), 1),
    SHARE: (lambda ids: ShareGroupDescribeRequest(group_ids=ids, include_authorized_operations=False), 1),
    "streams": (lambda ids: StreamsGroupDescribeRequest(group_ids=ids, include_authorized_operations=False), 0),
}
"""The describe request factory and the request version for each group type."""


class GroupCollector:
    """A collector that queries the group coordinators for the member counts and offsets of all groups.

    `listener` is the name of the inter-broker listener.
    """

    def __init__(self, broker: Broker, listener: str) -> None:
        self._broker = broker
        self._others = BrokerPool(broker.env, broker.replicas.membership, listener, "metrics")
        self._handlers: dict[int, Handler] = {}

    def close(self) -> None:
        """Close the connections to the other brokers."""
        self._others.close()

    async def all(self) -> dict[str, Group]:
        """Return all groups whose coordinators respond in time, by group ID."""
        found: dict[str, Group] = {}
        brokers = [broker.id for broker in self._broker.image.cluster.brokers.values() if not broker.fenced]
        await asyncio.gather(*(self._coordinated_by(broker_id, found) for broker_id in brokers))
        return found

    async def _coordinated_by(self, broker_id: int, found: dict[str, Group]) -> None:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                listed = await self._request(broker_id, ListGroupsRequest(), 5)
                by_kind: dict[str, list[str]] = {}
                for group in listed.groups:
                    by_kind.setdefault(group.group_type.lower(), []).append(group.group_id)
                for kind, group_ids in by_kind.items():
                    for batch in _batches(group_ids):
                        await self._collect_batch(broker_id, kind, batch, found)
        except (NodeConnectionError, ProtocolError, TimeoutError):
            return

    async def _collect_batch(self, broker_id: int, kind: str, group_ids: list[str], found: dict[str, Group]) -> None:
        if kind not in _DESCRIBE:
            return
        describe, version = _DESCRIBE[kind]
        described = await self._request(broker_id, describe(group_ids), version)
        members = {group.group_id: len(group.members) for group in described.groups if not group.error_code}
        positions = await (
            self._share_offsets(broker_id, group_ids)
            if kind == SHARE
            else self._committed_offsets(broker_id, group_ids)
        )
        for group_id, number in members.items():
            found[group_id] = Group(number, positions.get(group_id, ()))

    async def _committed_offsets(self, broker_id: int, group_ids: list[str]) -> dict[str, list[Position]]:
        requested = [OffsetFetchRequest.Group(group_id=group_id, topics=None) for group_id in group_ids]
        response = await self._request(broker_id, OffsetFetchRequest(groups=requested), 9)
        return {
            group.group_id: [
                Position(topic.name, partition.partition_index, partition.committed_offset)
                for topic in group.topics
                for partition in topic.partitions
                if partition.committed_offset >= 0
            ]
            for group in response.groups
        }

    async def _share_offsets(self, broker_id: int, group_ids: list[str]) -> dict[str, list[Position]]:
        requested = [DescribeShareGroupOffsetsRequest.Group(group_id=group_id, topics=None) for group_id in group_ids]
        response = await self._request(broker_id, DescribeShareGroupOffsetsRequest(groups=requested), 1)
        return {
            group.group_id: [
                Position(
                    topic.topic_name,
                    partition.partition_index,
                    partition.start_offset,
                    partition.lag,
                )
                for topic in group.topics
                for partition in topic.partitions
                if partition.start_offset >= 0
            ]
            for group in response.groups
        }

    # --- Sending requests ---

    async def _request(self, broker_id: int, request: Request[R], version: int) -> R:
        broker = self._broker
        if broker_id != broker.node_id:
            return await self._others.send(broker_id, request, TIMEOUT_S * 1000, version)
        key = type(request).KEY
        handler = self._handlers.get(key)
        if handler is None:  # import on the worker thread, so clients are not delayed
            handler = self._handlers[key] = await broker.worker_pool.do(SERVED[key].load)
        header = RequestHeader(request_api_key=key, request_api_version=version, correlation_id=0, client_id="metrics")
        context = Context(header, Peer(0, "", _THIS_HOST, _THIS_HOST, 0))
        response = await maybe_await(handler(broker, context, request))
        await yield_to_loop()
        return cast("R", response.decode() if isinstance(response, EncodedResponse) else response)


def _batches(group_ids: list[str]) -> Iterator[list[str]]:
    return (
        group_ids[first : first + budgets.METRICS_GROUPS] for first in range(0, len(group_ids), budgets.METRICS_GROUPS)
    )
