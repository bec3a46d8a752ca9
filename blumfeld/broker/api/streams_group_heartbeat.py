"""StreamsGroupHeartbeat 0: a thread of a Kafka Streams application joins, goes on or leaves (KIP-1071).

Served where the cluster's streams.version is 1, as in Apache Kafka. Internal topics that the application needs are
created here, before the answer that they are missing: with the next heartbeat they are there. Apache Kafka creates them
in the background, and tells why they cannot be created with a later heartbeat.
"""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.membership.controller_channel import ControllerUnavailable
from blumfeld.coordinator.group.member import Client
from blumfeld.coordinator.group.modern.refusing import Refused
from blumfeld.coordinator.group.streams.groups import refused_beat
from blumfeld.coordinator.group.streams.requests import check
from blumfeld.coordinator.group.streams.statuses import NAMES_SHOWN, StatusCode
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Sequence

    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.coordinator.group.streams.groups import Beat
    from blumfeld.coordinator.group.streams.topics import NewTopic
    from blumfeld.protocol.messages.create_topics import CreateTopicsResponse
    from blumfeld.protocol.messages.streams_group_heartbeat import (
        StreamsGroupHeartbeatRequest,
        StreamsGroupHeartbeatResponse,
    )

CREATION_WAIT_MS: Final = 2_000
_ACCEPTED: Final = (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS)


def streams_group_heartbeat(
    broker: Broker, context: Context, request: StreamsGroupHeartbeatRequest
) -> Reply[StreamsGroupHeartbeatResponse]:
    """Answered once what it changed is replicated. Members are shown under their address as Java writes it."""
    if not broker.groups.serves("streams"):
        return refused_beat(ErrorCode.UNSUPPORTED_VERSION).response
    try:
        check(request)
    except Refused as refused:
        return refused_beat(refused.error, refused.message).response
    client = Client(context.client_id, f"/{context.client_host}", context.connection_id)
    beat: Reply[Beat] = broker.groups.ask(
        request.group_id,
        lambda machine, ticket, now_ms: machine.streams.heartbeat(request, client, ticket, now_ms),
        refused_beat,
    )
    if inspect.isawaitable(beat):
        return _later(broker, context, beat)
    return _with_topics(broker, context, beat) if beat.missing else beat.response


async def _later(broker: Broker, context: Context, beat: Awaitable[Beat]) -> StreamsGroupHeartbeatResponse:
    return await _with_topics(broker, context, await beat)


async def _with_topics(broker: Broker, context: Context, beat: Beat) -> StreamsGroupHeartbeatResponse:
    """The response, after the missing topics were created; or it says why they cannot be."""
    why = _not_allowed(context, beat.missing)
    if beat.missing and not why:
        why = await _create(broker, beat.missing)
    for status in beat.response.status or ():
        if why and status.status_code == StatusCode.MISSING_INTERNAL_TOPICS:
            more = f", and {len(why) - NAMES_SHOWN} more" if len(why) > NAMES_SHOWN else ""
            status.status_detail += f" They cannot be created: {'; '.join(why[:NAMES_SHOWN])}{more}."
    return beat.response


def _not_allowed(context: Context, topics: Sequence[NewTopic]) -> list[str]:
    """Which topics may not be created for who asks."""
    access = context.access
    if access is None:
        return []
    return [f"{t.name}: not allowed to CREATE it" for t in topics if not access.may_create_topic(t.name)]


async def _create(broker: Broker, topics: Sequence[NewTopic]) -> list[str]:
    """Why topics cannot be created, one by one; nothing where they were."""
    request = CreateTopicsRequest(topics=list(topics), timeout_ms=CREATION_WAIT_MS)
    try:
        response: CreateTopicsResponse = await broker.controller.send(request, timeout_ms=CREATION_WAIT_MS)
    except ControllerUnavailable as error:
        return [str(error)]
    return [
        f"{result.name}: {result.error_message or ErrorCode(result.error_code).text}"
        for result in response.topics
        if result.error_code not in _ACCEPTED
    ]
