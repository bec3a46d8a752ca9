"""What happens to requests, sessions and periodic tasks while the controller's thread decides a large request."""

import asyncio
from concurrent.futures import Future
from functools import partial
from unittest.mock import Mock

import pytest

from blumfeld.cluster.controller.context import ControllerContext
from blumfeld.cluster.controller.decision import Decision
from blumfeld.cluster.controller.decision_queue import DecisionQueue, Operation
from blumfeld.cluster.controller.precompute import EXPENSIVE_PARTITION_COUNT
from blumfeld.cluster.controller.quorum_controller import MAX_HEARTBEAT_WAIT_S
from blumfeld.cluster.raft.listener import CommittedBatch
from blumfeld.concurrency.executor import ThreadPool
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_client_quotas import AlterClientQuotasRequest
from blumfeld.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest
from blumfeld.protocol.messages.broker_registration import BrokerRegistrationRequest
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.metadata_log import NoOpRecord
from tests.cluster.controller.harness import new_topic
from tests.cluster.controller.quorum_harness import Harness
from tests.helpers.simulated_broker import build_struct

LARGE = EXPENSIVE_PARTITION_COUNT + 1
SESSION_S = 9
LAST_CHANCE_S = SESSION_S / 4


class Stepped(Harness):
    """A controller with brokers 1 and 2, whose thread and timer run only when the test says so."""

    def __init__(self, session_s):
        super().__init__(metadata_max_idle_interval_ms="0", broker_session_timeout_ms=str(session_s * 1000))
        self.work = []
        self.controller._thread = ThreadPool(self, "controller")

    def pool(self, count, name):
        return self

    def submit(self, work, *arguments):
        future = Future()
        self.work.append((future, partial(work, *arguments)))
        return future

    def shutdown(self):
        pass

    async def finish_thread(self):
        future, work = self.work.pop(0)
        try:
            future.set_result(work())
        except Exception as error:
            future.set_exception(error)
        for _ in range(3):
            await asyncio.sleep(0)

    def pass_time(self, seconds):
        """Advance the clock, and fire the controller's timer whenever it is due."""
        controller, end = self.controller, self.clock.monotonic() + seconds
        while controller._timer is not None and controller._timer_deadline <= end:
            self.clock.advance(max(controller._timer_deadline - self.clock.monotonic(), 0), ms=1)
            controller._timer.cancel()
            controller._on_timer()
        self.clock.advance(max(end - self.clock.monotonic(), 0))

    def create_large(self, name):
        return self.send(CreateTopicsRequest(topics=[new_topic(name, LARGE, 1)]))

    def beat(self, broker_id):
        epoch = self.controller.image.cluster.brokers[broker_id].epoch
        fields = {"broker_id": broker_id, "broker_epoch": epoch, "current_metadata_offset": epoch}
        return self.send(BrokerHeartbeatRequest(want_fence=False, want_shut_down=False, **fields))

    def take_an_offset(self):
        """Append a control batch, as a change of the voters does."""
        offset = self.quorum.log_end_offset
        self.quorum.batches.append(CommittedBatch(offset, offset, 1, 0, [], 0))
        self.quorum.log_end_offset += 1
        self.quorum.commit()

    @property
    def topics(self):
        return list(self.loader.image.topics.ids)


@pytest.fixture
def session_s():
    return SESSION_S


@pytest.fixture
async def harness(session_s):
    harness = Stepped(session_s).active()
    await harness.with_broker(1)
    await harness.with_broker(2, port=9002)
    harness.quorum.at_once = True
    harness.pass_time(0)
    yield harness
    await harness.controller.stop()
    assert not harness.faults


def error_of(creation):
    return creation.result().topics[0].error_code


async def test_requests_keep_their_order_and_are_decided_once(harness):
    sends = [harness.create_large, harness.create, harness.create_large, harness.create]
    responses = [send(name) for send, name in zip(sends, "abcd", strict=True)]
    assert harness.topics == []
    await harness.finish_thread()
    assert harness.topics == ["a", "b"]
    await harness.finish_thread()
    assert harness.topics == ["a", "b", "c", "d"]
    assert [*map(error_of, responses)] == [ErrorCode.NONE] * 4
    assert not harness.work


async def test_request_is_applied_although_its_caller_is_cancelled(harness):
    harness.create_large("a").cancel()
    harness.create("b").cancel()
    await harness.finish_thread()
    assert harness.topics == ["a", "b"]


async def test_lost_leadership_discards_the_result_and_rejects_waiting_operations(harness):
    responses = [harness.create_large("a"), harness.create("b"), harness.create_large("c")]
    write = harness.controller.write(lambda _: Decision([NoOpRecord()], False))
    harness.quorum.depose(2)
    assert [*map(error_of, responses)] == [ErrorCode.NOT_CONTROLLER] * 3
    assert write.result() is None
    harness.quorum.elect(3)
    harness.create("d")
    await harness.finish_thread()
    assert harness.topics == ["d"]
    assert not harness.work


