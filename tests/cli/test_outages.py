"""Tests of what every read-only command and Kafka tool prints during an outage, in simulated time."""

from __future__ import annotations

import asyncio
import json
import re
import sys
from contextlib import ExitStack
from functools import cache
from importlib import import_module
from typing import NamedTuple
from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.cli.admin import group_details
from blumfeld.cli.common import gap_output
from blumfeld.cli.common.gap_output import print_gaps
from blumfeld.cli.common.session import explain_client_error
from blumfeld.cli.kafka_tools import TOOLS, console_consumer
from blumfeld.cli.main import COMMANDS
from blumfeld.client.admin.configs import Configs
from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.share_groups import Position
from blumfeld.client.admin.transactions import Transactions
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import (
    HandshakeFailed,
    LoginFailed,
    NoController,
    NodeConnectionError,
    OutOfReach,
    RequestFailed,
    WrongCluster,
)
from blumfeld.client.groups import Groups
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from tests.helpers.outages import (
    DELETED_TOPIC,
    HEALTHY,
    NO_CONTROLLER,
    NO_COORDINATOR,
    NO_LEADER,
    STATES,
    outage,
)

AT_ONCE_S = 3
RETRIES_S = 30
PROBES_S = 6
"""The time for the last requests, and for asking whether there is a controller."""


class Gap(NamedTuple):
    """An incomplete answer: the exit code of 0.10.0, and what standard error names."""

    code: int
    names: tuple[str, ...]


def fails(*names):
    return Gap(1, names)


def warns(*names):
    return Gap(0, names)


def offline(gap):
    return dict.fromkeys((NO_LEADER, NO_COORDINATOR, NO_CONTROLLER), gap)


GROUPS, TRANSACTIONS, CONTROLLER = "__consumer_offsets-0", "__transaction_state-0", "active controller"
LISTED = {NO_COORDINATOR: warns(GROUPS), NO_CONTROLLER: fails("broker 2", CONTROLLER)}
ALL_LAGS = {
    NO_LEADER: fails("notes-1"),
    NO_COORDINATOR: fails("notes-1", GROUPS),
    DELETED_TOPIC: warns("old-0", "archiver"),
    NO_CONTROLLER: fails("notes-1", "broker 2", CONTROLLER),
}
REPORTS = {
    "groups": ALL_LAGS,
    "groups list --verbose": ALL_LAGS,
    "groups --topic orders": LISTED,
    "groups billing-1 --verbose": {},
    "groups billing-2": {NO_CONTROLLER: fails("broker 2", CONTROLLER)},
    "groups billing-3": {NO_COORDINATOR: fails("coordinator of group billing-3")},
    "groups reader": offline(fails("notes-1")),
    "groups reader --members": {},
    "groups reader --export": {},
    "groups archiver": {DELETED_TOPIC: warns("old-0")},
    "groups worker": offline(fails("notes-1")),
    "groups worker --dead-letters": offline(fails("notes-1")),
    "transactions": {
        NO_LEADER: warns("notes-1"),
        NO_COORDINATOR: warns("notes-1", TRANSACTIONS),
        NO_CONTROLLER: fails("notes-1", "broker 2"),
    },
    "transactions transfers": {
        NO_LEADER: warns("notes-1"),
        NO_COORDINATOR: warns("notes-1", GROUPS),
        NO_CONTROLLER: fails("notes-1", "broker 2"),
    },
    "describe notes --verbose": offline(warns("notes-1")),
    "describe orders --json": {},
    "topics list": {},
    "brokers list": {NO_CONTROLLER: warns("broker 2", CONTROLLER)},
    "brokers describe 1": {},
    "quorum": {NO_CONTROLLER: fails(CONTROLLER)},
    "features": {},
    "users list": {},
    "quotas list": {},
    "config --group reader": {},
    "consume orders --from-start": {},
    "kafka-consumer-groups --list": LISTED,
    "kafka-consumer-groups --describe --all-groups": ALL_LAGS,
    "kafka-consumer-groups --describe --group billing-1": {},
    "kafka-consumer-groups --describe --group reader --state": {},
    "kafka-get-offsets --topic notes": offline(warns("notes-1")),
    "kafka-topics --describe": {},
    "kafka-configs --describe --entity-type groups": LISTED,
    "kafka-configs --describe --entity-type groups --entity-name reader": {},
    "kafka-configs --describe --entity-type brokers": {NO_CONTROLLER: fails("broker 2")},
    "kafka-broker-api-versions": {NO_CONTROLLER: fails("broker 2")},
    "kafka-cluster cluster-id": {},
    "kafka-console-consumer --topic notes --from-beginning --max-messages 10": offline(warns("notes-1")),
}
"""The gaps of each command line, by state. In every other state, its answer is complete."""
QUICK_RETRY = (NO_LEADER, "groups worker --dead-letters")
"""The one report whose retries `make test` runs."""
UNCHANGED = ("acls list", "kafka-acls --list", "doctor", "kafka-metadata-quorum describe --status")
"""Commands that print nothing by halves. A test below has their exit codes."""
NOT_REPORTS = {
    "changes the cluster": """produce clone reassign decommission elect-leaders kafka-console-producer topics:create
        topics:alter topics:delete topics:purge brokers:alter acls:add acls:remove users:set users:remove quotas:set
        quotas:remove""",
    "runs or inspects local nodes": """up down status logs run console registry format token crash-test health dump-log
        recover completion kafka-storage kafka-server-start zookeeper-server-start""",
    "uses a control port or the registry": "fault snapshot clock schemas",
    "only waits for a port or for brokers": "cub nc",
}


