"""Every subtopology, topic and field of a StreamsGroupHeartbeat request is validated."""

import pytest

from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.group.streams.requests import check
from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest, TaskIds
from tests.coordinator.group.streams.members import subtopology, topology

OFFSETS = [StreamsGroupHeartbeatRequest.TaskOffset(subtopology_id="0", partition=p, offset=5) for p in (0, 1)]


def join(*subtopologies, **changes):
    fields = {
        "group_id": "g",
        "member_id": "ada",
        "member_epoch": 0,
        "endpoint_information_epoch": 0,
        "rebalance_timeout_ms": 1_000,
        "topology": topology(subtopology("0", "orders"), *subtopologies),
        "active_tasks": [],
        "standby_tasks": [],
        "warmup_tasks": [],
    }
    return StreamsGroupHeartbeatRequest(**fields | changes)


def with_pattern():
    part = subtopology("1")
    part.source_topic_regex = ["u.*"]
    return part


def test_valid_request_is_accepted():
    check(join(subtopology("1", "users", changelogs=("a", "b")), task_offsets=OFFSETS, task_end_offsets=OFFSETS))


@pytest.mark.parametrize(
    ("heartbeat", "problem"),
    [
        (join(subtopology("1", "Users", "__consumer_offsets")), "internal topic __consumer_offsets"),
        (join(subtopology("1", sinks=("a", "m?"))), "topic name 'm"),
        (join(subtopology("1", repartition=("a", "r?"))), "topic name 'r"),
        (join(subtopology("1", changelogs=("a", "c?"))), "topic name 'c"),
        (join(subtopology("1", changelogs=("a", "b"), counts={"b": 3})), "changelog topic b"),
        (join(subtopology("1", *(f"{n}?" for n in range(50)))), "topic name '0"),
        (join(with_pattern()), "regular expressions"),
        (join(task_offsets=OFFSETS, task_end_offsets=OFFSETS * 2), "at most once"),
        (join(rack_id=" "), "RackId"),
        (join(standby_tasks=[TaskIds(subtopology_id="0", partitions=[0])]), "must be empty"),
    ],
)
def test_one_invalid_part_rejects_the_request(heartbeat, problem):
    with pytest.raises(RequestRejected, match=problem):
        check(heartbeat)