@pytest.mark.parametrize("is_large", [False, True])
async def test_failed_decider_does_not_hold_later_requests(harness, is_large):
    harness.create_large("a")
    write = harness.controller.write(lambda _: 1 / 0, size=lambda _: LARGE * is_large)
    harness.create("b")
    while harness.work:
        await harness.finish_thread()
    assert isinstance(write.exception(), ZeroDivisionError)
    assert harness.topics == ["a", "b"]


async def test_request_is_decided_on_the_event_loop_if_no_thread_can_start(harness, monkeypatch):
    def refuse(*_):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(harness, "submit", refuse)
    large, small = harness.create_large("a"), harness.create("b")
    assert error_of(large) == error_of(small) == ErrorCode.NONE
    assert harness.topics == ["a", "b"]


async def test_waiting_heartbeats_keep_their_sessions_and_pass_the_next_large_request(harness):
    harness.create_large("a")
    harness.create_large("b")
    heartbeats = [harness.beat(1), harness.beat(2)]
    harness.pass_time(3 * SESSION_S)
    await harness.finish_thread()
    assert [heartbeat.result().is_fenced for heartbeat in heartbeats] == [False, False]
    harness.pass_time(0)
    await harness.finish_thread()
    assert harness.topics == ["a", "b"]
    assert not harness.is_fenced(1)
    assert not harness.is_fenced(2)


async def test_heartbeat_that_waits_too_long_times_out_but_still_counts(harness, monkeypatch):
    timers = []
    harness.create_large("a")
    call_later = asyncio.get_running_loop().call_later
    with monkeypatch.context() as patch:
        patch.setattr(
            asyncio.get_running_loop(), "call_later", lambda s, *call: timers.append(s) or call_later(0, *call)
        )
        heartbeat = harness.beat(1)
    assert timers == [MAX_HEARTBEAT_WAIT_S]
    assert (await heartbeat).error_code == ErrorCode.REQUEST_TIMED_OUT
    harness.pass_time(2 * SESSION_S)
    await harness.finish_thread()
    harness.pass_time(SESSION_S - 1)
    assert not harness.is_fenced(1)
    assert harness.is_fenced(2)


@pytest.mark.parametrize(
    ("evidence", "silent_s", "is_fenced"),
    [
        ("silent", LAST_CHANCE_S + 0.01, True),
        ("refuses connections", 0.11, True),
        ("late heartbeat", LAST_CHANCE_S - 0.01, False),
    ],
)
async def test_broker_without_a_heartbeat_is_judged_between_two_large_requests(harness, evidence, silent_s, is_fenced):
    harness.create_large("a")
    harness.create_large("b")
    harness.beat(1)
    if evidence == "refuses connections":
        harness.beat(2)
        harness.controller.broker_unreachable(2)
    harness.pass_time(2 * SESSION_S)
    await harness.finish_thread()
    assert not harness.work, "the second request waits for the verdict"
    harness.pass_time(silent_s)
    if evidence == "late heartbeat":
        harness.beat(2)
        harness.pass_time(0)
    assert harness.is_fenced(2) == is_fenced
    assert harness.topics == ["a"]
    await harness.finish_thread()
    assert harness.topics == ["a", "b"]
    assert not harness.is_fenced(1)


async def test_single_large_request_does_not_wait_for_a_silent_broker(harness):
    harness.pass_time(SESSION_S - 1)
    harness.create_large("a")
    assert harness.work


async def test_large_request_waits_for_the_fencing_of_a_broker_whose_session_has_ended(harness):
    harness.pass_time(SESSION_S - 0.01)
    harness.beat(1)
    harness.clock.advance(0.02)
    harness.create_large("a")
    assert not harness.work
    harness.pass_time(0)
    assert harness.is_fenced(2)
    assert harness.work


async def test_large_request_waits_for_the_fencing_of_a_broker_that_refuses_connections(harness):
    harness.controller.broker_unreachable(2)
    harness.create_large("a")
    assert not harness.work
    harness.pass_time(0.2)
    assert harness.is_fenced(2)
    assert harness.work


@pytest.mark.parametrize("session_s", [300])
@pytest.mark.parametrize(("left_s", "waits"), [(2.9, True), (3.1, False)])
async def test_long_session_timeout_delays_a_request_by_three_seconds_at_most(harness, session_s, left_s, waits):
    harness.pass_time(session_s - left_s)
    harness.create_large("a")
    harness.create_large("b")
    await harness.finish_thread()
    assert (not harness.work) == waits


async def test_short_decision_does_not_extend_a_session(harness):
    harness.create_large("a")
    harness.pass_time(SESSION_S / 2)
    await harness.finish_thread()
    harness.pass_time(SESSION_S / 2 + 0.01)
    assert harness.is_fenced(2)


async def test_rejected_registrations_do_not_keep_a_dead_broker_unfenced(harness):
    harness.create_large("a")
    await harness.finish_thread()
    for _ in range(SESSION_S + 1):
        harness.beat(1)
        rejected = harness.send(BrokerRegistrationRequest(broker_id=3, cluster_id="another"))
        harness.pass_time(0.01)
        await harness.finish_thread()
        assert rejected.result().error_code == ErrorCode.INCONSISTENT_CLUSTER_ID
        harness.pass_time(1)
    assert harness.is_fenced(2)


