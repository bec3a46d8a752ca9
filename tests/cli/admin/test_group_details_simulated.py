"""The offsets, backlogs and ages that `blumfeld groups` shows in each format, against a simulated broker."""

from __future__ import annotations

import asyncio
import json
import re

import pytest

from blumfeld.cli.admin import group_details
from blumfeld.client.admin.group_offsets import GroupOffsets, OffsetReset
from blumfeld.client.admin.lag import PartitionLag
from blumfeld.client.consumer.consumer import EARLIEST
from blumfeld.client.consumer.group_consumer import GroupConsumer
from tests.cli.simulated_records import simulated_commands


@pytest.fixture(scope="module")
def cli():
    with simulated_commands() as commands, pytest.MonkeyPatch.context() as patch:
        patch.setenv("COLUMNS", "200")
        yield commands


def commit(cli, group, topic, offset):
    """Commit an offset of partition 0."""
    cli.kafka.universe.run(GroupOffsets(cli.client, group, "").reset([OffsetReset(topic, 0, -1, offset, 0)]))


def rows_of(result, first_cell):
    assert result.code == 0, result
    return [cells[1:] for cells in map(str.split, result.out.splitlines()) if cells[:1] == [first_cell]]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("committed", "is_purged", "deleted"), [(0, False, 0), (0, True, 3), (2, True, 1), (3, True, 0)]
)
def test_only_a_terminal_shows_how_much_of_the_lag_is_deleted(cli, committed, is_purged, deleted):
    topic = cli.topic("abc")
    commit(cli, topic, topic, committed)
    if is_purged:
        assert cli.run("topics", "purge", topic).code == 0
    shown = cli.run("groups", topic, terminal=True).out
    assert re.findall(r"start offset (\d+), .* (\S+) deleted", shown) == ([("3", str(deleted))] if deleted else [])
    assert cli.run("groups", topic).screen[1:] == [f"{topic}\t0\t{committed}\t3\t{3 - committed}"]
    assert json.loads(cli.run("groups", topic, "--json", terminal=True).out)[0]["lag"] == 3 - committed


@pytest.mark.slow
def test_a_partition_without_a_commit_gets_a_row_only_on_a_terminal_or_with_verbose(cli):
    topic = cli.topic("a", "bc")
    commit(cli, topic, topic, 1)
    plain = cli.run("groups", topic)
    assert rows_of(plain, topic) == [["0", "1", "1", "0"]]
    assert "omits 1 partition(s) without a committed offset (backlog: 2)" in plain.err
    rows = [["0", "1", "1", "0", "-"], ["1", "-", "2", "-", "2"]]
    verbose, on_terminal = cli.run("groups", topic, "--verbose"), cli.run("groups", topic, terminal=True)
    assert (rows_of(verbose, topic), verbose.err) == (rows, "")
    assert (rows_of(on_terminal, topic), on_terminal.err) == ([["Empty"], *([*row, "-"] for row in rows)], "")


@pytest.mark.slow
def test_the_backlog_of_a_group_that_has_never_committed_is_that_of_its_assignment(cli):
    topic, run = cli.topic("a", "bc"), cli.kafka.universe.run
    member = GroupConsumer(cli.client, topic, [topic], reset=EARLIEST)
    try:
        assert run(member.poll(timeout_s=10))
        (row,) = json.loads(cli.run("groups", "--topic", topic, "--verbose", "--json").out)
        assert (row["members"], row["backlog"]) == (1, 3)
        assert [row["backlog"] for row in json.loads(cli.run("groups", topic, "--verbose", "--json").out)] == [1, 2]
    finally:
        run(member.close())


@pytest.mark.slow
def test_a_selection_of_topics_limits_the_groups_and_their_totals(cli):
    selected, other = cli.topic("abc", "d"), cli.topic("abcde", "fg")
    for group, topic in (("both", selected), ("both", other), ("other", other)):
        commit(cli, group, topic, 1)

    def totals(*options):
        rows = json.loads(cli.run("groups", "--json", *options).out)
        return {row["group"]: (row["lag"], row.get("backlog")) for row in rows if row["group"] in ("both", "other")}

    assert totals() == {"both": (6, None), "other": (4, None)}
    assert totals("--verbose") == {"both": (6, 3), "other": (4, 2)}
    assert totals("--topic", selected) == {"both": (2, None)}
    assert totals("--verbose", "--topic", selected) == {"both": (2, 1)}
    assert rows_of(cli.run("groups", "--topic", selected, terminal=True), "both")[0][-2:] == ["2", "1"]


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(("committed", "age_s"), [(0, 5), (1, 2), (2, None)])
def test_only_verbose_json_has_the_age_of_the_first_uncommitted_record(cli, committed, age_s):
    topic, run = cli.topic("a"), cli.kafka.universe.run
    run(asyncio.sleep(3))
    run(cli.append(topic, 0, "b"))
    commit(cli, topic, topic, committed)
    run(asyncio.sleep(2))
    age_ms = json.loads(cli.run("groups", topic, "--json", "--verbose").out)[0]["oldest_unread_ms"]
    assert (age_ms and age_ms // 1000) == age_s
    assert "oldest_unread_ms" not in cli.run("groups", topic, "--json").out


@pytest.mark.parametrize(
    ("lag", "found", "in_json", "in_table"),
    [
        (4, {"next_ms": 7_000}, 3_000, "3 s"),
        (4, {"next_ms": 11_000}, 0, "0 s"),  # the producer's clock is ahead
        (4, {}, None, "unknown"),
        (4, None, None, "unknown"),
        (1, {"has_only_markers": True}, None, "-"),
        (0, {}, None, "-"),
        ("-", None, None, "-"),
        ("unknown", None, "unknown", "unknown"),
        ("unknown", {}, "unknown", "unknown"),
    ],
)
def test_an_age_that_is_unknown_differs_from_none(capsys, lag, found, in_json, in_table):
    without_age = PartitionLag("orders", 0, 5, 9, 9, 4, None, None)
    unread = {} if found is None else {("orders", 0): without_age._replace(**found)}

    def printed(*, as_json):
        rows, columns = [["orders", 0, lag]], ["topic", "partition", "lag"]
        group_details._show_with_ages(rows, columns, "", unread=unread, now_ms=10_000, as_json=as_json)
        return capsys.readouterr().out

    assert json.loads(printed(as_json=True))[0]["oldest_unread_ms"] == in_json
    assert printed(as_json=False).endswith(f"\t{in_table}\n")


@pytest.mark.slow
@pytest.mark.parametrize(("name", "code", "text"), [("", 2, "GROUP is empty"), ("list", 0, "")])
def test_an_empty_name_and_list_mean_a_group_only_if_it_exists(name, code, text):
    with simulated_commands() as cli:
        topic = cli.topic("abc")
        before = cli.run("groups", name, "--json")
        assert (before.code, text in before.err) == (code, True)
        commit(cli, name, topic, 1)
        assert [(row["topic"], row["lag"]) for row in json.loads(cli.run("groups", name, "--json").out)] == [(topic, 2)]
