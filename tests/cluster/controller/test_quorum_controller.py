"""QuorumController: activation, failover, and responses that wait for their records to commit."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from typing import Any

import pytest

from blumfeld.cluster.controller import liveness_probe
from blumfeld.cluster.controller.api import brokers
from blumfeld.cluster.controller.context import ControllerContext
from blumfeld.cluster.controller.decision import ControllerState, Decision
from blumfeld.cluster.controller.quorum_controller import QuorumController
from blumfeld.cluster.controller.settings import SUPPORTED_FEATURES
from blumfeld.cluster.membership.controller_registration import controller_registration
from blumfeld.cluster.metadata.cluster import BrokerRegistration, Endpoint
from blumfeld.cluster.raft.core.voters import ReplicaKey, Voter, VoterSet
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.allocate_producer_ids import AllocateProducerIdsRequest
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest
from blumfeld.protocol.messages.list_partition_reassignments import ListPartitionReassignmentsRequest
from blumfeld.protocol.messages.metadata_log import BeginTransactionRecord, NoOpRecord, encode_metadata_record
from blumfeld.protocol.messages.update_features import UpdateFeaturesRequest
from blumfeld.protocol.schema import Record
from blumfeld.rpc import node_client
from tests.cluster.controller.harness import new_topic, uuid
from tests.cluster.controller.quorum_harness import Harness
from tests.helpers.waiting import until


@pytest.fixture
async def harness() -> AsyncIterator[Harness]:
    harness = Harness()
    yield harness
    await harness.controller.stop()


async def test_inactive_controller_returns_not_controller(harness: Harness) -> None:
    assert not harness.controller.is_active
    response = await harness.create("orders")
    assert [topic.error_code for topic in response.topics] == [ErrorCode.NOT_CONTROLLER]


async def test_activation_on_an_empty_log_writes_the_latest_feature_levels(harness: Harness) -> None:
    harness.quorum.elect(1)
    assert harness.controller.is_active
    assert harness.controller.image.features.metadata_version == 33
    assert harness.loader.image.features.levels == {}
    harness.quorum.commit()
    assert harness.loader.image.features.levels == {
        "metadata.version": 33,
        "eligible.leader.replicas.version": 1,
        "transaction.version": 2,
        "group.version": 1,
        "share.version": 2,
        "streams.version": 1,
    }


async def test_unreadable_metadata_is_not_treated_as_an_empty_log(harness: Harness) -> None:
    harness.quorum.leads_in = 1
    harness.quorum.append([b"no record"], 1)
    harness.quorum.elect(2)
    assert len(harness.faults) == 1
    assert harness.loader.has_failed
    assert harness.quorum.log_end_offset == 2
    assert not harness.controller.is_active


async def test_response_waits_until_its_records_are_committed_and_published(harness: Harness) -> None:
    await harness.active().with_broker()
    seen: list[set[str]] = []
    creating = harness.create("orders")
    creating.add_done_callback(lambda _: seen.append(set(harness.loader.image.topics.ids)))
    await asyncio.sleep(0)
    assert not creating.done()
    assert "orders" in harness.controller.image.topics.ids
    assert "orders" not in harness.loader.image.topics.ids
    harness.quorum.commit()
    assert (await creating).topics[0].error_code == ErrorCode.NONE
    await asyncio.sleep(0)
    assert seen == [{"orders"}]


async def test_oversized_batch_is_rejected_without_resigning(harness: Harness) -> None:
    await harness.active().with_broker()
    harness.quorum.max_batch_bytes = 200
    response = await harness.create("a", "b", "c", "d")
    assert [topic.error_code for topic in response.topics] == [ErrorCode.RECORD_LIST_TOO_LARGE] * 4
    assert harness.controller.is_active
    assert harness.quorum.resigned == []
    creating = harness.create("a")
    await asyncio.sleep(0)
    harness.quorum.commit()
    assert (await creating).topics[0].error_code == ErrorCode.NONE


async def test_operation_sees_uncommitted_earlier_operations(harness: Harness) -> None:
    await harness.active().with_broker()
    first, second = harness.create("orders"), harness.create("orders")
    reading = harness.send(ListPartitionReassignmentsRequest(topics=None))
    await asyncio.sleep(0)
    assert not any(future.done() for future in (first, second, reading))  # the error depends on uncommitted state
    harness.quorum.commit()
    assert (await first).topics[0].error_code == ErrorCode.NONE
    assert (await second).topics[0].error_code == ErrorCode.TOPIC_ALREADY_EXISTS
    assert (await reading).topics == []


async def test_synchronous_commit_during_append_is_supported(harness: Harness) -> None:
    harness.quorum.at_once = True
    await harness.active().with_broker()
    response = await harness.create("orders")
    assert response.topics[0].error_code == ErrorCode.NONE
    assert harness.controller.image is harness.loader.image


async def test_once_all_is_committed_the_image_is_shared_with_the_loader(harness: Harness) -> None:
    await harness.active().with_broker()
    creating = harness.create("orders")
    harness.quorum.commit()
    await creating
    assert harness.controller.image is harness.loader.image


async def test_losing_leadership_fails_pending_requests_and_drops_uncommitted_state(harness: Harness) -> None:
    await harness.active().with_broker()
    pending = {name: harness.create(name) for name in ("orders", "users")}
    await asyncio.sleep(0)
    harness.quorum.depose(2)
    for name, creating in pending.items():
        await until(creating.done)
        assert {topic.name: topic.error_code for topic in creating.result().topics} == {name: ErrorCode.NOT_CONTROLLER}
    assert not harness.controller.is_active
    harness.quorum.elect(3)
    assert "orders" not in harness.controller.image.topics.ids
    again = harness.create("orders")
    harness.quorum.commit()
    assert (await again).topics[0].error_code == ErrorCode.NONE


async def test_new_controller_completes_a_partial_fencing(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    await harness.active().with_broker(1)
    await harness.with_broker(2, port=9002)
    topic = new_topic("orders", assignments=[[1, 2], [1, 2]])
    creating = harness.send(CreateTopicsRequest(topics=[topic]))
    await asyncio.sleep(0)
    harness.quorum.commit()
    await creating
    monkeypatch.setattr("blumfeld.cluster.controller.quorum_controller.MAX_RECORDS_PER_OPERATION", 2)

    def fence(turn: ControllerState) -> Decision[bool]:
        return Decision(brokers.fencing_records(turn, turn.image.cluster.brokers[2]), False, atomic=False)

    harness.controller.write(fence)
    harness.quorum.commit(batches=1)
    harness.quorum.depose(2)

    def in_sync() -> list[tuple[int, ...]]:
        return [p.isr for p in harness.controller.image.topics.get("orders").partitions.values()]

    assert harness.is_fenced(2)
    assert in_sync() == [(1,), (1, 2)]
    harness.quorum.elect(3)
    await until(lambda: in_sync() == [(1,), (1,)])


async def test_failed_append_makes_the_controller_resign(harness: Harness) -> None:
    await harness.active().with_broker()
    harness.quorum.leads_in = None
    response = await harness.create("orders")
    assert response.topics[0].error_code == ErrorCode.NOT_CONTROLLER
    assert harness.quorum.resigned == [1]
    assert not harness.controller.is_active


async def test_handler_exception_changes_nothing(
    harness: Harness, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    await harness.active().with_broker()

    def fail(turn: Any, request: Any) -> Any:
        raise ZeroDivisionError

    monkeypatch.setattr("blumfeld.cluster.controller.quorum_controller.decider", lambda key: fail)
    with caplog.at_level(logging.CRITICAL, "blumfeld.cluster.controller.shell"):
        response = await harness.create("orders")
    assert response.topics[0].error_code == ErrorCode.UNKNOWN_SERVER_ERROR
    monkeypatch.undo()
    creating = harness.create("orders")
    harness.quorum.commit()
    assert (await creating).topics[0].error_code == ErrorCode.NONE


async def test_an_open_transaction_of_a_former_controller_is_aborted(harness: Harness) -> None:
    harness.quorum.leads_in = 1
    harness.active()
    harness.quorum.append([encode_metadata_record(BeginTransactionRecord(name="x"), 0)], 1)
    harness.quorum.append([encode_metadata_record(NoOpRecord(), 0)], 1)
    harness.quorum.commit()
    assert harness.in_transaction()
    harness.quorum.elect(2)
    harness.quorum.commit()
    assert not harness.in_transaction()
    assert harness.loader.image.offset == harness.quorum.log_end_offset - 1


async def test_describe_quorum_is_delegated_to_raft(harness: Harness) -> None:
    response = await harness.send(DescribeQuorumRequest(topics=[]))
    assert response == "DescribeQuorumRequest answered by the quorum"


async def test_cancelled_request_does_not_affect_other_requests(harness: Harness) -> None:
    await harness.active().with_broker()
    creating = harness.create("orders")
    await asyncio.sleep(0)
    creating.cancel()
    other = harness.create("users")
    harness.quorum.commit()
    assert (await other).topics[0].error_code == ErrorCode.NONE


async def test_a_controller_that_takes_over_registers_itself_once() -> None:
    harness = Harness()
    registration = controller_registration(9, uuid(9), [Endpoint("CONTROLLER", "localhost", 9093)], SUPPORTED_FEATURES)
    harness.controller = QuorumController(
        harness.env,
        harness.controller._settings,
        harness.quorum,
        harness.loader,
        registration=registration,
        on_fault=harness.faults.append,
    )
    harness.quorum.listeners = [harness.loader, harness.controller]
    harness.active()
    known = harness.loader.image.cluster.controllers[9]
    assert (known.incarnation_id, known.listeners["CONTROLLER"].port) == (uuid(9), 9093)
    offset = harness.quorum.log_end_offset
    harness.quorum.elect(2)
    assert harness.quorum.log_end_offset == offset + 1
    await harness.controller.stop()


async def test_feature_update_checks_the_voters_of_the_quorum() -> None:
    harness = Harness()
    harness.quorum.voters = VoterSet([Voter(ReplicaKey(8), ()), Voter(ReplicaKey(9), ())])
    await harness.active().with_broker(9)
    update = UpdateFeaturesRequest.FeatureUpdate(feature="metadata.version", max_version_level=24, upgrade_type=3)
    pending = asyncio.ensure_future(
        harness.controller.handle(UpdateFeaturesRequest(feature_updates=[update]), ControllerContext(api_version=1))
    )
    await asyncio.sleep(0)
    harness.quorum.commit()
    response = await pending
    texts = [response.error_message, *(result.error_message for result in response.results)]
    assert any("controller 8 has not registered" in (text or "") for text in texts)


async def test_added_voter_is_noticed_and_starts_the_timer(harness: Harness) -> None:
    await harness.active().with_broker(9)
    assert harness.controller._timer is None
    harness.quorum.voters = VoterSet([Voter(ReplicaKey(8), ()), Voter(ReplicaKey(9), ())])
    harness.quorum.commit()
    assert harness.controller._settings.voter_ids == {8, 9}
    assert harness.controller._timer is not None, "a quorum of several nodes needs no-op records"


async def test_kraft_version_upgrade_is_delegated_to_raft(harness: Harness) -> None:
    harness.quorum.kraft_version = 0
    harness.active()
    update = UpdateFeaturesRequest.FeatureUpdate(feature="kraft.version", max_version_level=1, upgrade_type=1)
    for why_not, dry_run, level in (("not yet", False, 0), ("not yet", True, 0), (None, True, 0), (None, False, 1)):
        harness.quorum.why_no_upgrade = why_not
        request = UpdateFeaturesRequest(feature_updates=[update], validate_only=dry_run)
        pending = asyncio.ensure_future(harness.controller.handle(request, ControllerContext(api_version=2)))
        await asyncio.sleep(0)
        harness.quorum.commit()
        assert (await pending).error_message == why_not
        assert harness.quorum.kraft_version == level


async def test_single_node_has_no_timer(harness: Harness) -> None:
    await harness.active().with_broker(9)
    assert harness.controller._timer is None


async def test_timer_fences_a_broker_whose_session_expired() -> None:
    harness = Harness(broker_session_timeout_ms="50")
    await harness.active().with_broker(1)
    assert not harness.is_fenced()
    harness.clock.advance(0.06)
    await until(harness.is_fenced)
    await harness.controller.stop()


@pytest.mark.parametrize("after_failover", [False, True])
async def test_a_node_that_gave_up_its_broker_role_fences_its_former_broker(after_failover: bool) -> None:
    harness = Harness(broker_session_timeout_ms="50", process_roles="controller")
    await harness.active().with_broker(9)
    if after_failover:
        harness.quorum.depose(2)
        harness.quorum.elect(3)
    assert not harness.is_fenced(9)
    harness.clock.advance(0.06)
    await until(lambda: harness.is_fenced(9))
    await harness.controller.stop()


async def test_failing_periodic_task_does_not_stop_the_others(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    fence = brokers.fencing_records

    def fail_for_the_first(turn: ControllerState, broker: BrokerRegistration) -> list[Record]:
        if broker.id == 1:
            raise LookupError("unheard of")
        return fence(turn, broker)

    monkeypatch.setattr(brokers, "fencing_records", fail_for_the_first)
    harness = Harness(broker_session_timeout_ms="50")
    await harness.active().with_broker(1)
    await harness.with_broker(2)
    await until(lambda: harness.controller._timer_deadline > harness.clock.monotonic())
    harness.clock.advance(0.06)
    await until(lambda: harness.is_fenced(2))
    assert "unheard of" in caplog.text
    await harness.controller.stop()


@pytest.fixture
def quick_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(liveness_probe, "PROBE_DELAYS_S", (0.0, 0.02))


@pytest.mark.usefixtures("quick_probes")
async def test_disconnected_broker_is_fenced_if_its_listener_refuses_connections(harness: Harness) -> None:
    server = await asyncio.start_server(lambda reader, writer: writer.close(), "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    await harness.active().with_broker(1, port, connection_id=5)
    harness.controller.connection_lost(4)
    harness.controller.connection_lost(5)
    await until(lambda: not harness.controller._liveness_probe._probes)
    harness.clock.advance(1)
    await asyncio.sleep(0.05)
    assert not harness.is_fenced()  # the listener still accepts connections
    await harness.with_broker(1, port, connection_id=6)
    server.close()
    await server.wait_closed()
    harness.controller.connection_lost(6)
    await until(lambda: not harness.controller._liveness_probe._probes)
    harness.clock.advance(0.101)
    await until(harness.is_fenced, timeout_s=3)  # before the session times out


@pytest.mark.usefixtures("quick_probes")
async def test_probe_is_repeated_because_a_dying_process_may_still_accept(harness: Harness) -> None:
    taken = asyncio.Event()

    def take(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        taken.set()
        writer.close()

    server = await asyncio.start_server(take, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    await harness.active().with_broker(1, port, connection_id=5)
    harness.controller.connection_lost(5)
    await taken.wait()
    server.close()
    await server.wait_closed()
    await until(lambda: not harness.controller._liveness_probe._probes)
    harness.clock.advance(0.101)
    await until(harness.is_fenced, timeout_s=3)  # before the session times out


async def test_heartbeat_on_a_new_connection_cancels_the_probe(harness: Harness) -> None:
    await harness.active().with_broker(1, port=1, connection_id=5)
    harness.controller.connection_lost(5)
    await harness.with_broker(1, port=1, connection_id=6)
    await until(lambda: not harness.controller._liveness_probe._probes)
    harness.clock.advance(0.101)
    await asyncio.sleep(0.02)
    assert not harness.is_fenced()


@pytest.mark.parametrize("broker_id", [1, 9], ids=["another node", "the former broker of this node"])
async def test_brokers_inherited_from_a_former_controller_are_probed(broker_id: int) -> None:
    harness = Harness(process_roles="controller")
    await harness.active().with_broker(broker_id, port=1)  # a closed port
    harness.quorum.depose(2)
    harness.quorum.elect(3)
    await until(lambda: not harness.controller._liveness_probe._probes)
    harness.clock.advance(0.101)
    await until(lambda: harness.is_fenced(broker_id), timeout_s=3)  # before the session times out
    await harness.controller.stop()


async def test_producer_ids_are_not_handed_out_before_their_record_is_committed() -> None:
    harness = await Harness().active().with_broker()
    epoch = harness.controller.image.cluster.brokers[1].epoch
    allocating = harness.send(AllocateProducerIdsRequest(broker_id=1, broker_epoch=epoch))
    assert harness.quorum.log_end_offset == harness.quorum.high_watermark + 1
    await asyncio.sleep(0)
    harness.quorum.depose(2)  # The next controller allocates the same block.
    assert (await allocating).error_code == ErrorCode.NOT_CONTROLLER
    await harness.controller.stop()


async def test_every_inherited_broker_is_probed_until_the_controller_resigns(harness: Harness, monkeypatch) -> None:
    probes: dict[int, asyncio.Future[None]] = {}
    monkeypatch.setattr(node_client, "probe", lambda env, host, port: probes.setdefault(port, asyncio.Future()))
    await harness.active().with_broker(1, port=9001)
    await harness.with_broker(2, port=9002)
    harness.quorum.depose(2)
    harness.quorum.elect(3)
    await until(lambda: len(probes) == 2)
    harness.quorum.depose(4)
    assert {port for port, probe in probes.items() if probe.cancelled()} == {9001, 9002}
