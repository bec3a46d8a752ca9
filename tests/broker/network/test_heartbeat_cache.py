"""Heartbeats that come again: however they are cut, each is answered as if it were the first."""

from __future__ import annotations

import asyncio
from itertools import pairwise
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

from hypothesis import given, settings
from hypothesis import strategies as st

from blumfeld.broker.dispatch import Api, Dispatcher
from blumfeld.broker.network.connection import Connection
from blumfeld.broker.network.listener import Listener
from blumfeld.broker.network.sasl_connection import LoginConnection
from blumfeld.env.environment import Env
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from blumfeld.protocol.messages.list_groups import ListGroupsResponse
from tests.broker.scene import configured, framed, list_groups


class Wire:
    """A transport that keeps what is written."""

    def __init__(self) -> None:
        self.written = b""

    def __getattr__(self, name: str) -> Any:
        return lambda *_, **__: None

    def is_closing(self) -> bool:
        return False

    def write(self, data: bytes) -> None:
        self.written += data

    def writelines(self, parts: list[bytes]) -> None:
        self.written += b"".join(parts)


class Crowd:
    """Everybody's heartbeats are told apart, and nobody is moved."""

    def asks(self, _: Connection, key: int) -> bool:
        return key == ApiKey.HEARTBEAT


def beat(generation: int, correlation_id: int) -> bytes:
    return framed(HeartbeatRequest(group_id="g", generation_id=generation, member_id="m"), 0, correlation_id)


def scene() -> tuple[list[tuple[int, Any]], Wire, Connection]:
    """What is asked, the answers, and a connection. A heartbeat's error is its generation."""
    asked: list[tuple[int, Any]] = []

    def heartbeat(_: Any, context: Any, request: HeartbeatRequest) -> HeartbeatResponse:
        asked.append((context.header.correlation_id, request))
        return HeartbeatResponse(error_code=request.generation_id)

    def list_all(*_: Any) -> ListGroupsResponse:
        return ListGroupsResponse(error_code=0, groups=[])

    rows = (Api(ApiKey.HEARTBEAT, 0, 4, lambda: heartbeat), Api(ApiKey.LIST_GROUPS, 0, 5, lambda: list_all))
    env = Env.real()
    config = configured(connections_max_idle_ms="-1")
    listener = Listener("PLAINTEXT", env, config, Dispatcher(None, {int(row.key): row for row in rows}))
    listener.turns.may_work = lambda *_: True  # type: ignore[method-assign]
    listener.turns.worked = lambda *_: None  # type: ignore[method-assign]
    listener.crowd = Crowd()  # type: ignore[assignment]
    connection, wire = Connection(listener), Wire()
    connection.connection_made(wire)  # type: ignore[arg-type]
    return asked, wire, connection


def hear(connection: Connection, received: bytes) -> None:
    connection.get_buffer(-1)[: len(received)] = received
    connection.heard(len(received), 0.0)


def test_only_the_first_is_decoded() -> None:
    asked, wire, connection = scene()
    for number in (7, 8, -9):
        hear(connection, beat(1, number))
    assert [number for number, _ in asked] == [7, 8, -9]
    assert asked[0][1] is asked[1][1] is asked[2][1]
    assert wire.written == b"".join(b"\0\0\0\6" + number.to_bytes(4, signed=True) + b"\0\1" for number in (7, 8, -9))
    for request in (beat(2, 10), list_groups(11), beat(2, 12)):
        hear(connection, request)
    assert asked[3][1] is not asked[4][1], "something else came between"
    assert [request.generation_id for _, request in asked] == [1, 1, 1, 2, 2]


def test_what_stands_before_the_handler_meets_each_of_them() -> None:
    asked, wire, connection = scene()
    dispatcher = connection._listener.dispatcher
    for around, error in ((None, 1), (lambda *_: lambda *_: HeartbeatResponse(error_code=27), 27), (None, 1)):
        dispatcher.stand_around(around)  # a fault, a quota
        for _ in range(2):
            wire.written = b""
            hear(connection, beat(1, 7))
            assert wire.written[-2:] == bytes((0, error))
    assert len(asked) == 4


async def test_one_that_has_to_wait_keeps_the_next_one_waiting() -> None:
    _, wire, connection = scene()
    hear(connection, beat(1, 1))
    answer = asyncio.get_running_loop().create_future()
    connection._listener.dispatcher.stand_around(lambda *_: lambda *_: answer)
    hear(connection, beat(1, 2))
    connection._listener.dispatcher.stand_around(None)
    hear(connection, beat(1, 3))
    assert [written[3] for written in wire.written.split(b"\0\0\0\6")[1:]] == [1]
    answer.set_result(HeartbeatResponse(error_code=0))
    async with asyncio.timeout(60):
        while wire.written.count(b"\0\0\0\6") < 3:
            await asyncio.sleep(0)
    assert [written[3] for written in wire.written.split(b"\0\0\0\6")[1:]] == [1, 2, 3]


def test_the_end_of_a_login_is_not_passed_over() -> None:
    _, wire, plain = scene()
    listener = plain._listener
    connection = LoginConnection(listener, cast(Any, Mock()))
    connection.connection_made(cast(Any, wire))
    now, connection._login = listener.monotonic(), None
    connection._session = cast(Any, SimpleNamespace(ends_at=now + 3600))
    for number in (1, 2):
        hear(connection, beat(1, number))
    assert wire.written.count(b"\0\0\0\6") == 2
    connection._session = cast(Any, SimpleNamespace(ends_at=-1.0))
    hear(connection, beat(1, 3))
    assert connection.closing
    assert wire.written.count(b"\0\0\0\6") == 2


@settings(max_examples=150, deadline=None)
@given(
    st.lists(st.tuples(st.sampled_from([1, 1, 1, 2, None]), st.integers(-5, 5)), max_size=12),
    st.lists(st.integers(0, 400), max_size=8),
    st.booleans(),
)
def test_it_does_not_matter_how_they_are_cut(
    requests: list[tuple[int | None, int]], cuts: list[int], is_whole: bool
) -> None:
    frames = [list_groups(number) if what is None else beat(what, number) for what, number in requests]
    stream = b"".join(frames)
    ends = {sum(map(len, frames[:count])) for count in range(len(frames) + 1)} if is_whole else {0, len(stream)}
    places = sorted(ends | {cut for cut in cuts if cut < len(stream)})

    async def compare() -> None:
        _, alone, connection = scene()
        for frame in frames:
            connection.get_buffer(-1)[: len(frame)] = frame
            connection.buffer_updated(len(frame))
        _, wire, connection = scene()
        for start, end in pairwise(places):
            while start < end:  # a frame's own buffer may be smaller
                room = min(len(connection.get_buffer(-1)), end - start)
                hear(connection, stream[start : start + room])
                start += room
        await asyncio.sleep(0)
        assert wire.written == alone.written

    asyncio.run(compare())
