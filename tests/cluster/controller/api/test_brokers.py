"""Broker registration, heartbeats, fencing, controlled shutdown and unregistration on the controller."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.cluster.controller.api.brokers import fence_expired_broker
from blumfeld.cluster.controller.api.elections import PartitionScan, reconcile_partitions
from blumfeld.cluster.controller.heartbeat_manager import BrokerSessions
from blumfeld.cluster.controller.periodic import PeriodicTasks
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.broker_registration import BrokerRegistrationRequest
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.metadata_log import (
    BrokerRegistrationChangeRecord,
    FeatureLevelRecord,
    PartitionChangeRecord,
    RegisterBrokerRecord,
    UnregisterBrokerRecord,
)
from blumfeld.protocol.messages.unregister_broker import UnregisterBrokerRequest
from tests.cluster.controller.harness import Controller, new_topic, uuid
from tests.cluster.controller.requests import reassign


@pytest.fixture
def controller() -> Controller:
    return Controller()


# Registration


def test_a_brokers_epoch_is_the_offset_of_its_registration(controller: Controller) -> None:
    offset = controller.offset
    response = controller.register(1)
    assert (response.error_code, response.broker_epoch) == (ErrorCode.NONE, offset)
    broker = controller.image.cluster.brokers[1]
    assert (broker.epoch, broker.fenced, broker.directories) == (offset, True, (uuid(1001),))
    assert broker.listeners["PLAINTEXT"].port == 9001
    assert broker.features["metadata.version"] == (7, 33)


def test_new_incarnation_is_rejected_until_the_session_expires(controller: Controller) -> None:
    controller.with_brokers(1)
    assert controller.register(1, incarnation=uuid(77)).error_code == ErrorCode.DUPLICATE_BROKER_REGISTRATION
    controller.advance_time(9.1)
    assert controller.is_fenced(1)
    offset = controller.offset
    response = controller.register(1, incarnation=uuid(77))
    assert (response.error_code, response.broker_epoch) == (ErrorCode.NONE, offset)
    assert controller.image.cluster.brokers[1].incarnation_id == uuid(77)


def test_the_same_incarnation_amends_its_registration_and_keeps_epoch_and_state(controller: Controller) -> None:
    controller.with_brokers(1)
    epoch = controller.epoch_of(1)
    response = controller.register(1, rack="cellar")
    assert response.broker_epoch == epoch
    broker = controller.image.cluster.brokers[1]
    assert (broker.epoch, broker.fenced, broker.rack) == (epoch, False, "cellar")


def test_a_new_incarnation_loses_leadership_and_is_registered_by_the_last_record(controller: Controller) -> None:
    controller.with_brokers(1, 2).with_topic("orders", assignments=[[1, 2], [2, 1]])
    controller.sessions.remove(1)
    offset = controller.offset
    response = controller.register(1, incarnation=uuid(77))
    kinds = [type(record) for record in controller.written]
    assert kinds == [PartitionChangeRecord, PartitionChangeRecord, RegisterBrokerRecord]
    assert response.broker_epoch == offset + 2 == controller.image.cluster.brokers[1].epoch
    assert [controller.partition("orders", n).isr for n in (0, 1)] == [(2,), (2,)]
    assert [controller.partition("orders", n).leader for n in (0, 1)] == [2, 2]


def test_restarted_broker_registers_at_once_if_the_old_process_is_dead(controller: Controller) -> None:
    controller.with_brokers(1)
    controller.sessions.mark_unreachable(1, controller.now)
    assert controller.register(1, incarnation=uuid(77)).error_code == ErrorCode.NONE


def test_unwritten_registration_keeps_the_session_of_the_old_incarnation(
    controller: Controller, monkeypatch: pytest.MonkeyPatch
) -> None:
    controller.with_brokers(1)
    controller.sessions.mark_unreachable(1, controller.now)
    with monkeypatch.context() as patched:
        patched.setattr(controller, "apply", lambda _: None)
        assert controller.register(1, incarnation=uuid(77)).error_code == ErrorCode.NONE
    controller.advance_time(0.3)
    assert controller.is_fenced(1)


def test_inherited_session_yields_to_a_new_incarnation_with_the_same_log_dirs(controller: Controller) -> None:
    controller.with_brokers(1)
    # a new controller that has had no heartbeat yet
    controller.sessions.start(controller.image.cluster, controller.now)
    elsewhere = controller.register(1, incarnation=uuid(77), log_dirs=[uuid(5)])
    assert elsewhere.error_code == ErrorCode.DUPLICATE_BROKER_REGISTRATION
    assert controller.register(1, incarnation=uuid(77)).error_code == ErrorCode.NONE


@pytest.mark.parametrize("ports", [{"CLIENTS": 9092, "INTERNAL": 20002}, {"CLIENTS": 9093, "INTERNAL": 20001}])
def test_one_matching_listener_port_identifies_a_restarted_broker(
    controller: Controller, ports: dict[str, int]
) -> None:
    def listeners(**ports: int) -> list[BrokerRegistrationRequest.Listener]:
        return [
            BrokerRegistrationRequest.Listener(name=name, host="localhost", port=port, security_protocol=0)
            for name, port in ports.items()
        ]

    controller.register(1, listeners=listeners(CLIENTS=9092, INTERNAL=20001))
    controller.heartbeat(1)
    controller.sessions.start(controller.image.cluster, controller.now)
    strange = controller.register(1, incarnation=uuid(77), listeners=listeners(CLIENTS=9093, INTERNAL=20002))
    assert strange.error_code == ErrorCode.DUPLICATE_BROKER_REGISTRATION
    successor = controller.register(1, incarnation=uuid(77), listeners=listeners(**ports))
    assert successor.error_code == ErrorCode.NONE


def test_disconnected_broker_yields_to_a_new_incarnation_at_the_same_address(controller: Controller) -> None:
    controller.with_brokers(1)
    controller.sessions.mark_disconnected(1)
    controller.advance_time(0.3)
    assert not controller.is_fenced(1)  # a broken connection alone proves nothing
    assert controller.register(1, incarnation=uuid(77)).error_code == ErrorCode.NONE


REJECTED: dict[str, tuple[dict[str, Any], ErrorCode]] = {
    "wrong cluster": ({"cluster_id": "another"}, ErrorCode.INCONSISTENT_CLUSTER_ID),
    "no directory": ({"log_dirs": []}, ErrorCode.INVALID_REGISTRATION),
    "reserved directory": ({"log_dirs": [bytes(15) + b"\x63"]}, ErrorCode.INVALID_REGISTRATION),
    "directory twice": ({"log_dirs": [uuid(5), uuid(5)]}, ErrorCode.INVALID_REGISTRATION),
    "directory of another": ({"log_dirs": [uuid(1001)]}, ErrorCode.INVALID_REGISTRATION),
    "no metadata.version": ({"features": {"group.version": (0, 1)}}, ErrorCode.INVALID_REGISTRATION),
    "too old": ({"features": {"metadata.version": (7, 24)}}, ErrorCode.UNSUPPORTED_VERSION),
    "feature missing": ({"features": {"metadata.version": (7, 25)}}, ErrorCode.UNSUPPORTED_VERSION),
    "from ZooKeeper": ({"is_migrating_zk_broker": True}, ErrorCode.BROKER_ID_NOT_REGISTERED),
}


@pytest.mark.parametrize("case", REJECTED)
def test_invalid_registrations_are_rejected(controller: Controller, case: str) -> None:
    changes, code = REJECTED[case]
    both = {"metadata.version": (7, 33), "group.version": (0, 1)}
    controller.with_brokers(1, features=both)
    controller.append([FeatureLevelRecord(name="group.version", feature_level=1)])
    response = controller.register(2, **{"features": both, **changes})
    assert ErrorCode(response.error_code) is code
    assert 2 not in controller.image.cluster.brokers


# Heartbeats


def test_a_broker_is_unfenced_once_it_has_read_its_own_registration(controller: Controller) -> None:
    epoch = controller.register(1).broker_epoch
    behind = controller.heartbeat(1, current_metadata_offset=epoch - 1)
    assert (behind.is_caught_up, behind.is_fenced) == (False, True)
    waiting = controller.heartbeat(1, current_metadata_offset=epoch, want_fence=True)
    assert (waiting.is_caught_up, waiting.is_fenced) == (True, True)
    ready = controller.heartbeat(1, current_metadata_offset=epoch)
    assert (ready.is_caught_up, ready.is_fenced) == (True, False)
    assert controller.image.cluster.is_active(1)


def test_heartbeat_with_unknown_broker_or_old_epoch_is_stale(controller: Controller) -> None:
    assert controller.heartbeat(1).error_code == ErrorCode.STALE_BROKER_EPOCH
    controller.with_brokers(1)
    response = controller.heartbeat(1, broker_epoch=controller.epoch_of(1) - 1)
    assert (response.error_code, response.is_fenced) == (ErrorCode.STALE_BROKER_EPOCH, True)


def test_an_ordinary_heartbeat_writes_nothing(controller: Controller) -> None:
    controller.with_brokers(1)
    assert not controller.heartbeat(1).is_fenced
    assert controller.written == []


def test_session_expiry_fences_the_broker_and_moves_its_leaderships(controller: Controller) -> None:
    controller.with_brokers(1, 2, 3).with_topic("orders", assignments=[[1, 2, 3]])
    for _ in range(4):
        controller.advance_time(2)
        for alive in (2, 3):
            controller.heartbeat(alive)
    assert controller.partition("orders").leader == 1
    controller.advance_time(1.1)
    assert controller.is_fenced(1)
    partition = controller.partition("orders")
    assert (partition.leader, partition.leader_epoch, partition.isr) == (2, 1, (2, 3))
    assert not controller.is_fenced(2)


@pytest.fixture
def many() -> Controller:
    """Three brokers that each lead five partitions, more than one controller event may change."""
    controller = Controller(max_changes_per_step=2).with_brokers(1, 2, 3)
    return controller.with_topic("orders", assignments=[[1, 2, 3], [2, 3, 1], [3, 1, 2]] * 5)


def _in_sync_or_led_by(controller: Controller, broker_id: int) -> tuple[int, int]:
    partitions = controller.image.topics.get("orders").partitions.values()
    return sum(broker_id in p.isr for p in partitions), sum(p.leader == broker_id for p in partitions)


def test_fencing_a_broker_with_many_partitions_is_split_into_events(many: Controller) -> None:
    many.sessions.mark_unreachable(1, many.now)
    many.now += 0.3
    steps = []
    while (deadline := many.periodic.next_deadline(many.image)) is not None and deadline <= many.now:
        for decide in many.periodic.due_tasks(many.image, many.now, many.now):
            decision = decide(many.turn())
            many.apply(decision)
            steps.append((len(decision.records), many.is_fenced(1), *_in_sync_or_led_by(many, 1)))
            if decision.response:
                many.periodic.reschedule(decide, many.now)
    assert max(records for records, *_ in steps) == 1 + 1 + 2  # the last of five elections, the fencing, two ISRs
    assert all(not led for _, is_fenced, _, led in steps if is_fenced)
    assert steps[-1][1:] == (True, 0, 0)


def test_other_events_run_between_batches_of_partition_changes(many: Controller) -> None:
    many.sessions.mark_unreachable(1, many.now)
    many.now += 0.3
    while not many.is_fenced(1):
        many.run_periodic_tasks(many.now)
    follow = many.periodic.reconcile
    many.periodic.reschedule(follow, many.now + 0.01)
    assert list(many.periodic.due_tasks(many.image, many.now, many.now)) == []
    assert many.periodic.next_deadline(many.image) == many.now + 0.01
    assert next(many.periodic.due_tasks(many.image, many.now + 0.01, many.now)) == follow


def test_heartbeat_during_fencing_stops_further_partition_changes(many: Controller) -> None:
    many.sessions.mark_unreachable(1, many.now)
    many.now += 0.3
    many.run_periodic_tasks(many.now)
    assert _in_sync_or_led_by(many, 1) == (13, 3)
    many.heartbeat(1)
    many.advance_time(1)
    assert not many.is_fenced(1)
    assert _in_sync_or_led_by(many, 1) == (13, 3)


def _leaders(controller: Controller) -> list[int]:
    return [partition.leader for partition in controller.image.topics.get("orders").partitions.values()]


@pytest.mark.parametrize("others", [(), (2,)])
def test_returning_broker_leads_its_single_replica_partitions_again(others: tuple[int, ...]) -> None:
    controller = Controller(max_changes_per_step=2).with_brokers(1, *others)
    controller.with_topic("orders", assignments=[[1]] * 5)
    controller.advance_time(0)
    controller.sessions.mark_unreachable(1, controller.now)
    controller.now += 0.3
    controller.run_periodic_tasks(controller.now)
    assert _leaders(controller) == [-1, -1, 1, 1, 1]
    controller.heartbeat(1)
    controller.advance_time(0)
    assert _leaders(controller) == [1] * 5
    controller.fence(1)
    controller.advance_time(0)
    assert _leaders(controller) == [-1] * 5
    controller.unfence(1)
    controller.advance_time(0)
    assert _leaders(controller) == [1] * 5


@pytest.mark.parametrize("partitions", [5, 6])
def test_fenced_brokers_leave_the_isr_when_an_offline_partition_gets_a_leader(partitions: int) -> None:
    """This takes a second change record per partition."""
    controller = Controller(max_changes_per_step=2).with_brokers(1, 2, 3, 4)
    controller.with_topic("orders", assignments=[[4, 3, 2, 1]] * partitions)
    controller.advance_time(30)
    assert _leaders(controller) == [-1] * partitions
    controller.unfence(3)
    controller.advance_time(0)
    assert _leaders(controller).count(3) == partitions - 2
    assert all(p.isr == (3,) for p in controller.image.topics.get("orders").partitions.values() if p.has_leader)


def test_returning_broker_leads_all_offline_partitions_with_unclean_election() -> None:
    controller = Controller(max_changes_per_step=2).with_brokers(1, 2)
    configs = {"unclean.leader.election.enable": "true"}
    controller.with_topic("orders", assignments=[[1, 2]] * 5, configs=configs)
    for broker_id in (2, 1):
        controller.fence(broker_id)
        controller.advance_time(0)
    assert _leaders(controller) == [-1] * 5
    controller.unfence(2)
    controller.advance_time(0)
    assert _leaders(controller) == [2] * 5


def test_broker_being_fenced_is_not_elected() -> None:
    """Two sessions expire, and the second fencing starts before the first one's partition changes are done."""
    controller = Controller(max_changes_per_step=2).with_brokers(1, 2, 3)
    controller.with_topic("orders", assignments=[[1]] * 5 + [[2]])
    controller.advance_time(0)
    controller.sessions.mark_unreachable(2, controller.now)
    controller.sessions.mark_unreachable(1, controller.now + 0.01)
    controller.now += 0.3
    for _ in range(5):
        controller.run_periodic_tasks(controller.now)
    assert controller.is_fenced(1)
    assert controller.is_fenced(2)
    assert _leaders(controller) == [-1] * 6


