"""When the member behind `consume --group` repeats a commit, and when it warns that records may be printed again."""

from __future__ import annotations

import sys
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.cli.records import group_member
from blumfeld.cli.records.group_member import PrintingMember
from blumfeld.client.consumer.group_consumer import GroupConsumer
from blumfeld.client.errors import NoBroker, NodeConnectionError, Rebalanced, RequestFailed
from blumfeld.protocol.errors import ErrorCode

REBALANCED = Rebalanced(ErrorCode.ILLEGAL_GENERATION, "committing")
CAUSES = {"rebalance": "it has rebalanced", "reader": "left a record unfinished"}


@pytest.fixture
def member(monkeypatch):
    monkeypatch.setattr(group_member, "asyncio", SimpleNamespace(sleep=AsyncMock()))
    monkeypatch.setattr(GroupConsumer, "poll", AsyncMock(return_value=[]))
    return PrintingMember(Mock(), "printers", ["orders"], SimpleNamespace(written=0, give_way=None))


@pytest.mark.parametrize(
    ("events", "shares_output", "expected"),
    [
        ("reject", False, {}),
        ("write reject", False, {1: "rebalance"}),
        ("write commit reject", False, {}),
        ("write commit write reject", False, {3: "rebalance"}),
        ("write reject poll write reject", False, {1: "rebalance"}),
        ("write reject commit write reject", False, {1: "rebalance", 4: "rebalance"}),
        ("poll stall write reject poll", False, {1: "reader"}),
        ("poll stall write reject poll", True, {3: "reader"}),
        ("stall poll", True, {1: "reader"}),
        ("stall poll commit poll write reject", True, {1: "reader", 5: "rebalance"}),
    ],
)
async def test_records_that_may_be_repeated_get_one_warning_between_two_commits(
    member, monkeypatch, capsys, events, shares_output, expected
):
    monkeypatch.setattr(group_member, "_shares_output_with_errors", lambda: shares_output)
    warnings = {}
    for index, event in enumerate(events.split()):
        if event == "write":
            member._writer.written += 1
        elif event == "stall":
            member._on_stuck()
        elif event == "poll":
            await member.poll()
        else:
            member.commit = AsyncMock(side_effect=REBALANCED if event == "reject" else None)
            assert await member.commit_written(outlasts_outage=True) is (event == "commit")
        if printed := capsys.readouterr().err:
            (warnings[index],) = [cause for cause, phrase in CAUSES.items() if phrase in printed]
    assert warnings == expected


@pytest.mark.parametrize(
    "error", [RequestFailed(ErrorCode.NOT_COORDINATOR, "committing"), NoBroker("down"), NodeConnectionError("lost")]
)
@pytest.mark.parametrize("is_retriable", [False, True])
@pytest.mark.parametrize("outlasts_outage", [False, True])
async def test_a_commit_is_repeated_only_through_an_outage_that_it_should_outlast(
    member, error, is_retriable, outlasts_outage
):
    member._cluster.retry_timeout_s.return_value = 10 if is_retriable else 0
    member.commit = AsyncMock(side_effect=[error, error, None])
    if is_retriable and outlasts_outage:
        assert (await member.commit_written(outlasts_outage=True), member.commit.await_count) == (True, 3)
        assert group_member.asyncio.sleep.await_count == 2
    else:
        with pytest.raises(type(error)):
            await member.commit_written(outlasts_outage=outlasts_outage)


@pytest.mark.parametrize("errors", ["same", "other", "closed"])
def test_errors_share_the_output_only_if_both_lead_to_one_file(monkeypatch, tmp_path, errors):
    with open(tmp_path / "same", "w") as output, open(tmp_path / errors, "w") as file, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", output)
        patch.setattr(sys, "stderr", None if errors == "closed" else file)
        assert group_member._shares_output_with_errors() is (errors == "same")
