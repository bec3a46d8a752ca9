"""Partition: leader appends, the high watermark and ISR changes."""

from __future__ import annotations

import pytest

from blumfeld.cluster.metadata.directories import LOST_DIRECTORY
from blumfeld.cluster.replica.follower_state import Follower
from blumfeld.cluster.replica.partition import Role
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_partition import AlterPartitionRequest, AlterPartitionResponse
from blumfeld.protocol.messages.metadata_log import ConfigRecord
from tests.cluster.fake_cluster import FakeCluster


@pytest.fixture
def world() -> FakeCluster:
    return FakeCluster(3)


# --- roles --------------------------------------------------------------------------------------------------------


def test_metadata_sets_leader_and_follower_roles(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    assert world[1].partition().role is Role.LEADER
    assert world[2].partition().role is Role.FOLLOWER
    assert world[3].replicas.find_by_name("t", 0) is None
    assert world[3].replicas.missing_partition_error("t", 0) is ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert world[3].replicas.missing_partition_error("t", 1) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def test_single_replica_commits_immediately(world: FakeCluster) -> None:
    world.create_topic([1])
    result = world[1].produce("a", "b", acks=-1)
    assert (result.error, result.base_offset, result.last_offset) == (ErrorCode.NONE, 0, 1)
    assert world[1].partition().high_watermark == 2
    assert world[1].partition().commit_state(2) is ErrorCode.NONE


def test_only_the_leader_appends(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    assert world[2].produce("a").error is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_append_checks_the_expected_leader_epoch(world: FakeCluster) -> None:
    world.create_topic([1])
    world.elect(1, [1])
    assert world[1].produce("a", leader_epoch=0).error is ErrorCode.FENCED_LEADER_EPOCH
    assert world[1].produce("a", leader_epoch=2).error is ErrorCode.UNKNOWN_LEADER_EPOCH
    assert world[1].produce("a", leader_epoch=1).error is ErrorCode.NONE


def test_new_leader_records_its_epoch_before_any_append(world: FakeCluster) -> None:
    world.create_topic([1])
    world[1].produce("a")
    world.elect(1, [1])
    assert world[1].partition().log.latest_epoch == 1
    assert world[1].partition().log.end_offset_for_epoch(0) == (0, 1)


def test_metadata_of_an_older_partition_epoch_is_ignored(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    old = world.image.topics.partition_by_name("t", 0)
    assert old is not None
    world.elect(2, [1, 2])
    partition = world[1].partition()
    assert not partition.become_leader(old, 0.0)
    assert not partition.is_leader


# --- commit -------------------------------------------------------------------------------------------------------


def test_high_watermark_is_the_lowest_log_end_in_the_isr(world: FakeCluster) -> None:
    world.create_topic([1, 2, 3])
    world[1].produce("a", acks=-1)
    leader = world[1].partition()
    assert leader.high_watermark == 0
    assert leader.commit_state(1) is None
    world[2].fetch(world[1], times=2)
    assert leader.high_watermark == 0
    world[3].fetch(world[1], times=2)
    assert leader.high_watermark == 1
    assert leader.commit_state(1) is ErrorCode.NONE


def test_leader_resets_follower_state_after_missing_a_leader_epoch(world: FakeCluster) -> None:
    """The followers may have truncated their logs under another leader in between."""
    world.create_topic([1, 2, 3])
    world[1].produce("a")
    world.replicate()
    world[1].produce("b")
    world[2].fetch(world[1], times=2)  # broker 2 has both records, broker 3 only one
    world.metadata_blocked.add(1)
    world.elect(3, [1, 2, 3])
    world[2].fetch(world[3], times=2)
    assert world[2].values() == ["a"], "truncated under the new leader"
    world.elect(1, [1, 2])
    world.publish(1)
    assert world[1].partition().leader_epoch == 2
    assert world[1].partition().high_watermark == 1, "follower state from two epochs ago must not count"
    world[2].fetch(world[1], times=3)
    assert world[1].partition().high_watermark == 2


def test_reelected_leader_keeps_its_follower_state(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world[1].produce("a")
    world.replicate()
    world.elect(1, [1, 2])
    assert world[1].partition().followers[2].log_end_offset == 1


def test_follower_state_is_reset_after_a_missed_removal_and_re_add(world: FakeCluster) -> None:
    world.create_topic([1, 2, 3])
    world.create_topic([1, 2, 3], name="other")  # keeps the follower fetching
    world[1].produce("a")
    world.replicate()
    world.metadata_blocked = {1}
    world.change(replicas=[1, 3], isr=[1, 3], leader=1)
    world.change(replicas=[1, 3, 2])
    assert world[2].partition().log_end_offset == 0
    world.metadata_blocked = set()
    world.publish(1)
    assert world[1].proposals == [], "the follower's log is empty now"
    world.replicate()
    assert [member for member, _ in world[1].proposals[0].isr] == [1, 2, 3]
    assert world[2].values() == ["a"]


def test_follower_learns_the_high_watermark_from_its_fetch_responses(world: FakeCluster) -> None:
    world.create_topic([1, 2, 3])
    world[1].produce("a")
    for follower in (world[2], world[3]):
        follower.fetch(world[1], times=2)
    assert [world[node_id].partition().high_watermark for node_id in (1, 2, 3)] == [1, 0, 1]
    world[2].fetch(world[1])
    assert world[2].partition().high_watermark == 1


def test_acks_all_is_rejected_before_the_append_below_min_isr(world: FakeCluster) -> None:
    world.create_topic([1, 2, 3], min_isr=2)
    world.elect(1, [1])
    assert world[1].produce("a", acks=-1).error is ErrorCode.NOT_ENOUGH_REPLICAS
    assert world[1].partition().log_end_offset == 0
    assert world[1].produce("a", acks=1).error is ErrorCode.NONE


def test_high_watermark_does_not_advance_below_min_isr(world: FakeCluster) -> None:
    world.create_topic([1, 2, 3], min_isr=2)
    world.elect(1, [1])
    world[1].produce("a", acks=1)
    assert world[1].partition().high_watermark == 0
    world.change(isr=[1, 2])
    world[2].fetch(world[1], times=2)
    assert world[1].partition().high_watermark == 1


def test_min_isr_is_capped_at_the_replication_factor(world: FakeCluster) -> None:
    world.create_topic([1, 2], min_isr=3)
    world.replicate()
    assert world[1].produce("a", acks=-1).error is ErrorCode.NONE


def test_isr_shrink_after_the_append_gives_not_enough_replicas_after_append(world: FakeCluster) -> None:
    world.create_topic([1, 2], min_isr=2)
    world[1].produce("a", acks=-1)
    world[2].fetch(world[1], times=2)
    world.fence(2)
    world.change(isr=[1])
    assert world[1].partition().commit_state(1) is ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND


def test_a_leader_that_is_deposed_cannot_commit(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world[1].produce("a", acks=-1)
    world.elect(2, [1, 2])
    assert world[1].partition().commit_state(1) is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_lowering_min_isr_advances_the_high_watermark(world: FakeCluster) -> None:
    world.create_topic([1, 2], min_isr=2)
    world.elect(1, [1])
    world[1].produce("a")
    partition = world[1].partition()
    assert partition.high_watermark == 0
    partition.set_min_in_sync(1, world.clock.monotonic())
    assert partition.high_watermark == 1


def test_cluster_default_of_min_isr_applies_dynamically(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.replicate()
    world.commit(ConfigRecord(resource_type=4, resource_name="", name="min.insync.replicas", value="2"))
    world.fence(2)
    world.change(isr=[1])
    assert world[1].produce("a", acks=-1).error is ErrorCode.NOT_ENOUGH_REPLICAS
    world.commit(ConfigRecord(resource_type=4, resource_name="", name="min.insync.replicas", value=None))
    assert world[1].produce("a", acks=-1).error is ErrorCode.NONE


def test_invalid_stored_config_logs_a_warning(world: FakeCluster, caplog: pytest.LogCaptureFixture) -> None:
    world.create_topic([1])
    world.commit(ConfigRecord(resource_type=4, resource_name="", name="log.retention.ms", value="0"))
    assert "log.retention.ms: '0' (dynamic config of the cluster) is not allowed" in caplog.text


# ISR changes.


def test_caught_up_follower_is_proposed_and_joins_the_maximal_isr(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.elect(1, [1])
    world[1].produce("a")
    leader = world[1].partition()
    assert leader.high_watermark == 1
    world[2].fetch(world[1], times=2)
    (proposal,) = world[1].proposals
    assert [member for member, _ in proposal.isr] == [1, 2]
    assert dict(proposal.isr)[2] == world[2].membership.broker_epoch
    world[1].produce("b")
    assert leader.high_watermark == 1, "the pending ISR member must already hold back the high watermark"
    world.complete_isr_change(world[1])
    assert leader.isr.committed == {1, 2}
    assert leader.isr.proposal is None


def test_a_follower_must_have_reached_the_start_of_this_leader_epoch(world: FakeCluster) -> None:
    """Otherwise records that the previous leader committed above this leader's high watermark could be lost."""
    world.create_topic([1, 2, 3])
    world[1].produce("a")
    world[2].fetch(world[1], times=2)
    world.elect(2, [1, 2])
    new_leader = world[2].partition()
    assert (new_leader.high_watermark, new_leader.leader_state.epoch_start_offset) == (0, 1)
    world[3].fetch(world[2])  # offset 0 is the high watermark, but below the epoch's start offset
    assert world[2].proposals == []
    world[3].fetch(world[2])
    assert [member for member, _ in world[2].proposals[0].isr] == [1, 2, 3]


def test_fenced_follower_is_not_proposed_until_it_is_unfenced(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.elect(1, [1])
    world.fence(2)
    world[2].fetch(world[1], times=2)
    assert world[1].proposals == []
    world.fence(2, fenced=False)
    assert len(world[1].proposals) == 1, "no further fetch is needed, because fetches omit idle partitions"


def test_caught_up_follower_in_a_failed_directory_is_not_proposed(world: FakeCluster) -> None:
    world.create_topic([1, 2, 3])
    world.create_topic([1, 2, 3], name="other")  # keeps the follower fetching
    world[1].produce("a")
    world.replicate()
    world.change(isr=[1, 3], directories=[bytes(16), LOST_DIRECTORY, bytes(16)])
    world.replicate()
    assert world[1].proposals == []
    world.change(directories=[bytes(16)] * 3)
    assert [member for member, _ in world[1].proposals[0].isr] == [1, 2, 3]


def test_fetch_with_a_stale_broker_epoch_is_rejected(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.elect(1, [1])
    old_epoch = world[2].membership.broker_epoch
    world.register(2)
    world[2].membership.broker_epoch = old_epoch
    response = world[2].fetch(world[1])
    assert response is not None
    assert response.responses[0].partitions[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert world[1].proposals == []


def test_late_fetch_does_not_lower_the_followers_broker_epoch(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.elect(1, [1])
    old_epoch = world[2].membership.broker_epoch
    late = world[2].next_fetch_request(world[1])
    assert late is not None
    assert late.replica_state.replica_epoch == old_epoch
    world.metadata_blocked.add(1)
    world.register(2)
    world[2].replication(1).handle_disconnect()
    world[2].fetch(world[1])
    world[1].serve(late)
    assert world[1].partition().followers[2].broker_epoch == world[2].membership.broker_epoch


def test_unknown_replica_gets_unknown_leader_epoch(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.metadata_blocked.add(1)
    world.change(replicas=[1, 2, 3], adding_replicas=[3], directories=[bytes(16)] * 3)
    response = world[3].fetch(world[1])
    assert response is not None
    assert response.responses[0].partitions[0].error_code == ErrorCode.UNKNOWN_LEADER_EPOCH


def test_a_follower_that_lags_is_dropped_after_the_lag_time(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.replicate()
    world[1].produce("a")
    world.clock.advance(29)
    list(world[1].replicas.shrink_isrs_steps())
    assert world[1].proposals == []
    world.clock.advance(2)
    list(world[1].replicas.shrink_isrs_steps())
    assert [member for member, _ in world[1].proposals[0].isr] == [1]
    assert world[1].partition().high_watermark == 0, "a removed replica counts until the ISR change commits"
    world.complete_isr_change(world[1])
    assert world[1].partition().high_watermark == 1


def test_leader_in_a_failed_directory_does_not_shrink_the_isr(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.replicate()
    world[1].produce("a")
    world[1].partition().log.log_dir.fail(OSError(5, "Input/output error"), "reading")
    world.clock.advance(31)
    world.replicate()  # fails because of the leader, not the follower
    list(world[1].replicas.shrink_isrs_steps())
    assert world[1].proposals == []


def test_idle_caught_up_follower_stays_in_the_isr(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.replicate()
    world.clock.advance(100)
    list(world[1].replicas.shrink_isrs_steps())
    assert world[1].proposals == []


def test_incremental_fetch_refreshes_the_caught_up_time_of_idle_partitions(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.replicate()
    world.clock.advance(100)
    world[2].fetch(world[1])  # an incremental fetch with nothing in it
    world[1].produce("a")
    world.clock.advance(20)
    list(world[1].replicas.shrink_isrs_steps())
    assert world[1].proposals == [], "it was caught up 20 s ago"
    world.clock.advance(11)
    list(world[1].replicas.shrink_isrs_steps())
    assert len(world[1].proposals) == 1


def test_follower_that_died_while_idle_leaves_the_isr_after_an_append(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.replicate()
    world.clock.advance(100)
    world[1].produce("a")
    list(world[1].replicas.shrink_isrs_steps())
    assert len(world[1].proposals) == 1


def test_follower_that_reaches_the_previous_log_end_stays_in_the_isr(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    for _ in range(6):
        world[1].produce("a")
        world[2].fetch(world[1])
        world.clock.advance(10)
    list(world[1].replicas.shrink_isrs_steps())
    assert world[1].proposals == []


def test_the_high_watermark_waits_for_a_caught_up_replica_that_may_join(world: FakeCluster) -> None:
    """Otherwise a follower might never catch up with a leader that is alone in the ISR."""
    world.create_topic([1, 2])
    world.elect(1, [1])
    world[1].produce("a")
    world[2].fetch(world[1], times=2)
    request = world[1].isr_queue.next_request()
    assert request is not None
    for partition in world[1].isr_queue.handle_failure(ErrorCode.INELIGIBLE_REPLICA):
        world[1].replicas.notify_waiters(partition)
    assert world[1].partition().isr.maximal == {1}
    world[1].produce("b")
    assert world[1].partition().high_watermark == 1


def test_isr_changes_are_sent_one_at_a_time(world: FakeCluster) -> None:
    world.create_topic([1, 2, 3])
    world.elect(1, [1])
    world[2].fetch(world[1], times=2)
    world[3].fetch(world[1], times=2)
    assert len(world[1].proposals) == 1
    world.complete_isr_change(world[1])
    assert len(world[1].proposals) == 2
    world.complete_isr_change(world[1])
    assert world[1].partition().isr.committed == {1, 2, 3}


# AlterPartition responses.


def _propose(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.elect(1, [1])
    world[2].fetch(world[1], times=2)
    assert world[1].partition().isr.maximal == {1, 2}


@pytest.mark.parametrize("error", [ErrorCode.INELIGIBLE_REPLICA, ErrorCode.OPERATION_NOT_ATTEMPTED])
def test_definite_rejection_restores_the_isr(world: FakeCluster, error: ErrorCode) -> None:
    _propose(world)
    assert world[1].isr_queue.next_request() is not None
    world[1].isr_queue.handle_failure(error)
    assert world[1].partition().isr.maximal == {1}
    assert world[1].isr_queue.next_request() is None


def _reject(world: FakeCluster, request: AlterPartitionRequest | None = None) -> None:
    """Respond with INELIGIBLE_REPLICA, as when the controller has fenced a broker but the leader does not know yet."""
    request = request or world[1].isr_queue.next_request()
    assert request is not None
    answer = AlterPartitionResponse.Topic
    rejected = answer.Partition(
        partition_index=0,
        error_code=ErrorCode.INELIGIBLE_REPLICA,
        leader_id=0,
        leader_epoch=0,
        isr=[],
        partition_epoch=0,
    )
    topic = answer(topic_id=request.topics[0].topic_id, partitions=[rejected])
    response = AlterPartitionResponse(error_code=0, topics=[topic])
    for partition in world[1].isr_queue.handle_response(response, world.clock.monotonic()):
        world[1].replicas.notify_waiters(partition)


def test_other_replicas_are_proposed_after_one_is_ineligible(world: FakeCluster) -> None:
    """Below min.insync.replicas nothing can be written, so no later fetch would list the partition."""
    world.create_topic([1, 2, 3], min_isr=2)
    world.elect(1, [1])
    world[2].fetch(world[1], times=2)
    world[3].fetch(world[1], times=2)
    assert world[1].partition().isr.maximal == {1, 2}
    _reject(world)
    assert world[1].partition().isr.maximal == {1, 3}
    _reject(world)
    assert world[1].isr_queue.next_request() is None, "an ineligible replica must not be proposed in a loop"
    world.fence(3)
    assert world[1].isr_queue.next_request() is None
    world.fence(2)
    world.fence(2, False)
    assert world[1].partition().isr.maximal == {1, 2}


def test_replica_unfenced_before_the_rejection_arrives_is_proposed_again(world: FakeCluster) -> None:
    """Responses and metadata arrive independently, and no later fetch would list the partition."""
    _propose(world)
    request = world[1].isr_queue.next_request()
    world.fence(2)
    world.fence(2, False)
    _reject(world, request)
    assert world[1].partition().isr.maximal == {1, 2}
    _reject(world)
    assert world[1].isr_queue.next_request() is None, "one unfencing allows only one retry"


@pytest.mark.parametrize("is_rejected", [True, False])
def test_high_watermark_advances_when_a_joining_replica_is_fenced(world: FakeCluster, is_rejected: bool) -> None:
    world.create_topic([1, 2, 3])
    world.elect(1, [1, 2])
    world[2].fetch(world[1], times=2)
    world[3].fetch(world[1], times=2)
    if is_rejected:
        world[1].produce("a")
        world.fence(3)
    else:
        _reject(world)
        world[1].produce("a")
    world[2].fetch(world[1], times=2)
    assert world[1].partition().high_watermark == 0
    if is_rejected:
        _reject(world)
    else:
        world.fence(3)
    assert world[1].partition().high_watermark == 1


@pytest.mark.parametrize(
    "error",
    [
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.INVALID_UPDATE_VERSION,
        ErrorCode.INVALID_REQUEST,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.NEW_LEADER_ELECTED,
    ],
)
def test_ambiguous_error_keeps_the_maximal_isr_until_metadata_arrives(world: FakeCluster, error: ErrorCode) -> None:
    _propose(world)
    assert world[1].isr_queue.next_request() is not None
    world[1].isr_queue.handle_failure(error)
    assert world[1].partition().isr.maximal == {1, 2}
    assert world[1].isr_queue.next_request() is None
    world.change(isr=[1])
    assert world[1].partition().isr.maximal == {1} or world[1].partition().isr.proposal is not None


@pytest.mark.parametrize("error", [ErrorCode.NOT_CONTROLLER, ErrorCode.REQUEST_TIMED_OUT, ErrorCode.STALE_BROKER_EPOCH])
def test_other_errors_are_retried(world: FakeCluster, error: ErrorCode) -> None:
    _propose(world)
    assert world[1].isr_queue.next_request() is not None
    world[1].isr_queue.handle_failure(error)
    assert world[1].partition().isr.maximal == {1, 2}
    assert world[1].isr_queue.next_request() is not None


def test_metadata_may_arrive_before_the_response(world: FakeCluster) -> None:
    _propose(world)
    request = world[1].isr_queue.next_request()
    assert request is not None
    response = world.handle_alter_partition(request)
    world.publish(1)
    assert world[1].partition().isr.committed == {1, 2}
    assert world[1].isr_queue.handle_response(response, 0.0) == []


def test_metadata_for_an_earlier_change_keeps_the_pending_proposal(world: FakeCluster) -> None:
    """The controller may still commit it, so dropping it could move the high watermark past an ISR member."""
    world.create_topic([1, 2, 3])
    world.elect(1, [1])
    world.metadata_blocked.add(1)
    world[2].fetch(world[1], times=2)
    world.complete_isr_change(world[1])
    world[3].fetch(world[1], times=2)
    partition = world[1].partition()
    assert partition.isr.maximal == {1, 2, 3}
    world.publish(1)
    assert partition.isr.maximal == {1, 2, 3}


def test_isr_shrink_applies_only_with_the_metadata_and_its_min_isr(world: FakeCluster) -> None:
    """With an older min.insync.replicas than the controller's, the leader would acknowledge too early."""
    world.create_topic([1, 2])
    world.replicate()
    world[1].produce("a", acks=-1)
    world.clock.advance(31)
    list(world[1].replicas.shrink_isrs_steps())
    world.metadata_blocked.add(1)
    world.commit(ConfigRecord(resource_type=4, resource_name="", name="min.insync.replicas", value="2"))
    world.complete_isr_change(world[1])
    partition = world[1].partition()
    assert partition.high_watermark == 0, "the leader's stale min.insync.replicas must not apply"
    world.metadata_blocked.clear()
    world.publish(1)
    assert (partition.isr.committed, partition.high_watermark) == ({1}, 0)


def test_response_to_a_stale_proposal_is_ignored(world: FakeCluster) -> None:
    _propose(world)
    request = world[1].isr_queue.next_request()
    assert request is not None
    proposal = world[1].proposals[0]
    world.elect(1, [1])
    response = AlterPartitionResponse.Topic.Partition(
        partition_index=0, error_code=0, leader_id=1, leader_epoch=1, isr=[1, 2], partition_epoch=9
    )
    partition = world[1].partition()
    partition.leader_state.handle_result(proposal, response, 0.0)
    assert partition.partition_epoch == 2


# --- readers ------------------------------------------------------------------------------------------------------


def test_reads_check_the_current_leader_epoch(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.elect(1, [1, 2])
    partition = world[1].partition()
    assert partition.check_epoch(0, must_lead=True) is ErrorCode.FENCED_LEADER_EPOCH
    assert partition.check_epoch(2, must_lead=True) is ErrorCode.UNKNOWN_LEADER_EPOCH
    assert partition.check_epoch(1, must_lead=True) is ErrorCode.NONE
    assert partition.check_epoch(-1, must_lead=True) is ErrorCode.NONE
    follower = world[2].partition()
    assert follower.check_epoch(1, must_lead=True) is ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert follower.check_epoch(1, must_lead=False) is ErrorCode.NONE


def test_deleting_records_raises_the_start_up_to_the_high_watermark(world: FakeCluster) -> None:
    world.create_topic([1])
    world[1].produce("a")
    world[1].produce("b")
    partition = world[1].partition()
    assert partition.delete_records(3) == (ErrorCode.OFFSET_OUT_OF_RANGE, 3)
    assert partition.delete_records(-2) == (ErrorCode.OFFSET_OUT_OF_RANGE, -1)
    assert partition.delete_records(1) == (ErrorCode.NONE, 1)
    assert partition.leader_state.low_watermark == 1
    assert partition.delete_records(-1) == (ErrorCode.NONE, 2)
    assert partition.log_start_offset == 2


def test_the_low_watermark_waits_for_live_replicas(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world[1].produce("a")
    world.replicate()
    world[1].partition().delete_records(1)
    world[1].replicas.notify_waiters(world[1].partition())
    assert world[1].partition().leader_state.low_watermark == 0
    world.replicate(rounds=2)
    assert world[2].partition().log_start_offset == 1
    assert world[1].partition().leader_state.low_watermark == 1


def test_metadata_completes_a_reassignment_whose_isr_change_is_already_applied(world: FakeCluster) -> None:
    """The AlterPartition response has the new partition epoch, but not the new replicas."""
    world.create_topic([1, 2, 3])
    partition = world[1].partition()
    known = world.image.topics.partition_by_name("t", 0)
    partition.become_leader(known._replace(replicas=(1, 2), isr=(1, 2)), 0.0)
    assert set(partition.followers) == {2}


def test_follower_was_last_caught_up_when_the_leaders_log_ended_at_its_offset() -> None:
    follower = Follower(2)
    for now, offset, leader_end, caught_up in [
        (1, 5, 5, 1),
        (2, 5, 9, 1),
        (3, 7, 12, 1),
        (4, 12, 15, 3),
        (5, 15, 15, 5),
    ]:
        follower.record_fetch(offset, 0, leader_end, 1, now)
        assert follower.last_caught_up == caught_up


def test_first_append_after_an_idle_period_removes_no_follower_from_the_isr(world: FakeCluster) -> None:
    world.create_topic([1, 2, 3])
    world.replicate()
    world.clock.advance(60)
    for follower in (2, 3):  # Its incremental fetch omits the idle partition.
        world[1].membership.last_fetch[follower] = world.clock.monotonic()
    world[1].produce("a")
    list(world[1].replicas.shrink_isrs_steps())
    assert world[1].proposals == []


@pytest.mark.parametrize("followers", [(2, 3), (3, 2)], ids=str)
def test_low_watermark_waits_for_the_slowest_follower(world: FakeCluster, followers: tuple[int, int]) -> None:
    world.create_topic([1, 2, 3])
    world[1].produce("a")
    world.replicate()
    leader = world[1].partition()
    leader.delete_records(1)
    world[1].replicas.notify_waiters(leader)
    for follower in followers:
        assert leader.leader_state.low_watermark == 0
        world[follower].fetch(world[1], times=2)
    assert leader.leader_state.low_watermark == 1