def test_evidence_of_failure_shortens_the_session_to_100_ms(controller: Controller) -> None:
    controller.with_brokers(1, 2)
    assert controller.sessions.mark_unreachable(1, controller.now)
    controller.advance_time(0.05)
    assert not controller.is_fenced(1)
    controller.advance_time(0.1)
    assert controller.is_fenced(1)
    assert not controller.is_fenced(2)


def test_heartbeat_restores_a_shortened_session(controller: Controller) -> None:
    controller.with_brokers(1, 2)
    controller.sessions.mark_unreachable(1, controller.now)
    controller.advance_time(0.05)
    controller.heartbeat(1)
    controller.heartbeat(2)
    controller.advance_time(8.9)
    assert not controller.is_fenced(1)


def test_controller_pause_does_not_count_against_broker_sessions(controller: Controller) -> None:
    controller.with_brokers(1, 2)
    deadline = controller.sessions.next_deadline()
    assert deadline is not None
    controller.now = deadline + 5.0
    controller.run_periodic_tasks(deadline)
    assert not any(controller.is_fenced(n) for n in (1, 2))
    controller.heartbeat(1)  # sent during the pause and handled now
    controller.advance_time(1)
    assert not controller.is_fenced(1)
    assert controller.is_fenced(2)  # no heartbeat before or after the pause


