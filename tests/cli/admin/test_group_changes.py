"""Tests `blumfeld groups GROUP --reset` and `--delete`."""

from __future__ import annotations

import pytest

from blumfeld.cli.admin.group_changes import duration, moment
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.messages.share_group_describe import ShareGroupDescribeRequest
from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from blumfeld.testing import Kafka, unique_name
from tests.cli.shell import Shell, commit
from tests.helpers.raw import Raw
from tests.helpers.waiting import wait_until


@pytest.fixture
def read(shell: Shell, kafka: Kafka) -> tuple[str, str]:
    """A group and a topic. The group has consumed two of the five records in partition 0."""
    topic, group = kafka.topic(partitions=2), unique_name("group")
    kafka.produce(topic, *[b"%d" % n for n in range(5)], partition=0)
    commit(shell.servers, group, topic, 2)
    return group, topic


@pytest.mark.parametrize(
    ("where", "offset"),
    [
        (("--to-earliest",), 0),
        (("--to-latest",), 5),
        (("--to-current",), 2),
        (("--to-offset", "3"), 3),
        (("--to-offset", "99"), 5),
        (("--shift-by", "-1"), 1),
        (("--shift-by", "-9"), 0),
        (("--by-duration", "PT1H"), 0),
        (("--by-duration", "0s"), 5),
        (("--to-datetime", "2020-01-31T18:00:00.000"), 0),
        (("--to-datetime", "2100-01-31"), 5),
    ],
)
def test_reset_is_previewed_and_applied_with_execute(
    shell: Shell, kafka: Kafka, read: tuple[str, str], where: tuple[str, ...], offset: int
) -> None:
    group, topic = read
    expected = f"topic\tpartition\tcommitted\tnew offset\tlag\n{topic}\t0\t2\t{offset}\t{5 - offset}\n"
    assert shell("groups", group, "--reset", *where) == expected
    assert kafka.committed(group) == {(topic, 0): 2}
    assert shell("groups", group, "--reset-offsets", *where, "--execute") == expected
    assert kafka.committed(group) == {(topic, 0): offset}


def test_reset_works_for_selected_partitions_and_for_a_new_group(
    shell: Shell, kafka: Kafka, read: tuple[str, str]
) -> None:
    group, topic = read
    moved = {"topic": topic, "partition": 1, "committed": "-", "new_offset": 0, "lag": 0}
    assert shell.json("groups", group, "--reset", "--to-latest", "--topic", f"{topic}:1", "--execute") == [moved]
    assert kafka.committed(group) == {(topic, 0): 2, (topic, 1): 0}
    another = unique_name("group")
    shell("groups", another, "--reset", "--to-offset", "4", "--topic", topic, "--execute")
    assert kafka.committed(another) == {(topic, 0): 4, (topic, 1): 0}


def test_offsets_and_groups_are_deleted(shell: Shell, kafka: Kafka, read: tuple[str, str]) -> None:
    group, topic = read
    assert shell("groups", group, "--delete", "--topic", topic) == f"Deleted the offsets of group {group} for {topic}\n"
    assert kafka.committed(group) == {}
    commit(shell.servers, group, topic, 2)
    assert shell.json("groups", group, "--delete") == [{"deleted": group, "topics": []}]
    assert f"Group {group} does not exist" in shell.fails("groups", group, "--delete")