@pytest.fixture(scope="module")
def clusters():
    """Return a function that returns the shared cluster of a state."""
    with ExitStack() as stack:
        yield cache(lambda state: stack.enter_context(outage(state)))


def test_every_command_is_classified():
    known = {name for names in NOT_REPORTS.values() for name in names.split()}
    for words in map(str.split, (*REPORTS, *UNCHANGED)):
        known.add(":".join(words[:2]) if _subcommands(words[0]) else words[0])
    for name in {*COMMANDS, *TOOLS} - known:
        assert _subcommands(name), f"add {name} to REPORTS or NOT_REPORTS"
        assert {f"{name}:{each}" for each in _subcommands(name)} <= known


def _subcommands(name):
    return getattr(import_module(COMMANDS[name][0]).command, "commands", {}) if name in COMMANDS else {}


def report_cases():
    """Yield each state with each line. Retries and elections that cannot succeed take long to simulate."""
    for state in STATES:
        for line, gaps in REPORTS.items():
            retries = state in gaps and (gaps[state].code != 0 or line.startswith("kafka-get-offsets"))
            is_slow = state == NO_CONTROLLER or (retries and (state, line) != QUICK_RETRY)
            yield pytest.param(state, line, marks=pytest.mark.slow if is_slow else ())


@pytest.mark.parametrize(("state", "line"), list(report_cases()))
def test_a_report_is_complete_at_once_or_names_its_gaps(clusters, state, line):
    done, gap = clusters(state).run(line), REPORTS[line].get(state)
    assert "being elected" not in done.err
    assert "advertised.listeners" not in done.err
    if gap is None:
        assert (done.code, done.seconds < AT_ONCE_S) == (0, True), done
        assert "Cannot read" not in done.err
        assert "unknown" not in done.out.split()
    else:
        assert (done.code, done.seconds < RETRIES_S + PROBES_S) == (gap.code, True), done
        assert [name for name in gap.names if name not in done.err] == []
        assert done.out or line.startswith(("quorum", "groups billing")), "only a report of one thing may be empty"


@pytest.mark.slow
@pytest.mark.parametrize("state", STATES)
def test_checks_and_missing_names_keep_their_exit_codes(clusters, state):
    run = clusters(state).run
    assert [run(line).code for line in UNCHANGED] == [1, 1, state != DELETED_TOPIC, state == NO_CONTROLLER]
    for line in ("groups missing", "transactions missing", "describe missing", "groups --topic missing"):
        done = run(line)
        assert (done.code, done.out) == (1, "")
        assert "does not exist" in done.err or "no such topic" in done.err


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["topics", "brokers"])
def test_a_missing_name_is_not_a_gap(clusters, kind):
    done = clusters(DELETED_TOPIC).run(f"kafka-configs --describe --all --entity-type {kind} --entity-name 9")
    assert (done.code, done.err) == (1, "")
    assert done.out.startswith("Error while executing the command")