def test_brokers_that_expire_together_are_fenced_in_sequence(controller: Controller) -> None:
    controller.with_brokers(1, 2, 3).with_topic("orders", assignments=[[1, 2, 3]])
    controller.heartbeat(3)
    controller.advance_time(5)
    controller.heartbeat(3)
    controller.advance_time(5)
    assert [controller.is_fenced(n) for n in (1, 2, 3)] == [True, True, False]
    partition = controller.partition("orders")
    assert (partition.leader, partition.isr, partition.leader_epoch) == (3, (3,), 2)


def test_new_controller_starts_sessions_for_other_unfenced_brokers(controller: Controller) -> None:
    controller.with_brokers(1, 2, 9)
    controller.fence(2)
    controller.sessions.clear()
    controller.sessions.start(controller.image.cluster, controller.now)
    assert controller.sessions.get(1) is not None
    assert controller.sessions.get(2) is None
    assert controller.sessions.get(9) is None
    assert controller.register(9, incarnation=uuid(77)).error_code == ErrorCode.NONE


# Shutdown


def test_controlled_shutdown_waits_until_other_brokers_see_the_new_leaders(controller: Controller) -> None:
    controller.with_brokers(1, 2).with_topic("orders", assignments=[[1, 2], [2, 1]])
    leaving = controller.heartbeat(1, want_shut_down=True)
    assert (leaving.is_fenced, leaving.should_shut_down) == (False, False)
    assert isinstance(controller.written[0], BrokerRegistrationChangeRecord)
    assert controller.image.cluster.brokers[1].in_controlled_shutdown
    assert [controller.partition("orders", n).leader for n in (0, 1)] == [2, 2]
    assert [controller.partition("orders", n).isr for n in (0, 1)] == [(2,), (2,)]
    done_at = controller.offset - 1
    assert not controller.heartbeat(1, want_shut_down=True).should_shut_down
    controller.heartbeat(2, current_metadata_offset=done_at - 1)
    assert not controller.heartbeat(1, want_shut_down=True).should_shut_down
    controller.heartbeat(2, current_metadata_offset=done_at)
    released = controller.heartbeat(1, want_shut_down=True)
    assert (released.should_shut_down, released.is_fenced) == (True, True)
    assert controller.is_fenced(1)