async def test_decision_is_repeated_in_the_thread_if_the_voters_took_its_offset(harness):
    offsets = []

    def decide(state):
        offsets.append(state.next_offset)
        return Decision([NoOpRecord()], False)

    write = harness.controller.write(decide, size=lambda _: LARGE)
    harness.take_an_offset()
    await harness.finish_thread()
    assert not write.done()
    await harness.finish_thread()
    assert write.result() == offsets[-1] == offsets[0] + 1


async def test_mutation_quota_is_charged_once_for_a_large_request(harness):
    entity = [{"entity_type": "user", "entity_name": None}]
    quota = {"entries": [{"entity": entity, "ops": [{"key": "controller_mutation_rate", "value": 1.0}]}]}
    await harness.send(build_struct(AlterClientQuotasRequest, quota, 0))
    context = ControllerContext(CreateTopicsRequest.VERSIONS.high, forwarded=True)
    first, second = (
        harness.controller.handle(CreateTopicsRequest(topics=[new_topic(name, LARGE, 1)]), context) for name in "ab"
    )
    harness.take_an_offset()
    await harness.finish_thread()
    harness.pass_time(0)
    await harness.finish_thread()
    assert error_of(first) == ErrorCode.NONE
    assert error_of(second) == ErrorCode.THROTTLING_QUOTA_EXCEEDED
    burst = 11
    assert second.result().throttle_time_ms == (LARGE - burst) * 1000


async def test_timeout_of_a_write_covers_only_its_commit(harness):
    harness.quorum.at_once = False
    write = harness.controller.write(
        lambda _: Decision([NoOpRecord()], False), size=lambda _: LARGE, commit_timeout_s=0
    )
    for _ in range(3):
        await asyncio.sleep(0)
    assert not write.done()
    await harness.finish_thread()
    assert await write is None


@pytest.mark.parametrize("is_busy", [False, True])
async def test_closed_heartbeat_connection_is_recorded_between_decisions(harness, monkeypatch, is_busy):
    probe, sessions = harness.controller._liveness_probe, harness.controller._term.sessions
    monkeypatch.setattr(probe, "probe", lambda broker_id: None)
    probe.on_heartbeat(2, connection_id=5, client_host="")
    if is_busy:
        harness.create_large("a")
        harness.create_large("b")
    harness.controller.connection_lost(5)
    if is_busy:
        assert sessions.is_connected(2), "the sessions must not change while the thread reads them"
        await harness.finish_thread()
    assert not sessions.is_connected(2)
    assert sessions.is_connected(1)


@pytest.mark.parametrize(
    ("arrivals", "may_start_large", "started"),
    [
        ("small heartbeat", False, "small heartbeat"),
        ("small heartbeat", True, "small heartbeat"),
        ("large small heartbeat", False, "heartbeat"),
        ("large small heartbeat", True, "heartbeat large"),
        ("small large heartbeat", True, "small heartbeat large"),
        ("registration heartbeat small", False, "heartbeat registration"),
        ("large registration", False, ""),
        ("large fencing heartbeat", False, "fencing"),
    ],
)
def test_only_a_large_operation_is_delayed_or_overtaken(arrivals, may_start_large, started):
    queue, order = DecisionQueue(lambda: may_start_large), []

    def submit(name):
        is_large = name in ("large", "registration", "fencing")
        start, misplace = partial(order.append, name), partial(pytest.fail, f"{name} ran in the wrong thread")
        operation = Operation(
            run=misplace if is_large else start,
            start_thread=start if is_large else misplace,
            concerns_session=name in ("heartbeat", "fencing"),
            is_large=lambda: is_large,
            is_registration=name == "registration",
        )
        queue.submit(operation)

    submit("registration")  # It keeps the thread busy while the others arrive.
    order.clear()
    for name in arrivals.split():
        submit(name)
    assert order == []
    queue.resume()
    assert order == started.split()


@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize("asks", [False, True])
async def test_partitions_are_reconciled_after_a_write_that_asks_for_it(harness, monkeypatch, asks, is_large):
    reconcile = Mock(return_value=Decision([], False))
    monkeypatch.setattr("blumfeld.cluster.controller.periodic.reconcile_partitions", reconcile)
    harness.controller.write(lambda _: Decision([NoOpRecord()], asks), size=lambda _: LARGE * is_large)
    if is_large:
        await harness.finish_thread()
    harness.pass_time(0)
    assert reconcile.called == asks


@pytest.mark.parametrize(("since_s", "waits"), [(None, False), (0.9, True), (1.1, False)])
async def test_due_task_precedes_a_large_request_for_as_long_as_the_previous_one_took(harness, since_s, waits):
    if since_s is not None:
        harness.create_large("a")
        harness.pass_time(1)
        await harness.finish_thread()
        harness.pass_time(since_s)
    harness.controller.write(lambda _: Decision([NoOpRecord()], True), size=lambda _: 0)  # Reconciliation is now due.
    harness.create_large("b")
    assert (not harness.work) == waits
