"""Stored share partition state in the share coordinator."""

from __future__ import annotations

from blumfeld.coordinator.share import records
from blumfeld.coordinator.share.config import ShareStateConfig
from blumfeld.coordinator.share.machine import ShareMachine
from blumfeld.coordinator.share.state import ShareKey, ShareState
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
    for offset, topic_id in enumerate((HERE, GONE)):
        machine.replay(records.snapshot(ShareKey("g", topic_id, 3), ShareState(0, 1)), offset)
    for record in machine.on_loaded(0).records:
        machine.replay(record, 2)
    assert set(machine.states) == {ShareKey("g", HERE, 3)}


def test_state_that_was_stored_with_a_negative_epoch_can_still_be_written() -> None:
    machine, key = ShareMachine(MachineTimers(), ShareStateConfig(), Cluster()), ShareKey("g", HERE, 0)
    machine.replay(records.snapshot(key, ShareState(snapshot_epoch=0, state_epoch=-1)), 0)
    request = WriteShareGroupStateRequest.Topic.Partition(
        partition=0, state_epoch=-1, leader_epoch=0, start_offset=3, state_batches=[]
    )
    (record,) = machine.write(key, request, CapturedResponse(), 0).records
    assert record.value.start_offset == 3