def _assert_shutdown_waits_for_other_brokers(many: Controller) -> None:
    """Assert that broker 1 may shut down only after the other brokers have seen the last leader change."""
    first = many.offset - 1
    many.advance_time(0)
    assert _in_sync_or_led_by(many, 1) == (0, 0)
    for known, may_leave in ((first, False), (many.offset - 1, True)):
        for other in (2, 3):
            many.heartbeat(other, current_metadata_offset=known)
        assert many.heartbeat(1, want_shut_down=True).should_shut_down is may_leave


def test_controlled_shutdown_with_many_partitions_waits_for_the_last_change(many: Controller) -> None:
    assert not many.heartbeat(1, want_shut_down=True).should_shut_down
    assert _in_sync_or_led_by(many, 1)[0] == 13
    _assert_shutdown_waits_for_other_brokers(many)


def test_controlled_shutdown_with_many_partitions_survives_controller_failover(many: Controller) -> None:
    assert not many.heartbeat(1, want_shut_down=True).should_shut_down
    many.sessions.start(many.image.cluster, many.now)
    many.periodic = PeriodicTasks(many.settings, many.sessions, many.now)
    _assert_shutdown_waits_for_other_brokers(many)


def test_cluster_restart_elects_many_leaders_in_batches(many: Controller) -> None:
    for broker_id in (1, 2, 3):
        many.fence(broker_id)
        many.advance_time(0)
    assert {many.partition("orders", index).leader for index in range(15)} == {-1}
    many.unfence(3)
    many.advance_time(0)
    assert {many.partition("orders", index).leader for index in range(15)} == {3}


