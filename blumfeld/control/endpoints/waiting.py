"""The `wait` endpoints, which respond once a condition holds, for tests written in languages other than Python.

The conditions concern a consumer group, and another broker may be that group's coordinator. The node therefore queries
the cluster as an ordinary client, over the inter-broker listener.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final

from blumfeld.client.admin import group_members
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumer
from blumfeld.client.errors import ClientError, RequestFailed
from blumfeld.client.groups import Groups
from blumfeld.client.waiting import Observation, Progress
from blumfeld.client.waiting import assigned as is_assigned
from blumfeld.config.listeners import format_address
from blumfeld.control.client_activity import parse_connection
from blumfeld.control.endpoints.fetching import list_fetching, track
from blumfeld.control.endpoints.records import removed_offsets
from blumfeld.control.first_fetch import FIRST_FETCH_S, condition, expected_fetchers
from blumfeld.control.node import BadRequest
from blumfeld.env.environment import Env
from blumfeld.rpc.node_client import NodeConnectionError

if TYPE_CHECKING:
    from blumfeld.control.node import Node

MAX_TIMEOUT_S: Final = 3600.0
POLL_S: Final = 0.02
UNKNOWN_TOPIC_S: Final = 1.0


async def assigned(
    node: Node,
    *,
    group: str,
    members: int = 1,
    timeout: float = 15.0,  # noqa: ASYNC109  the argument's name in the HTTP API
    first_fetch: bool = True,
) -> None:
    """Wait until a group is stable and `members` members have partitions, and up to a second for their first fetch."""
    async with cluster_client(node, timeout) as cluster:
        deadline_s = cluster.env.clock.monotonic() + timeout
        if first_fetch:
            track(node)
        description = f"group {group} has {members} assigned member(s)"
        await _wait_until(cluster, lambda: is_assigned(cluster, group, members), description, timeout)
        if first_fetch:
            with suppress(TimeoutError, ClientError, NodeConnectionError):
                async with asyncio.timeout(min(FIRST_FETCH_S, deadline_s - cluster.env.clock.monotonic())):
                    await _wait_for_first_fetch(node, cluster, group)


async def _wait_for_first_fetch(node: Node, cluster: ClusterClient, group: str) -> None:
    """Wait until a group fetches the partitions that this broker leads."""
    members: dict[str, list[str]] = {group: []}
    for name in {group, *(each.group_id for each in await Groups(cluster).listed() if each.group_state != "Empty")}:
        with suppress(RequestFailed):  # the group has just been deleted
            members[name] = [member.client_id for member in (await group_members.group(cluster, name)).members]
    expected = await expected_fetchers(cluster, group, members, leader=node.member.node_id)
    has_fetched = condition(
        members[group], expected, lambda: [parse_connection(**each) for each in list_fetching(node)]
    )
    while not has_fetched():  # noqa: ASYNC110
        await asyncio.sleep(POLL_S)


async def consumed(
    node: Node,
    *,
    group: str,
    topic: str,
    timeout: float = 15.0,  # noqa: ASYNC109
) -> None:
    """Wait until a group has committed the current end offsets of a topic."""
    async with cluster_client(node, timeout) as cluster:
        ends = await Consumer(cluster).offsets(topic, None, LATEST)
        # The group cannot commit removed records. A restored snapshot has them again, and a lower log start.
        removed = removed_offsets(node, topic)
        starts = await Consumer(cluster).offsets(topic, None, EARLIEST) if removed else {}
        firsts = {index: min(offset, starts.get(index, 0)) for index, offset in enumerate(removed)}
        description = f"group {group} has committed the end offsets {ends} of {topic}"
        await _wait_until(cluster, lambda: Progress(cluster, topic, firsts).consumed(group, ends), description, timeout)


@asynccontextmanager
async def cluster_client(node: Node, timeout_s: float) -> AsyncIterator[ClusterClient]:
    """Yield a client that is connected to the cluster over the inter-broker listener.

    Errors of the client are converted to `BadRequest`.
    """
    if not 0 <= timeout_s <= MAX_TIMEOUT_S:
        raise BadRequest(f"timeout must be between 0 and {MAX_TIMEOUT_S:g} seconds, got {timeout_s!r}")
    if node.inter_broker is None:
        raise BadRequest(f"node {node.member.node_id} is a controller-only node: send this request to a broker")
    listener, access = node.inter_broker
    try:
        credentials = access.current()
    except ValueError as error:
        raise BadRequest(
            "cannot query the cluster: the listener requires authentication, and a single-broker cluster has no "
            "inter-broker credentials. Query the cluster with an authenticated Kafka client instead"
        ) from error
    end = node.member.image.cluster.brokers[node.member.node_id].listeners[listener]
    address = format_address(end.host, end.port)
    try:
        cluster = ClusterClient(
            Env.real(),  # unaffected by injected clock and link faults
            address,
            client_id="blumfeld-testing",
            timeout_s=max(timeout_s, 1.0),
            unknown_topic_s=UNKNOWN_TOPIC_S,
            access=credentials,
        )
        try:
            yield cluster
        finally:
            await cluster.close()
    except (ClientError, NodeConnectionError, ValueError) as error:
        raise BadRequest(str(error)) from error


async def _wait_until(
    cluster: ClusterClient, check: Callable[[], Awaitable[Observation]], description: str, timeout_s: float
) -> None:
    now = cluster.env.clock.monotonic
    deadline = now() + timeout_s
    while not (status := await check()).is_met:
        if now() > deadline:
            raise BadRequest(f"Timed out after {timeout_s:g} s waiting until {description}; {status.observed}")
        await asyncio.sleep(POLL_S)
