"""Stored share partition state in the share coordinator."""

from __future__ import annotations

import pytest

from blumfeld.coordinator.share import records
from blumfeld.coordinator.share.config import ShareStateConfig
from blumfeld.coordinator.share.machine import ShareMachine
from blumfeld.coordinator.share.state import ShareKey, ShareState
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.write_share_group_state import WriteShareGroupStateRequest
from tests.coordinator.group.harness import CapturedResponse, MachineTimers

HERE, GONE = b"h" * 16, b"g" * 16


class Cluster:
    """Fake cluster metadata with one topic."""

    def has_partition(self, topic_id: bytes, partition: int) -> bool:
        return topic_id == HERE and partition < 4

    def delete_before(self, offset: int) -> None: ...


def test_state_of_deleted_topics_is_removed_on_load() -> None:
    machine = ShareMachine(MachineTimers(), ShareStateConfig(), Cluster())
    for offset, topic_id in enumerate((HERE, GONE, b"x" * 16)):
        machine.replay(records.snapshot(ShareKey("g", topic_id, 3), ShareState(0, 1)), offset)
    for record in machine.on_loaded(0).records:
        machine.replay(record, 3)
    assert set(machine.states) == {ShareKey("g", HERE, 3)}


def test_state_that_was_stored_with_a_negative_epoch_can_still_be_written() -> None:
    machine, key = ShareMachine(MachineTimers(), ShareStateConfig(), Cluster()), ShareKey("g", HERE, 0)
    machine.replay(records.snapshot(key, ShareState(snapshot_epoch=0, state_epoch=-1)), 0)
    request = WriteShareGroupStateRequest.Topic.Partition(
        partition=0, state_epoch=-1, leader_epoch=0, start_offset=3, state_batches=[]
    )
    (record,) = machine.write(key, request, CapturedResponse(), 0).records
    assert record.value.start_offset == 3


@pytest.mark.parametrize("updates_per_snapshot", [0, 500])
@pytest.mark.parametrize(
    ("start_offset", "count", "stored_count"), [(8, 9, 5), (8, 1, 5), (10, 2, 5), (10, -1, 5), (10, 6, 6), (12, 1, 1)]
)
def test_late_write_does_not_undo_progress(start_offset, count, stored_count, updates_per_snapshot) -> None:
    config = ShareStateConfig(updates_per_snapshot=updates_per_snapshot)
    machine, key = ShareMachine(MachineTimers(), config, Cluster()), ShareKey("g", HERE, 0)
    machine.replay(records.snapshot(key, ShareState(0, 1, start_offset=10, complete_count=5)), 0)
    request = WriteShareGroupStateRequest.Topic.Partition(
        partition=0,
        state_epoch=1,
        leader_epoch=0,
        start_offset=start_offset,
        delivery_complete_count=count,
        state_batches=[],
    )
    (record,) = machine.write(key, request, CapturedResponse(), 0).records
    machine.replay(record, 1)
    assert machine.states[key].start_offset == max(start_offset, 10)
    assert machine.states[key].complete_count == stored_count


@pytest.mark.parametrize("updates_per_snapshot", [0, 500])
@pytest.mark.parametrize(("second", "error"), [((4, 5), ErrorCode.NONE), ((5, 4), ErrorCode.INVALID_REQUEST)])
def test_write_stores_all_of_its_batches_or_none(second, error, updates_per_snapshot) -> None:
    config = ShareStateConfig(updates_per_snapshot=updates_per_snapshot)
    machine, key = ShareMachine(MachineTimers(), config, Cluster()), ShareKey("g", HERE, 0)
    machine.replay(records.snapshot(key, ShareState(0, 1)), 0)
    partition, ranges = WriteShareGroupStateRequest.Topic.Partition, [(1, 2), second]
    batches = [
        partition.StateBatch(first_offset=a, last_offset=b, delivery_state=2, delivery_count=1) for a, b in ranges
    ]
    request = partition(partition=0, state_epoch=1, leader_epoch=0, start_offset=0, state_batches=batches)
    written = machine.write(key, request, CapturedResponse(), 0)
    assert written.responses[0].response.error_code == error
    for record in written.records:
        machine.replay(record, 1)
    stored = machine.read(key, 0, CapturedResponse(), 0).responses[0].response.state_batches
    assert [(batch.first_offset, batch.last_offset) for batch in stored] == ([] if error else ranges)