def test_broker_without_leaderships_shuts_down_immediately(controller: Controller) -> None:
    controller.with_brokers(1, 2).with_topic("orders", assignments=[[2, 1]])
    assert controller.heartbeat(1, want_shut_down=True).should_shut_down
    assert controller.partition("orders").isr == (2,)


def test_broker_can_register_immediately_after_controlled_shutdown(controller: Controller) -> None:
    controller.with_brokers(1, 2)
    assert controller.heartbeat(1, want_shut_down=True).should_shut_down
    assert controller.register(1, incarnation=uuid(77)).error_code == ErrorCode.NONE


def test_only_broker_can_shut_down_and_leads_again_after_restart(controller: Controller) -> None:
    controller.with_brokers(1).with_topic("orders", 1, 1)
    assert not controller.heartbeat(1, want_shut_down=True).should_shut_down
    assert controller.heartbeat(1, want_shut_down=True).should_shut_down
    partition = controller.partition("orders")
    assert (partition.leader, partition.isr, partition.leader_epoch) == (-1, (1,), 1)
    controller.register(1, incarnation=uuid(2))
    controller.unfence(1)
    partition = controller.partition("orders")
    assert (partition.leader, partition.isr, partition.leader_epoch) == (1, (1,), 2)


def test_fenced_broker_shuts_down_immediately(controller: Controller) -> None:
    controller.register(1)
    assert controller.heartbeat(1, want_shut_down=True, want_fence=True).should_shut_down
    assert controller.written == []