@pytest.mark.parametrize(
    ("state", "kind", "name", "is_missing"),
    [
        (DELETED_TOPIC, "topics", "orders", False),
        (DELETED_TOPIC, "topics", "missing", True),
        (DELETED_TOPIC, "brokers", "1", False),
        (DELETED_TOPIC, "brokers", "9", True),
        (DELETED_TOPIC, "groups", "reader", False),
        (DELETED_TOPIC, "groups", "missing", True),
        (NO_COORDINATOR, "topics", "missing", True),
        (NO_COORDINATOR, "groups", "billing-3", False),
    ],
)
def test_kafka_configs_calls_a_name_missing_only_if_no_gap_can_hide_it(clusters, state, kind, name, is_missing):
    done = clusters(state).run(f"kafka-configs --describe --entity-type {kind} --entity-name {name}")
    missing = f"The {kind[:-1]} '{name}' doesn't exist and doesn't have dynamic config.\n"
    assert (done.code, done.out) == (0, missing if is_missing else f"Dynamic configs for {kind[:-1]} {name} are:\n")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("state", "expected"),
    [
        (NO_LEADER, {}),
        (NO_COORDINATOR, {"billing-3": None}),
        (DELETED_TOPIC, {"archiver": 8, "reader": 9, "worker": 21}),
        (NO_CONTROLLER, {"billing-2": None}),
    ],
)
def test_a_total_lag_is_right_or_unknown(clusters, state, expected):
    lags = {"archiver": 18, "billing-1": 8, "billing-2": 8, "billing-3": 8, "reader": "unknown", "worker": "unknown"}
    rows = json.loads(clusters(state).run("groups --json").out)
    assert {row["group"]: row["lag"] for row in rows} == {name: lag for name, lag in (lags | expected).items() if lag}


@pytest.mark.parametrize(
    ("state", "line", "pattern", "expected"),
    [
        (DELETED_TOPIC, "kafka-broker-api-versions", r"\(id: (\d)", "1 2 3"),
        (NO_LEADER, "kafka-broker-api-versions", r"\(id: (\d)", "1 2"),
        (NO_LEADER, "kafka-configs --describe --entity-type brokers", r"for broker (\d)", "1 2"),
        (NO_LEADER, "kafka-configs --describe --entity-type topics", r"for topic ([a-z]+)", "ledger notes old orders"),
        (NO_COORDINATOR, "kafka-configs --describe --entity-type groups", r"billing-(\d)", "1 2"),
        (NO_COORDINATOR, "kafka-consumer-groups --list", r"\S+", "archiver billing-1 billing-2 reader"),
        (DELETED_TOPIC, "kafka-consumer-groups --describe --group archiver", r" (o\w+) ", "old orders"),
        (DELETED_TOPIC, "groups archiver", r"o\w+\t0.*", "old 0 0 - - orders 0 3 11 8"),
        (DELETED_TOPIC, "groups --topic notes", r"\n(\S+)", "reader worker"),
        (NO_LEADER, "kafka-get-offsets --topic notes", r"\S+", "notes:0:10"),
        (NO_LEADER, "transactions transfers", r"\n(.+)", "notes 1 unknown unknown orders 0 10 -"),
        (NO_COORDINATOR, "transactions", r"\n(\S+)", "payments transfers"),
    ],
)
def test_a_report_has_all_that_can_be_read(clusters, state, line, pattern, expected):
    assert " ".join(re.findall(pattern, clusters(state).run(line).out)).split() == expected.split()


@pytest.mark.parametrize(
    ("line", "seconds"),
    [
        ("groups reader", RETRIES_S),
        ("topics", 0),
        ("describe notes", 0),
        ("kafka-console-consumer --topic notes --from-beginning --max-messages 10", 0),
    ],
)
def test_a_lookup_that_only_adds_a_detail_is_not_retried(clusters, line, seconds):
    assert round(clusters(NO_LEADER).run(line, terminal=True).seconds) == seconds


@pytest.mark.slow
def test_each_format_has_its_own_mark_for_an_unknown_number(clusters):
    run = clusters(NO_LEADER).run
    rows = json.loads(run("groups reader --json").out)
    assert [(row["committed"], row["end"], row["lag"]) for row in rows] == [(10, 10, 0), (2, "unknown", "unknown")]
    assert [row["lag"] for row in json.loads(run("groups worker --json").out)] == [10, "unknown"]
    assert [row["end"] for row in json.loads(run("describe notes --json").out)["partitions"]] == [10, None]
    rows = json.loads(run("transactions transfers --json").out)["partitions"]
    assert [(row["topic"], row["first_offset"], row["waiting"]) for row in rows] == [
        ("notes", None, None),
        ("orders", 10, []),
    ]
    lines = run("kafka-consumer-groups --describe --group reader").out.splitlines()
    assert [line.split()[2:6] for line in lines[2:]] == [["0", "10", "10", "0"], ["1", "2", "-", "-"]]


