"""A broker whose id another process has taken, and a broker that amends its listeners."""

from __future__ import annotations

import asyncio

import pytest

from blumfeld.cluster.membership.broker_lifecycle import BrokerState
from blumfeld.cluster.membership.controller_channel import ControllerUnavailable
from blumfeld.cluster.metadata.cluster import BrokerRegistration, ClusterImage, ControllerRegistration, Endpoint
from blumfeld.env.clock import ManualClock
from blumfeld.protocol.errors import ErrorCode
from tests.cluster.membership.lifecycle_harness import EPOCH, LISTENERS, Harness
from tests.helpers.waiting import until

OTHER_PROCESS = b"o" * 16


def listing(epoch: int, incarnation_id: bytes, *, fenced: bool = True) -> ClusterImage:
    broker = BrokerRegistration(3, epoch, incarnation_id, {"A": Endpoint("A", "other", 1)}, {}, fenced=fenced)
    return ClusterImage({3: broker}, {9: ControllerRegistration(9, b"c" * 16, {}, {})})


async def catch_up(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    assert not harness.lifecycle.check_superseded(listing(EPOCH, harness.lifecycle.incarnation_id))
    harness.apply(EPOCH)
    await harness.lifecycle.caught_up()


async def reject_two_heartbeats(harness: Harness) -> None:
    harness.controller.heartbeat_errors = [ErrorCode.STALE_BROKER_EPOCH] * 1000
    await until(lambda: len(harness.controller.heartbeat_errors) <= 998)


async def test_a_superseded_broker_never_registers_again(harness: Harness, caplog: pytest.LogCaptureFixture) -> None:
    await catch_up(harness)
    await reject_two_heartbeats(harness)
    assert harness.lifecycle.check_superseded(listing(EPOCH + 5, OTHER_PROCESS))
    assert harness.lifecycle.check_superseded(ClusterImage())
    assert harness.lifecycle.state is BrokerState.SHUTTING_DOWN
    assert not await harness.lifecycle.controlled_shutdown(30)
    assert len(harness.controller.registrations) == 1
    assert caplog.text.count("Another process (other:1) has registered as broker 3") == 1


async def test_an_unregistered_broker_registers_again_once_the_metadata_shows_it(harness: Harness) -> None:
    await catch_up(harness)
    await reject_two_heartbeats(harness)
    assert len(harness.controller.registrations) == 1
    assert not harness.lifecycle.check_superseded(ClusterImage())
    await until(lambda: len(harness.controller.registrations) > 1)


async def test_a_starting_broker_is_not_superseded_by_a_late_request_of_its_predecessor(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    assert not harness.lifecycle.check_superseded(listing(EPOCH + 1, OTHER_PROCESS))
    harness.controller.heartbeat_errors = [ErrorCode.STALE_BROKER_EPOCH]
    harness.apply(EPOCH + 1)
    await until(lambda: len(harness.controller.registrations) == 2)


async def test_new_listeners_are_registered_before_the_broker_is_unfenced(harness: Harness) -> None:
    await catch_up(harness)
    harness.controller.errors = [ErrorCode.UNKNOWN_SERVER_ERROR]
    harness.lifecycle.update_listeners([Endpoint("NEW", "host", 7)])
    harness.lifecycle.ready()
    await asyncio.wait_for(harness.lifecycle.unfenced(), 30)
    first, _, amended = harness.controller.registrations
    assert (amended.incarnation_id, amended.listeners[0].name) == (first.incarnation_id, "NEW")
    assert harness.epochs == [EPOCH]


async def test_of_two_processes_that_start_together_the_displaced_one_gives_up(harness: Harness) -> None:
    harness.lifecycle.start(LISTENERS)
    await until(lambda: harness.epochs == [EPOCH])
    assert harness.lifecycle.check_superseded(listing(EPOCH + 1, OTHER_PROCESS, fenced=False))
    with pytest.raises(ControllerUnavailable):
        await harness.lifecycle.caught_up()


async def test_writes_pause_after_a_freeze_but_not_while_the_controller_is_unreachable(harness: Harness) -> None:
    clock, controller = ManualClock(), harness.controller
    harness.lifecycle._clock = clock
    await catch_up(harness)

    async def fail_heartbeats() -> None:
        controller.unreachable = 10**9
        await until(lambda: controller.unreachable < 10**9 - 2)

    for _ in range(5):
        await fail_heartbeats()
        clock.advance(4)
        assert harness.lifecycle.may_accept_writes()
    clock.advance(10)
    await fail_heartbeats()
    assert not harness.lifecycle.may_accept_writes()
    controller.unreachable = 0
    await until(harness.lifecycle.may_accept_writes)