def test_broker_in_controlled_shutdown_gets_no_new_replicas(controller: Controller) -> None:
    controller.with_brokers(1, 2).with_topic("orders", assignments=[[1, 2]])
    controller.heartbeat(1, want_shut_down=True)
    assert controller.create("new", 1, 2).error_code == ErrorCode.INVALID_REPLICATION_FACTOR
    assert controller.with_topic("other", 3, 1).partition("other", 2).replicas == (2,)


# Directories


def test_replicas_in_a_directory_that_failed_leave_isr_and_leadership(controller: Controller) -> None:
    controller.register(1, log_dirs=[uuid(11), uuid(12)])
    controller.unfence(1)
    controller.with_brokers(2).with_topic("orders", assignments=[[1, 2], [1, 2]])
    topic_id = controller.topic_id("orders")
    controller.append(
        [
            PartitionChangeRecord(partition_id=n, topic_id=topic_id, directories=[uuid(11 + n), uuid(1002)])
            for n in (0, 1)
        ]
    )
    controller.heartbeat(1, offline_log_dirs=[uuid(12)])
    assert controller.partition("orders", 0).leader == 1
    assert (controller.partition("orders", 1).leader, controller.partition("orders", 1).isr) == (2, (2,))
    assert controller.image.cluster.brokers[1].directories == (uuid(11),)
    controller.heartbeat(1, offline_log_dirs=[uuid(12)])
    assert controller.written == []


def test_a_broker_that_comes_back_with_a_failed_directory_leads_nothing_in_it(controller: Controller) -> None:
    controller.register(1, log_dirs=[uuid(11), uuid(12)])
    controller.unfence(1)
    controller.with_brokers(2).with_topic("orders", assignments=[[1, 2], [1, 2]])
    topic_id = controller.topic_id("orders")
    controller.append(
        [
            PartitionChangeRecord(partition_id=n, topic_id=topic_id, directories=[uuid(11 + n), uuid(1002)])
            for n in (0, 1)
        ]
    )
    for broker_id in (2, 1):
        controller.fence(broker_id)
    assert [controller.partition("orders", n).isr for n in (0, 1)] == [(1,), (1,)]
    controller.heartbeat(1, offline_log_dirs=[uuid(12)])
    assert [controller.partition("orders", n).leader for n in (0, 1)] == [1, -1]


def test_a_broker_with_all_directories_cordoned_gets_no_new_replicas(controller: Controller) -> None:
    controller.with_brokers(1).heartbeat(1, cordoned_log_dirs=[uuid(1001)])
    assert controller.written == [], "metadata.version 4.0 has no cordoned directories"
    controller = Controller(levels={"metadata.version": 30})
    controller.register(1, log_dirs=[uuid(11), uuid(12)])
    controller.unfence(1)
    controller.with_brokers(2)
    for cordoned, chosen in (([12], {1, 2}), ([11, 12], {2}), ([], {1, 2})):
        controller.heartbeat(1, cordoned_log_dirs=[uuid(number) for number in cordoned])
        assert len(controller.written) == 1
        controller.heartbeat(1, cordoned_log_dirs=[uuid(number) for number in cordoned])
        assert controller.written == []
        name = f"after-{len(cordoned)}"
        controller.with_topic(name, 4, 1)
        assert {controller.partition(name, index).replicas[0] for index in range(4)} == chosen


def test_a_cordoned_broker_keeps_its_replicas_but_cannot_be_assigned_new_ones() -> None:
    controller = Controller(levels={"metadata.version": 30})
    controller.register(1, log_dirs=[uuid(11)])
    controller.unfence(1)
    controller.with_brokers(2).with_topic("orders", assignments=[[1], [2]])
    controller.heartbeat(1, cordoned_log_dirs=[uuid(11)])
    [created] = controller.send(CreateTopicsRequest(topics=[new_topic("new", assignments=[[1]])])).topics
    assert created.error_code == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert reassign(controller, [2, 1], index=1)[0] is ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert reassign(controller, [2, 1], index=0)[0] is ErrorCode.NONE


# Unregistration