@pytest.mark.quick_sample(one_in=5)
@pytest.mark.parametrize(
    ("start", "lags", "expected"),
    [
        (-1, [-1], ["-", "-"]),
        (4, [6], [4, 6]),
        (0, [0], [0, 0]),
        (0, [-1, 10], [0, 10]),
        (0, [-1, -1], [0, "unknown"]),
    ],
    ids=["not started", "behind", "caught up", "a leader was elected meanwhile", "the coordinator lacks the end"],
)
def test_the_lag_of_a_share_group_is_unknown_only_with_a_gap(clusters, monkeypatch, start, lags, expected):
    positions = AsyncMock(side_effect=[[Position("notes", 0, start, lag, 0)] for lag in lags])
    monkeypatch.setattr(group_details, "positions", positions)
    done = clusters(DELETED_TOPIC).run("groups worker --json")
    assert [[row["start"], row["lag"]] for row in json.loads(done.out)] == [expected]
    assert (done.code, "notes-0" in done.err) == (0, "unknown" in expected)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("group", "queue", "heading"),
    [
        ("worker", "notes", "worker  Empty  dead letter queue: 'notes'"),
        ("worker", "", "worker  Empty"),
        ("reader", "notes", "reader  Empty"),  # any group can have the config
    ],
)
def test_only_a_share_group_is_shown_with_a_dead_letter_queue(clusters, monkeypatch, group, queue, heading):
    monkeypatch.setattr(group_details, "visible_queue_topic", AsyncMock(return_value=queue))
    assert clusters(DELETED_TOPIC).run(f"groups {group}", terminal=True).out.splitlines()[0] == heading


@pytest.mark.parametrize(("option", "code"), [("", 1), ("--state", 0), ("--members", 0)])
def test_only_the_table_of_offsets_depends_on_the_offsets(clusters, monkeypatch, option, code):
    denied = RequestFailed(ErrorCode.TOPIC_AUTHORIZATION_FAILED, "topic notes")
    monkeypatch.setattr(Groups, "committed", AsyncMock(side_effect=denied))
    assert clusters(DELETED_TOPIC).run(f"kafka-consumer-groups --describe --group reader {option}").code == code


@pytest.mark.slow
def test_kafka_configs_omits_only_the_resource_that_it_cannot_read(clusters, monkeypatch):
    cluster, describe = clusters(DELETED_TOPIC), Configs.describe

    async def fail_for_broker_2(configs, kind, name):
        if name == "2":
            raise RequestFailed(ErrorCode.REQUEST_TIMED_OUT, "describing configs")
        return await describe(configs, kind, name)

    monkeypatch.setattr(Configs, "describe", fail_for_broker_2)
    done = cluster.run("kafka-configs --describe --entity-type brokers")
    assert (done.code, re.findall(r"for broker (\d)", done.out), "broker 2" in done.err) == (1, ["1", "3"], True)


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("has_failed", [False, True])
def test_an_empty_table_says_whether_the_offsets_could_be_read(clusters, monkeypatch, has_failed):
    failure = RequestFailed(ErrorCode.COORDINATOR_NOT_AVAILABLE, "group worker") if has_failed else None
    monkeypatch.setattr(group_details, "positions", AsyncMock(side_effect=failure, return_value=[]))
    done = clusters(DELETED_TOPIC).run("groups worker", terminal=True)
    assert (done.code, "has not consumed" in done.out + done.err) == (has_failed, not has_failed)


@pytest.mark.slow
@pytest.mark.parametrize("line", ["groups", "groups reader", "groups worker", "topics", "describe notes"])
def test_a_terminal_shows_the_gap_too(clusters, line):
    done = clusters(NO_LEADER).run(line, terminal=True)
    assert done.has_row("unknown")
    assert "notes-1" in done.err


