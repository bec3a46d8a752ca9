"""Tests what `state/remove-records` does to each kind of replica."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from blumfeld.control.endpoints.records import list_end_offsets, remove_records
from blumfeld.control.node import BadRequest
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.primitives import uuid_to_text
from tests.helpers.simulated_broker import simulated_broker

TOPIC_ID = b"t" * 16
EARLIER = 1


@pytest.mark.parametrize(
    ("offsets", "is_leader", "isolated_offset", "is_advanced"),
    [
        ([9, 3], True, 3, True),
        ([9, 5], True, 5, True),
        ([9, 6], True, EARLIER, True),
        ([9, 2], True, 2, False),
        ([9, 6], False, 6, False),
        ([9, 0], True, EARLIER, False),
        ([9], True, EARLIER, False),
    ],
)
async def test_only_a_leader_deletes_and_no_consumer_skips_its_future_records(
    offsets, is_leader, isolated_offset, is_advanced
):
    log = Mock(log_end_offset=5, config=Mock(compact=False), advance_log_start_offset=Mock(return_value=ErrorCode.NONE))
    partition = Mock(topic="orders", topic_id=TOPIC_ID, index=1, log=log, log_start_offset=2)
    partition.is_leader, partition.isolated_offset = is_leader, EARLIER
    broker = Mock(time_slicer=SimpleNamespace(result_of=list), replicas=Mock(all=lambda: [partition]))
    broker.image.topics.by_id, removals = [TOPIC_ID], {"a deleted topic": [1]}
    await remove_records(Mock(broker=broker, component=lambda _: removals), offsets={uuid_to_text(TOPIC_ID): offsets})
    assert removals == {uuid_to_text(TOPIC_ID): offsets}
    assert partition.isolated_offset == isolated_offset
    assert [call.args for call in log.advance_log_start_offset.call_args_list] == [(offsets[-1],)] * is_advanced
    assert broker.replicas.notify_waiters.called == is_advanced


async def test_a_controller_only_node_rejects_the_request():
    with pytest.raises(BadRequest, match="controller-only node: send this request to a broker"):
        await remove_records(Mock(broker=None), offsets={})


@pytest.mark.slow
def test_only_a_broker_lists_end_offsets():
    with simulated_broker({}) as broker:
        broker.run(broker.create_topics("orders"))
        listed = broker.run(list_end_offsets(Mock(broker=broker.components)))
        assert "orders" in [topic["name"] for topic in listed]
        assert broker.run(list_end_offsets(Mock(broker=None))) == []
