"""The client reports errors for share groups where the broker, like Apache Kafka, returns an empty response."""

import pytest

from blumfeld.cli.common.session import explain_client_error
from blumfeld.client.admin.group_offsets import GroupOffsets
from blumfeld.client.errors import RequestFailed
from blumfeld.client.groups import CLASSIC, SHARE
from blumfeld.protocol.messages.list_groups import ListGroupsRequest
from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tests.helpers.simulated_kafka import simulated_kafka

NOT_FOUND = "^offsets of group couriers: GROUP_ID_NOT_FOUND: There is no such group.$"


@pytest.fixture
def kit():
    """A client of a broker with the topic orders and the empty share group couriers, which has no share state."""
    with simulated_kafka() as kit:
        kit.produce("orders", "parcel")
        assert kit.committed("couriers") == {}  # This also waits for the coordinator.
        coordinator = kit._run(kit._cluster.coordinator("couriers"))
        for epoch in (0, -1):
            request = ShareGroupHeartbeatRequest(
                group_id="couriers", member_id="ada", member_epoch=epoch, subscribed_topic_names=["missing"]
            )
            assert not kit._run(kit._cluster.broker(coordinator, request)).error_code
        yield kit


@pytest.mark.slow
def test_committed_offsets_of_a_share_group_are_an_error(kit):
    with pytest.raises(RequestFailed, match=NOT_FOUND):
        kit.committed("couriers")
    with pytest.raises(RequestFailed, match=NOT_FOUND):
        kit._run(GroupOffsets(kit._cluster, "couriers", CLASSIC).delete_offsets({"orders": [0]}))
    assert kit.committed("another") == {}


@pytest.mark.slow
def test_a_group_without_offsets_on_a_broker_that_cannot_filter_groups_by_type(kit, monkeypatch):
    send = kit._cluster.broker

    def send_to_old_broker(node, request, **options):
        if isinstance(request, ListGroupsRequest):
            options["max_version"] = 4
        return send(node, request, **options)

    monkeypatch.setattr(kit._cluster, "broker", send_to_old_broker)
    assert kit.committed("another") == {}


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("method", ["assert_committed", "assert_consumed", "wait_until_consumed"])
def test_a_wait_for_the_commit_of_a_share_group_fails_at_once(kit, method):
    with pytest.raises(RequestFailed, match=NOT_FOUND):
        getattr(kit, method)("couriers", "orders")
    assert kit.pauses == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("topic", "cause"),
    [
        ("orders", "There is no offset information to delete."),
        ("missing", "This broker has no such topic or partition."),
    ],
)
def test_deleting_offsets_of_a_group_without_share_state_is_an_error(kit, topic, cause):
    with pytest.raises(RequestFailed, match=f"^topic {topic}: UNKNOWN_TOPIC_OR_PARTITION: {cause}$"):
        kit._run(GroupOffsets(kit._cluster, "couriers", SHARE).delete_offsets({topic: None}))


@pytest.mark.slow
@pytest.mark.parametrize(("topic", "advice"), [("orders", []), ("order", ["Did you mean orders?"])])
def test_a_command_suggests_another_topic_only_if_the_given_one_is_missing(kit, topic, advice):
    with pytest.raises(RequestFailed) as raised:
        kit._run(GroupOffsets(kit._cluster, "couriers", SHARE).delete_offsets({topic: None}))
    message = kit._run(explain_client_error(kit._cluster, raised.value))
    assert message.splitlines() == [str(raised.value), *advice]