@pytest.mark.slow
def test_a_missing_coordinator_gives_no_verdict(clusters):
    cluster = clusters(NO_COORDINATOR)
    assert "does not exist" not in cluster.run("groups billing-3").err
    assert "Hanging" not in cluster.run("transactions").out
    with pytest.raises(RequestFailed, match=TRANSACTIONS):  # `--abort` of a producer ID relies on this
        cluster.universe.run(Transactions(cluster.client).hanging())


def test_a_dead_broker_is_not_up_without_a_controller(clusters):
    done = clusters(NO_CONTROLLER).run("brokers --json")
    assert [row["state"] for row in json.loads(done.out)] == ["up", "unknown", "down"]
    assert gap_output.NO_CONTROLLER in done.err


@pytest.mark.quick_sample(one_in=4)
@pytest.mark.parametrize("error", [WrongCluster, HandshakeFailed, LoginFailed, ProtocolError])
def test_brokers_are_listed_whatever_answers_at_an_advertised_address(clusters, monkeypatch, error):
    cluster, send = clusters(DELETED_TOPIC), ClusterClient.broker

    async def refuse_broker_2(client, node, *arguments, **options):
        if node == 2:
            raise error("refused")
        return await send(client, node, *arguments, **options)

    monkeypatch.setattr(ClusterClient, "broker", refuse_broker_2)
    done = cluster.run("brokers --json")
    assert (done.code, [row["state"] for row in json.loads(done.out)]) == (0, ["up"] * 3)
    assert done.err == "Warning: Cannot read the state of broker 2: refused\n"


ADVICE = {"controllers": gap_output.NO_CONTROLLER, "listeners": "advertised.listeners", "brokers": "blumfeld brokers"}


@pytest.mark.parametrize(
    ("error", "with_controller", "without_controller"),
    [
        (OutOfReach("broker 2"), ["listeners"], ["controllers"]),
        (RequestFailed(ErrorCode.REQUEST_TIMED_OUT, "creating a topic"), [], ["controllers"]),
        (NoController("creating a topic"), [], []),  # its own message has the cause
        (RequestFailed(ErrorCode.LEADER_NOT_AVAILABLE, "notes-1"), ["brokers"], ["brokers"]),
        (RequestFailed(ErrorCode.COORDINATOR_NOT_AVAILABLE, "group reader"), ["brokers"], ["brokers"]),
        (RequestFailed(ErrorCode.INVALID_CONFIG, "creating a topic"), [], []),
        (WrongCluster("broker 2"), [], []),
    ],
)
async def test_an_error_blames_the_controllers_only_if_none_responds(
    monkeypatch, error, with_controller, without_controller
):
    for failure, expected in ((None, with_controller), (NoController("the quorum"), without_controller)):
        monkeypatch.setattr("blumfeld.client.admin.nodes.request_quorum", AsyncMock(side_effect=failure))
        message = await explain_client_error(Mock(), error)
        assert message.startswith(str(error))
        assert [name for name, phrase in ADVICE.items() if phrase in message] == expected


@pytest.mark.parametrize("closed", ["stdout", "stderr"])
def test_gaps_survive_a_closed_stream_and_stay_out_of_the_report(clusters, capsys, monkeypatch, closed):
    cluster = clusters(NO_LEADER)
    gaps = Gaps(cluster.client)
    gaps.note("the offsets", "there is no leader")
    with monkeypatch.context() as patch:
        patch.setattr(sys, closed, None)  # as after `>&-` or `2>&-`
        assert cluster.universe.run(print_gaps(gaps)) == 0
    out, err = capsys.readouterr()
    assert (out, "no leader" in err) == ("", closed == "stdout")


@pytest.mark.slow
def test_exports_resets_and_the_test_kit_are_all_or_nothing(clusters):
    cluster = clusters(NO_LEADER)
    for line in ("consume notes --from-start", "groups reader --reset --to-earliest --execute"):
        done = cluster.run(line)
        assert (done.code, done.out) == (1, "")
        assert "being elected" not in done.err
    assert cluster.run("groups reader --export").out.split() == ["notes,0,10", "notes,1,2"]
    with pytest.raises(RequestFailed, match="notes-1"):
        cluster.universe.run(Groups(cluster.client).summaries())