def test_unregistered_broker_is_removed_from_the_image_and_every_isr(controller: Controller) -> None:
    controller.with_brokers(1, 2).with_topic("orders", assignments=[[1, 2]])
    controller.fence(1)
    response = controller.send(UnregisterBrokerRequest(broker_id=1))
    assert response.error_code == ErrorCode.NONE
    assert isinstance(controller.written[-1], UnregisterBrokerRecord)
    assert 1 not in controller.image.cluster.brokers
    assert controller.partition("orders").isr == (2,)
    response = controller.send(UnregisterBrokerRequest(broker_id=1))
    assert response.error_code == ErrorCode.BROKER_ID_NOT_REGISTERED
    assert response.error_message == "Broker ID 1 is not currently registered"


def test_expired_brokers_are_fenced_in_the_order_of_their_deadlines() -> None:
    controller = Controller().with_brokers(1, 2, 3)
    controller.fence(1)  # Its session expires first, and needs no record.
    for broker_id in (3, 2):
        controller.now += 1
        controller.heartbeat(broker_id)
    controller.now += controller.settings.session_timeout_s
    for expected in ([1, 3], [1, 2, 3]):
        controller.apply(fence_expired_broker(controller.turn(), PartitionScan()))
        assert list(filter(controller.is_fenced, (1, 2, 3))) == expected


@pytest.mark.parametrize("second", [bytes(16), uuid(1002)], ids=["reserved", "of broker 2"])
def test_every_directory_of_a_registration_is_validated(second: bytes) -> None:
    response = Controller().with_brokers(1, 2).register(3, log_dirs=[uuid(1003), second])
    assert response.error_code == ErrorCode.INVALID_REGISTRATION


def test_a_broker_must_support_every_finalized_feature() -> None:
    controller = Controller(levels={"metadata.version": 25, "group.version": 1})
    assert controller.register(1, features={"metadata.version": (7, 33)}).error_code == ErrorCode.UNSUPPORTED_VERSION


def test_controlled_shutdown_finds_any_leadership_and_waits_for_the_slowest_broker() -> None:
    controller = Controller().with_brokers(1, 2, 3).with_topic("a", assignments=[[2]])
    controller.with_topic("b", assignments=[[2, 3], [1, 2]])
    for reader in (2, 3):
        assert not controller.heartbeat(1, want_shut_down=True).should_shut_down
        controller.heartbeat(reader)
    assert controller.heartbeat(1, want_shut_down=True).should_shut_down


def test_two_stopping_brokers_both_wait_for_the_last_partition_change() -> None:
    controller = Controller(max_changes_per_step=2).with_brokers(1, 2, 3, 4)
    controller.with_topic("t", assignments=[[1, 3], [2, 3]] * 3)
    for broker_id in (1, 2):
        controller.heartbeat(broker_id, want_shut_down=True)
    controller.apply(reconcile_partitions(controller.turn(), PartitionScan()))
    assert [controller.partition("t", index).leader for index in range(6)] == [3] * 6
    for broker_id in (1, 2):
        assert controller.sessions.get(broker_id).controlled_shutdown_offset == controller.offset - 1


def test_a_new_controller_inherits_every_serving_broker() -> None:
    sessions = BrokerSessions(9.0, own_id=9)
    sessions.start(Controller().with_brokers(1, 2).image.cluster, 0.0)
    assert sessions.expired(9.0) == [1, 2]
    for broker_id in (1, 2):
        sessions.record_serving(broker_id, uuid(77))
        assert sessions.is_superseded(broker_id, uuid(broker_id))


def test_each_brokers_news_for_waiting_elections_raises_the_revision() -> None:
    sessions = BrokerSessions(9.0, own_id=9)
    revisions = []
    for broker_id in (1, 2):
        session = sessions.touch(broker_id, 1, now=0)
        revisions.append(sessions.revision)
        sessions.record_report(session, None)
        revisions.append(sessions.revision)
        for now in (8, 10):  # The broker returns from a silence, and then its session is no longer new.
            sessions.touch(broker_id, 1, now)
            revisions.append(sessions.revision)
    assert revisions == sorted(set(revisions))


def test_a_sole_broker_leads_all_topics_again_in_several_steps() -> None:
    controller = Controller(max_changes_per_step=2).with_brokers(1).with_topic("a", 1, 1).with_topic("b", 4, 1)
    for step, leader in ((controller.fence, -1), (controller.unfence, 1)):
        step(1)
        controller.advance_time(0.1)
        assert [controller.partition("b", index).leader for index in range(4)] == [leader] * 4
