"""Tests listing, resetting and deleting groups of every type, with third-party consumers as members."""

from __future__ import annotations

import subprocess
import sys
import time
from itertools import pairwise

import pytest

from blumfeld.client.admin.group_offsets import AtOffset, AtTime, ShiftedBy
from blumfeld.client.consumer.consumer import EARLIEST, LATEST
from blumfeld.console.forms import Form
from blumfeld.console.history import MAX_GAP_S, MAX_POINTS, STEP_S, LagHistory, curve
from blumfeld.console.pages.group import ranges
from blumfeld.console.pages.group_changes import destination
from blumfeld.console.templating import url
from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from blumfeld.testing import Cluster, Kafka, unique_name
from tests.cli.shell import blumfeld, commit
from tests.console.console_client import ConsoleClient, Page
from tests.console.readers import reading
from tests.coordinator.group.streams.members import subtopology, topology
from tests.helpers.raw import Raw
from tests.helpers.share_queues import reject_one

AN_HOUR_S = 3600


def run(command: list[str]) -> str:
    """Run a command line from a page and return its output."""
    assert command[0] == "blumfeld"
    done = subprocess.run([sys.executable, "-m", *command], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.slow
async def test_share_group_links_to_its_dead_letters_and_they_link_to_the_originals(
    console_client: ConsoleClient, kafka: Kafka, request
) -> None:
    topic, group, queue = reject_one(kafka, request)
    page = await console_client.until(f"/groups/group?id={group}", lambda page: page.soup.select("#queue a"))
    for address in (page.soup.select("#queue a")[0]["href"], f"/topics/{queue}/messages/0/0"):
        page = await console_client.get(address)
        [origin] = page.soup.select(".origin")
        assert origin.get_text() == f"rejected {topic} 0/1"
    assert "tombstone" not in page.main
    assert "poison" in (await console_client.get(origin.a["href"])).main
    await console_client.send(await console_client.get(page.soup.find("a", string="Replay …")["href"]), "Replay")
    assert [record.value for record in kafka.consume(topic)] == [b"fine", b"poison", b"poison"]


@pytest.mark.slow
async def test_groups_of_every_type_are_listed_and_described(console_client: ConsoleClient, kafka: Kafka) -> None:
    servers, prefix = kafka.bootstrap_servers, unique_name("kinds")
    topic = kafka.topic(partitions=3)
    kafka.produce(topic, "one", "two", partition=0)
    commit(servers, f"{prefix}-simple", topic, 1)
    sharer = ShareGroupHeartbeatRequest(
        group_id=f"{prefix}-share", member_id="A" * 22, member_epoch=0, rack_id=None, subscribed_topic_names=[topic]
    )
    streamer = StreamsGroupHeartbeatRequest(
        group_id=f"{prefix}-streams",
        member_id="ada",
        member_epoch=0,
        endpoint_information_epoch=0,
        rebalance_timeout_ms=60_000,
        topology=topology(subtopology("0", topic)),
        active_tasks=[],
        standby_tasks=[],
        warmup_tasks=[],
        process_id="p",
    )
    with (
        Raw(servers) as raw,
        reading(servers, f"{prefix}-classic", topic),
        reading(servers, f"{prefix}-consumer", topic, **{"group.protocol": "consumer"}),
    ):
        assert raw.ask(sharer, 1).error_code == 0
        assert raw.ask(streamer, 0).error_code == 0

        def is_whole(page: Page) -> bool:
            return [row["members"] for row in page.rows()] == ["1", "1", "1", "0", "1"]

        listed = await console_client.until(f"/groups?q={prefix}", is_whole)
        kinds = ["classic", "consumer", "share", "offsets only", "streams"]
        assert [row["type"] for row in listed.rows()] == kinds
        assert [(row["lag"], row["state"]) for row in listed.rows()][3] == ("1", "Empty")
        for kind in ("classic", "consumer"):
            url = f"/groups/group?id={prefix}-{kind}"
            page = await console_client.until(url, lambda page: f"{topic} 0–2" in page.main)
            (member,) = page.rows("members")
            assert (member["client"], member["host"], member["assignment"]) == ("ada", "127.0.0.1", f"{topic} 0–2")
            assert [(row["committed offset"], row["lag"], row["consumer"]) for row in page.rows("partitions")] == [
                ("–", "–", "ada"),
                ("–", "–", "ada"),
                ("–", "–", "ada"),
            ]
        for kind in ("share", "streams", "simple"):
            page = await console_client.get(f"/groups/group?id={prefix}-{kind}")
            assert (page.status, page.soup.h1.get_text()) == (200, f"{prefix}-{kind}")
        assert (await console_client.get(f"/groups/configs?id={prefix}-consumer&q=session")).rows()
        readers = (await console_client.get(f"/topics/{topic}/groups")).rows()
        assert (readers[0]["group"], readers[0]["lag"]) == (f"{prefix}-simple", "1")

        # A removed librdkafka member rejoins with a new member ID.
        page = await console_client.get(f"/groups/group?id={prefix}-classic")
        member = page.rows("members")[0]["member"]
        farewell = await console_client.get(f"/groups/member?id={prefix}-classic&member={member}")
        assert farewell.command[1:5] == ["groups", f"{prefix}-classic", "--remove-member", member]
        assert f"Removed {member} from the group." in (await console_client.send(farewell, "Remove member")).main
        await console_client.until(
            f"/groups/group?id={prefix}-classic", lambda page: page.rows("members") and member not in page.main
        )
    assert (await console_client.get("/groups/group?id=nobody")).status == 404
    assert (await console_client.get("/groups/group")).status == 400


@pytest.mark.slow
async def test_offsets_are_reset_as_previewed_and_the_group_is_deleted(
    console_client: ConsoleClient, kafka: Kafka
) -> None:
    servers, group = kafka.bootstrap_servers, unique_name("a group, <b>said</b> so")
    topic, other = kafka.topic(partitions=2), kafka.topic()
    ago = round((time.time() - AN_HOUR_S) * 1000)
    for value in range(5):
        kafka.produce(topic, str(value), partition=0, timestamp=ago)
    commit(servers, group, topic, 2)
    commit(servers, group, other, 0)
    home = url("groups", "group", id=group)
    page = await console_client.get(home)
    assert not page.soup.select("main b")
    row = next(row for row in page.rows("partitions") if row["topic"] == topic)
    assert (row["committed offset"], row["end offset"], row["lag"], row["time lag"]) == ("2", "5", "3", "1 h")
    link = page.soup.select_one(f"td[data-title=action] a[href*='{topic}']")["href"]
    form = await console_client.get(link)  # prefilled with the partition
    shown = await console_client.send(form, "Preview", value="4")
    assert [(row["current offset"], row["new offset"], row["new lag"]) for row in shown.rows("main")] == [
        ("2", "4", "1")
    ]
    assert kafka.committed(group)[topic, 0] == 2
    same = shown.command
    done = await console_client.send(shown, "Apply")
    assert (done.url, kafka.committed(group)[topic, 0]) == (home, 4)
    commit(servers, group, topic, 1)
    run(same)
    assert kafka.committed(group)[topic, 0] == 4

    for fields, complaint in (
        ({"to": "offset", "value": "x"}, "expected an integer"),
        ({"to": "datetime", "value": "soon"}, "is not a valid timestamp"),
        ({"to": "earliest", "places": f"{topic}:9"}, "has no partition 9"),
        ({"to": "shift", "value": "1", "places": f"{topic}:1"}, "cannot shift"),
    ):
        refused = await console_client.send(form, "Preview", **fields)
        assert refused.status >= 400
        assert complaint in refused.main
        typed = refused.form("Preview").select_one("option[selected]")
        assert typed["value"] == fields["to"]
    with reading(servers, group, topic):
        await console_client.until(home, lambda page: page.rows("members"))
        for page in (
            await console_client.send(form, "Preview"),
            await console_client.send(shown, "Apply"),
            await console_client.send(await console_client.get(f"/groups/delete?{home.partition('?')[2]}"), "Delete"),
        ):
            assert page.status == 409
            assert "must be inactive for this operation" in page.main
        assert kafka.committed(group)[topic, 0] == 4
    farewell = await console_client.get(f"/groups/delete?{home.partition('?')[2]}")
    less = await console_client.send(farewell, "Remove offsets", topic=other)
    assert f"for {other}." in less.main
    assert kafka.committed(group) == {(topic, 0): 4}
    assert "Deleted group" in (await console_client.send(farewell, "Delete")).main
    assert (await console_client.get(home)).status == 404


async def test_read_only_console_shows_groups_without_actions(
    kafka_broker: Cluster, kafka: Kafka, kafka_group: str
) -> None:
    commit(kafka.bootstrap_servers, kafka_group, kafka.topic(), 0)
    async with ConsoleClient(kafka_broker.bootstrap_servers, is_read_only=True) as reader:
        for path in ("group", "reset", "delete", "configs"):
            page = await reader.get(f"/groups/{path}?id={kafka_group}")
            assert page.status == 200
            assert not page.soup.select("form[method=post]")
            assert not page.soup.select("main a[href^='/groups/reset']")


@pytest.mark.parametrize(
    ("to", "value", "expected"),
    [
        ("earliest", "", AtTime(EARLIEST)),
        ("latest", "ignored", AtTime(LATEST)),
        ("offset", "1,000", AtOffset(1000)),
        ("shift", "-10", ShiftedBy(-10)),
        ("datetime", "1970-01-01T00:00:01", AtTime(1000)),
        ("duration", "1s", AtTime(9000)),
        ("offset", "-1", "expected an integer"),
        ("duration", "", "is not a duration"),
        ("", "", "unknown reset strategy"),
    ],
)
def test_reset_strategy_is_parsed_from_the_form(to: str, value: str, expected: object) -> None:
    form = Form({"to": to, "value": value})
    if isinstance(expected, str):
        with pytest.raises(ValueError, match=expected):
            destination(form, 10_000)
    else:
        assert destination(form, 10_000) == expected


def test_assignments_are_abbreviated_as_ranges() -> None:
    assert ranges([("b", 7), ("a", 2), ("a", 0), ("a", 1), ("a", 5)]) == "a 0–2, 5; b 7"
    assert ranges([(f"{number:02}", 0) for number in range(12)]).endswith("09 0 and 2 more topics")


def test_lag_history_is_bounded_and_has_gaps_without_samples() -> None:
    history = LagHistory()
    for second in range(0, 4 * 3600, 4):
        history.add(second, {"a": second} if second < 3600 else {"a": second, "b": 7})
    points = history.samples("a")
    assert len(points) == len(history.samples("b")) == MAX_POINTS
    assert points[-1] == (second, second)
    assert all(after[0] - before[0] >= STEP_S for before, after in pairwise(points[:-1]))
    assert [lag for _, lag in points] == [moment for moment, _ in points]
    assert (history.growth("a"), history.growth("b"), history.growth("c")) == (1, 0, None)
    history.add(second + MAX_GAP_S + 1, {"b": 0})
    assert history.samples("a") == []
    drawn = curve(history.samples("b"))
    assert drawn is not None
    assert (drawn.top, drawn.path.count("M"), drawn.path.count("L")) == (7, 2, MAX_POINTS - 2)
    assert curve([(0, 1)]) is None
    flat = curve([(0, 0), (10, 0)])
    assert flat is not None
    assert [lag for _, lag in curve([(0, 0), (10, 8185)]).lag_ticks] == [0, 5000, 10_000]
    assert curve([(0, 0), (10, 7500)]).path == "M0.0 60.0L600.0 3.8"  # the axis ends at 8,000
    assert flat.path == "M0.0 60.0L600.0 60.0"


def test_a_member_is_removed_by_the_command_line(kafka: Kafka) -> None:
    group, topic = unique_name("group"), kafka.topic()
    with reading(kafka.bootstrap_servers, group, topic, **{"group.instance.id": "ada"}):
        kafka.wait_for_assignment(group)
        refused = blumfeld("groups", group, "--remove-member", "bob", bootstrap=kafka.bootstrap_servers)
        assert f"bob is not a member of group {group}. Members: ada" in refused.stderr
    assert kafka.members(group)  # a static member stays in the group after it closes
    done = blumfeld("groups", group, "--remove-member", "ada", bootstrap=kafka.bootstrap_servers)
    assert done.stdout == "Removed member ada\n", done.stderr
    assert not kafka.members(group)