@pytest.mark.slow
def test_a_change_of_all_groups_needs_every_coordinator(clusters):
    cluster = clusters(NO_COORDINATOR)
    before = cluster.run("groups billing-1").out
    for action in ("--reset-offsets --topic orders --to-earliest --execute", "--delete"):
        done = cluster.run(f"kafka-consumer-groups {action} --all-groups --timeout 2000")
        assert (done.code, GROUPS in done.out) == (1, True), done
    assert cluster.run("groups billing-1").out == before


@pytest.mark.slow
def test_the_first_connection_and_timeout_keep_their_limits(clusters):
    run = clusters(NO_LEADER).run
    assert round(run("kafka-consumer-groups --describe --group reader --timeout 4000").seconds) == 4
    assert round(run("kafka-consumer-groups --describe --group reader --timeout 45000").seconds) == 45
    assert round(run("groups reader").seconds) == RETRIES_S
    assert run("describe notes --json").seconds < AT_ONCE_S
    for line, limit_s in (("groups", 10), ("transactions", 10), ("kafka-consumer-groups --list", 60)):
        done = run(line, servers="kafka-3:9092")
        assert (done.code, round(done.seconds)) == (1, limit_s)
        assert "no broker could be reached" in done.out + done.err


@pytest.mark.slow
@pytest.mark.parametrize("is_paused", [False, True])
def test_a_report_outlasts_a_failover(is_paused):
    with outage(HEALTHY) as cluster:
        before, node = cluster.run("groups").out, cluster.cluster.nodes[2]
        node.host.pause() if is_paused else node.kill()
        assert cluster.run("groups billing-1").seconds < AT_ONCE_S
        assert cluster.run("groups")[:3] == (0, before, "")


@pytest.mark.slow
def test_a_stalled_broker_costs_its_timeout_only_once():
    with outage(NO_LEADER) as cluster:
        cluster.cluster.nodes[2].host.pause()
        for line in ("groups --verbose", "transactions", "kafka-consumer-groups --describe --all-groups"):
            done = cluster.run(line)
            assert (done.code, done.seconds < RETRIES_S + 2 * PROBES_S) == (1, True), done
            assert done.out
            assert "broker 2" in done.err


@pytest.mark.slow
@pytest.mark.parametrize(("options", "count"), [("--from-beginning", 22), ("", 1), ("--group printers", 1)])
def test_the_console_consumer_reads_a_partition_when_it_returns(options, count):
    with outage(NO_LEADER) as cluster:

        async def restart_and_produce():
            await asyncio.sleep(65)  # longer than the tool's retries
            await cluster.cluster.nodes[3].start()
            await asyncio.sleep(15)
            await cluster.produce("notes", 1, b"new")

        cluster.universe.host("world").run(restart_and_produce())
        done = cluster.run(f"kafka-console-consumer --topic notes {options} --max-messages {count}")
        assert done.code == 0
        assert done.out.split() == [*["x"] * 20, "open", "new"][-count:]


@pytest.mark.slow
@pytest.mark.parametrize("group", ["", "--group printers"])
def test_the_console_consumer_reads_past_a_dead_leader_and_a_missing_one(group):
    with outage(HEALTHY) as cluster:
        cluster.cluster.nodes[3].kill()
        for limit_s in (8, 0.5):  # the broker is still the leader, and then it has been fenced
            options = f"{group} --consumer-property enable.auto.commit=false --from-beginning --max-messages 10"
            done = cluster.run(f"kafka-console-consumer --topic notes {options}")
            assert (done.code, done.out.split(), done.seconds < limit_s) == (0, ["x"] * 10, True)
            assert "notes-1" in done.err
            cluster.universe.run(asyncio.sleep(15))


@pytest.mark.parametrize(
    ("leaders", "is_silent", "has_warned"),
    [([0, 1], False, False), ([1, 2], False, False), ([0, -1], False, True), ([1, 2], True, True)],
)
async def test_the_console_consumer_warns_only_of_a_missing_or_dead_leader(
    monkeypatch, capsys, leaders, is_silent, has_warned
):
    async def end_offsets(gaps, partitions):
        gaps.note("the end offsets", "the lookup has failed")
        gaps.silent_brokers.update({2: NodeConnectionError("refused")} if is_silent else {})

    monkeypatch.setattr("blumfeld.client.admin.partition_offsets.end_offsets", end_offsets)
    await console_consumer._warn_of_offline(Mock(silent_brokers=None), "notes", dict(enumerate(leaders)))
    assert ("the lookup has failed" in capsys.readouterr().err) == has_warned