@pytest.mark.slow
def test_share_group_offsets_are_reset_and_deleted(shell: Shell, kafka: Kafka) -> None:
    topic, group = kafka.topic(), unique_name("group")
    kafka.produce(topic, "one", "two")
    with Raw(shell.servers) as raw:
        raw.ask(FindCoordinatorRequest(key=group), 1)  # creates the offsets topic
        describe = ShareGroupDescribeRequest(group_ids=[group], include_authorized_operations=False)
        wait_until(lambda: raw.ask(describe, 1).groups[0].error_code == ErrorCode.GROUP_ID_NOT_FOUND)
        for epoch in (0, -1):
            heartbeat = ShareGroupHeartbeatRequest(
                group_id=group, member_id="A" * 22, member_epoch=epoch, rack_id=None, subscribed_topic_names=[topic]
            )
            assert raw.ask(heartbeat, 1).error_code == 0
            if not epoch:
                message = shell.fails("groups", group, "--reset", "--to-earliest", "--topic", topic)
                assert f"group {group} has 1 member and must be inactive" in message
                assert f"group {group} has members" in shell.fails("groups", group, "--delete")
    shell("groups", group, "--reset", "--to-offset", "1", "--topic", topic, "--execute")
    assert [(row["start"], row["lag"]) for row in shell.json("groups", group)] == [(1, 1)]
    assert [row["new_offset"] for row in shell.json("groups", group, "--reset", "--shift-by", "-1")] == [0]
    assert "whole topics" in shell.fails("groups", group, "--delete", "--topic", f"{topic}:0")
    shell("groups", group, "--delete", "--topic", topic)
    assert shell.json("groups", group) == []
    assert shell("groups", group, "--delete") == f"Deleted group {group}\n"


def test_active_group_cannot_be_reset_or_deleted(shell: Shell, kafka: Kafka, read: tuple[str, str]) -> None:
    from confluent_kafka import Consumer

    group, topic = read
    member = Consumer({"bootstrap.servers": shell.servers, "group.id": group, "enable.auto.commit": False})
    member.subscribe([topic])
    try:
        kafka.wait_until(lambda: member.poll(0.1) is not None, "the member consumes a record", 30)
        for options in (("--reset", "--to-latest"), ("--reset", "--to-latest", "--execute")):
            assert f"group {group} has 1 member and must be inactive" in shell.fails("groups", group, *options)
        assert f"group {group} has members" in shell.fails("groups", group, "--delete")
    finally:
        member.close()
    assert kafka.committed(group) == {(topic, 0): 2}


@pytest.mark.slow
def test_invalid_option_combinations_are_rejected(shell: Shell, kafka: Kafka, read: tuple[str, str]) -> None:
    group, topic = read
    for options, message in (
        (("--reset",), "--reset requires exactly one target: one of --to-earliest, --to-latest"),
        (("--to-earliest", "--to-latest"), "--to-earliest or --to-latest, not both"),
        (("--delete", "--to-latest"), "--delete cannot be combined with --to-latest"),
        (("--to-latest", "--execute", "--dry-run"), "--execute cannot be combined with --dry-run"),
        (("--to-latest", "--topic", f"{topic}:x"), "expected TOPIC or TOPIC:0,2"),
        (("--to-latest", "--topic", f"{topic}:7"), "has no partition 7"),
        (("--to-latest", "--topic", "absent"), "no such topic"),
        (
            ("--shift-by", "1", "--topic", f"{topic}:1"),
            f"cannot shift {topic}-1: group {group} has no committed offset",
        ),
        (("--by-duration", "soon"), "'soon' is not a duration such as PT1H30M"),
        (("--by-duration", "P1M"), "'P1M' uses months or years"),
        (("--to-datetime", "soon"), "'soon' is not a valid timestamp"),
    ):
        assert message in " ".join(shell.fails("groups", group, *options).split())
    assert "Missing GROUP" in shell.fails("groups", "--reset", "--to-latest")
    assert f"Did you mean {group}" in shell.fails("groups", f"{group}x", "--reset", "--to-latest")
    assert kafka.committed(group) == {(topic, 0): 2}


def test_timestamps_and_durations_use_apache_kafka_syntax() -> None:
    assert moment("1970-01-01T00:00:01.500") == moment("1970-01-01T01:00:01.500+01:00") == 1500
    assert [duration(text) for text in ("PT1H30M", "P1DT1S", "90m", "PT0.5S")] == [
        5_400_000,
        86_401_000,
        5_400_000,
        500,
    ]
