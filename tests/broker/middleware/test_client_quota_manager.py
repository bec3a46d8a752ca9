"""Tests for client quotas and connection rate limits."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from itertools import count
from typing import Any

import pytest

from blumfeld.broker.api.fetch import fetch
from blumfeld.broker.middleware.chain import Layer
from blumfeld.broker.middleware.client_quota_manager import (
    CONSUMED,
    EXEMPT,
    MUTATIONS,
    PRODUCED,
    TIME,
    QuotaEnforcement,
)
from blumfeld.broker.network.connection_limits import ConnectionLimits
from blumfeld.broker.network.connection_rates import ConnectionRates
from blumfeld.broker.request_types import OrderedResponse
from blumfeld.env.clock import ManualClock
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.fetch import FetchRequest, FetchResponse
from blumfeld.protocol.messages.metadata import MetadataResponse
from blumfeld.protocol.messages.produce import ProduceRequest, ProduceResponse
from blumfeld.security.quotas.limits import Entity
from tests.broker.listener_harness import ListenerHarness, configured, correlation_ids, is_closed, list_groups, produce
from tests.cluster.fake_cluster import FakeCluster, context
from tests.helpers.waiting import until

TEST: Entity = frozenset({("client-id", "test")})


def throttling(clock: ManualClock, quotas: Mapping[str, float], entity: Entity = TEST) -> QuotaEnforcement:
    made = QuotaEnforcement(clock.monotonic, configured())
    made.update_quotas({entity: quotas})
    return made


@pytest.fixture
async def scene() -> AsyncIterator[ListenerHarness]:
    scene = await ListenerHarness().open()
    yield scene
    await scene.close()


async def test_client_over_quota_is_muted_after_its_response_and_others_are_not(scene: ListenerHarness) -> None:
    dispatcher = scene.listener.dispatcher
    dispatcher.set_middleware(Layer.QUOTAS, throttling(ManualClock(), {PRODUCED: 1.0}))
    reader, writer = await scene.connect()
    writer.write(produce(1, padding=1000) + produce(2, padding=1000) + list_groups(3))
    await until(lambda: scene.started == [1])
    scene.respond(0)
    assert await correlation_ids(reader, 1) == [1]
    neighbour, asking = await scene.connect()
    asking.write(list_groups(4))
    assert await correlation_ids(neighbour, 1) == [4]
    assert scene.started == [1, 4]
    writer.close()  # A muted connection still detects the disconnect.
    await until(lambda: scene.listener.connections == 1)
    assert scene.started == [1, 4]


async def test_muted_client_resumes_after_the_throttle_time(scene: ListenerHarness) -> None:
    ticks = count(1000, 0.1)  # Each clock read advances the time. This quota throttles for at most a second.
    held = QuotaEnforcement(lambda: next(ticks), configured())
    held.update_quotas({TEST: {TIME: 1e-6}})
    scene.listener.dispatcher.set_middleware(Layer.QUOTAS, held)
    reader, writer = await scene.connect()
    writer.write(list_groups(1) + list_groups(2) + list_groups(3))
    assert await correlation_ids(reader, 1) == [1]
    assert scene.started == [1]
    assert await correlation_ids(reader, 2) == [2, 3]


async def test_produce_request_is_charged_even_if_its_first_partitions_have_no_records() -> None:
    topic = ProduceRequest.Topic
    empty, full = topic.Partition(index=0, records=None), topic.Partition(index=1, records=memoryview(bytes(2000)))
    topics = [topic(name="a", partition_data=[empty]), topic(name="b", partition_data=[empty, full])]
    handler = throttling(ManualClock(), {PRODUCED: 100.0}).wrap_handler(ApiKey.PRODUCE, lambda *_: ProduceResponse())
    response = await handler(None, context(ApiKey.PRODUCE, 9), ProduceRequest(acks=1, topic_data=topics))
    assert response.throttle_time_ms == 10_000  # The bytes of 20 seconds, in a window of 10.


async def test_only_apis_with_a_quota_are_wrapped() -> None:
    def handler(*_: Any) -> Any: ...

    guarded = {
        PRODUCED: {ApiKey.PRODUCE},
        CONSUMED: {ApiKey.FETCH, ApiKey.SHARE_FETCH},
        MUTATIONS: {ApiKey.CREATE_TOPICS, ApiKey.DELETE_TOPICS, ApiKey.CREATE_PARTITIONS},
        TIME: {key for key in ApiKey if key not in EXEMPT},
    }
    for kind, keys in guarded.items():
        held = throttling(ManualClock(), {kind: 1.0})
        assert {key for key in ApiKey if held.wrap_handler(key, handler) is not handler} == keys
    others = throttling(ManualClock(), {PRODUCED: 1.0}, frozenset({("user", "ann")}))
    request = ProduceRequest(acks=1, timeout_ms=1, topic_data=[])
    assert others.wrap_handler(ApiKey.PRODUCE, lambda *_: 7)(None, context(ApiKey.PRODUCE, 9), request) == 7


# --- fetches ---------------------------------------------------------------------------------------------------


async def ask(
    world: FakeCluster, held: QuotaEnforcement, offset: int | None, session: tuple[int, int], client: str = "test"
) -> Any:
    """Fetch from partition 0 through the quota middleware and return the decoded response."""
    asked = FetchRequest.Topic.Partition(partition=0, fetch_offset=offset or 0, partition_max_bytes=1 << 20)
    request = FetchRequest(
        max_wait_ms=0,
        min_bytes=1,
        max_bytes=1 << 20,
        session_id=session[0],
        session_epoch=session[1],
        topics=[] if offset is None else [FetchRequest.Topic(topic="t", partitions=[asked])],
    )
    answer = held.wrap_handler(ApiKey.FETCH, fetch)(world[1].broker, context(ApiKey.FETCH, 12, client), request)
    answer = await answer if isinstance(answer, OrderedResponse) else answer
    return FetchResponse.decode(b"".join(map(bytes, answer.encode_parts(12))), 12)


def size(response: FetchResponse) -> int:
    return sum(len(data.records or b"") for topic in response.responses for data in topic.partitions)


async def test_throttled_fetch_is_empty_and_keeps_its_session_state() -> None:
    world = FakeCluster(1)
    held = throttling(world.clock, {CONSUMED: 300.0})  # 3000 bytes in ten seconds
    world.create_topic([1])
    world[1].produce("x" * 1800)
    first = await ask(world, held, 0, (0, 0))
    assert (first.throttle_time_ms, size(first) > 1800) == (0, True)
    again = await ask(world, held, None, (first.session_id, 1))
    assert (again.session_id, again.responses) == (first.session_id, [])
    assert 1000 < again.throttle_time_ms < 5000
    begun = await ask(world, held, 0, (0, 0))
    assert (begun.session_id, begun.responses, begun.throttle_time_ms > 0) == (0, [], True)
    assert len(world[1].broker.fetch_sessions) == 1
    assert size(await ask(world, held, 0, (0, -1), client="other")) > 1800
    world.clock.advance(again.throttle_time_ms / 1000 + 11)
    later = await ask(world, held, None, (first.session_id, 2))
    assert (later.throttle_time_ms, size(later)) == (0, size(first))


async def test_batch_larger_than_the_quota_window_is_returned_then_throttled() -> None:
    world = FakeCluster(1)
    held = throttling(world.clock, {CONSUMED: 10.0})
    world.create_topic([1])
    world[1].produce("x" * 1000)
    response = await ask(world, held, 0, (0, -1))
    assert size(response) > 1000
    assert response.throttle_time_ms > 90_000
    assert size(await ask(world, held, 0, (0, -1))) == 0


def test_throttle_time_is_patched_into_an_encoded_response() -> None:
    response = MetadataResponse(brokers=[], topics=[], cluster_id="c", controller_id=1)
    for version, told in ((2, 0), (3, 77), (12, 77)):
        encoded = EncodedResponse(response, version).throttled(version, 77)
        decoded = MetadataResponse.decode(b"".join(map(bytes, encoded.encode_parts(version))), version)
        assert (decoded.throttle_time_ms, decoded.controller_id) == (told, 1)


# --- connections -----------------------------------------------------------------------------------------------


def connect(rates: ConnectionRates, host: str, now: float, listener: str = "A") -> float | str:
    return rates.exceeded_limit(listener, host, now) or rates.wait_s(listener, now)


def test_connections_over_the_rate_are_delayed_or_closed() -> None:
    rates = ConnectionRates(configured(), "INTERNAL")
    rates.configure(1, {})
    waits = [connect(rates, "10.0.0.1", 100.0) for _ in range(30)]
    assert waits[:10] == [0.0] * 10  # the allowance of one window
    assert all(isinstance(wait, float) for wait in waits[:20])
    assert waits[10:20] == sorted(waits[10:20], key=float)
    assert waits[-1] == "max.connection.creation.rate"
    assert connect(rates, "10.0.0.1", 100.0, "INTERNAL") == 0


def test_ip_address_uses_its_own_rate_quota_or_the_default() -> None:
    rates = ConnectionRates(configured(), None)
    quotas = {("ip", "::ffff:10.0.0.1"): 2.0, ("ip", None): 1.0}
    rates.update_quotas({frozenset({entity}): {"connection_creation_rate": rate} for entity, rate in quotas.items()})
    for now, host, most in ((100.0, "10.0.0.1", 20), (200.0, "10.0.0.2", 10), (300.0, "10.0.0.3", 10)):
        taken = [connect(rates, host, now) for _ in range(40)]
        assert taken == [0.0] * most + ["connection_creation_rate"] * (40 - most)
        assert connect(rates, host, now + 20) == 0
    rates.update_quotas({})
    assert {connect(rates, "10.0.0.1", 400.0) for _ in range(40)} == {0.0}


async def test_listener_delays_or_closes_connections_over_the_rate() -> None:
    admission = ConnectionLimits(configured(max_connection_creation_rate="1"))
    scene = await ListenerHarness().open(admission=admission)
    try:
        for number in range(12):
            reader, writer = await scene.connect()
            writer.write(list_groups(number))
            assert await correlation_ids(reader, 1) == [number]
        admission.update_quotas({frozenset({("ip", "127.0.0.1")}): {"connection_creation_rate": 0.05}}, configured())
        reader, _ = await scene.connect()
        assert await is_closed(reader)
    finally:
        await scene.close()


def test_ip_quota_is_enforced_beside_the_quotas_of_users() -> None:
    limits, quotas = ConnectionLimits(configured()), {TEST | {("user", "ann")}: {PRODUCED: 1.0}}
    limits.update_quotas(quotas, configured())
    assert not limits.has_ip_limits
    limits.update_quotas(quotas | {frozenset({("ip", None)}): {"connection_creation_rate": 1.0}}, configured())
    assert limits.has_ip_limits
