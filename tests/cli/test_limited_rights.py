"""Tests of what every command and Kafka tool does for a user with limited rights, in simulated time."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from typing import NamedTuple

import pytest

from blumfeld.cli.kafka_tools import TOOLS
from blumfeld.cli.registry.registry_discovery import UnusableRegistry, _is_same_cluster
from blumfeld.client.admin.acls import Operation, ResourceType
from blumfeld.client.admin.transactions import HANGING_AFTER_MS
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import RequestFailed
from blumfeld.launch.seed.seed_file import Seed, SeedTopic, apply_seed
from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from tests.helpers.command_tree import native_commands
from tests.helpers.limited_rights import ADMIN, DEVELOPER, OPERATOR, limited_rights
from tests.helpers.outages import FAILOVER_S


class Expected(NamedTuple):
    """An exit code, and what the output and the errors together contain."""

    code: int
    texts: tuple[str, ...]


def fails(*texts):
    return Expected(1, texts)


def succeeds(*texts):
    return Expected(0, texts)


TOPIC, GROUP, CLUSTER = (fails(f"{kind}_AUTHORIZATION_FAILED") for kind in ("TOPIC", "GROUP", "CLUSTER"))
OMITS_HR = "not authorized to describe: hr."
MAY_EXIST = "topic hr may exist"
GROUPS = "kafka-consumer-groups"
UNCHANGING = {
    OPERATOR: {
        "topics list": succeeds("pay", "shared"),
        "topics alter shared --partitions 2": TOPIC,
        "describe hr": TOPIC,
        "describe shared": TOPIC,
        "produce hr x": TOPIC,
        "consume hr --from-start": TOPIC,
        "consume shared --from-start": TOPIC,
        "consume pay --from-start --group hr-app": GROUP,
        "clone $servers --topic pay --topic hr --save seed.json": TOPIC,
        "config --group hr-app": GROUP,
        "groups": fails("classic\t0\t7", "classic\tunknown\tunknown", "hr-app, hr-share: not authorized"),
        "groups --topic pay --verbose": fails("0\t7\t0", "unknown\tunknown\tunknown"),
        "groups --topic hr": TOPIC,
        "groups hr-app": GROUP,
        "groups hr-share": GROUP,
        "groups hr-app --members": GROUP,
        "groups pay-blind": succeeds("not authorized to describe their topics"),
        "groups pay-app --export": succeeds("pay,0,3", OMITS_HR),
        "groups pay-app --reset --to-latest": succeeds(OMITS_HR),
        "groups pay-blind --export": fails("that the user is authorized to see"),
        "groups pay-blind --reset --to-latest --execute": succeeds("that the user is authorized to see"),
        "groups pay-blind --delete --topic hr": succeeds("no offsets of hr were deleted"),
        "transactions": fails("pay-tx\tOngoing", "\tUnknown\t", "may be live", "shared-0: not authorized"),
        "transactions pay-tx": fails("ledger\t0\t1\tunknown", "hr-app"),
        "transactions pay-blind-tx": succeeds("not authorized to describe their topics"),
        "transactions hr-tx --abort": fails("TRANSACTIONAL_ID_AUTHORIZATION_FAILED"),
        "transactions $producer": fails("ledger\t0\t0", "may be live"),
        "brokers list": succeeds(OMITS_HR),
        "reassign --list": succeeds(OMITS_HR),
        "reassign --topic pay --topic hr --replicas 1 --execute": TOPIC,
        "elect-leaders --all": succeeds(OMITS_HR),
        "decommission 2": succeeds(OMITS_HR, "Keep broker 2 running"),
        "doctor": fails(OMITS_HR, "only one replica"),
        "kafka-topics --describe": succeeds("Topic: pay", "the configs of shared are unknown"),
        "kafka-topics --describe --topic hr": fails(MAY_EXIST),
        "kafka-topics --delete --topic hr --if-exists": succeeds(MAY_EXIST),
        "kafka-configs --describe --entity-type groups": GROUP,
        "kafka-configs --describe --topic hr": succeeds(MAY_EXIST),
        "kafka-configs --alter --topic shared --add-config flush.ms=5": TOPIC,
        f"{GROUPS} --describe --all-groups": GROUP,
        f"{GROUPS} --describe --group hr-app": GROUP,
        f"{GROUPS} --reset-offsets --group pay-blind --all-topics --to-latest": succeeds("authorized to see"),
        "kafka-get-offsets --topic hr": fails(MAY_EXIST),
        "kafka-console-consumer --topic shared --from-beginning": TOPIC,
        "kafka-console-producer --topic hr": TOPIC,
    },
    DEVELOPER: {
        "groups": succeeds("classic\t0\t7"),
        "groups hr-app": GROUP,
        "topics create hr-new": TOPIC,
        "groups hr-app --delete": GROUP,
        "groups pay-gone": fails("does not exist"),
        "features": succeeds("metadata.version"),
        f"{GROUPS} --list": succeeds("pay-app"),
        "kafka-broker-api-versions": succeeds("Produce"),
        "kafka-cluster cluster-id": succeeds("Cluster ID"),
        **dict.fromkeys(
            (
                "schemas list",
                "schemas show a",
                "schemas check a -",
                "schemas register a -",
                "schemas delete a",
                "schemas compatibility",
            ),
            fails("DescribeConfigs on the cluster"),
        ),
        **dict.fromkeys(
            (
                "brokers describe 1",
                "brokers alter 1 --config log.roll.ms=1h",
                "quorum",
                "reassign --list",
                "decommission 2 --execute",
                "elect-leaders --all",
                "acls list",
                "acls add ann --topic pay",
                "acls remove ann --topic pay",
                "users list",
                "users set ann --password secret",
                "users remove ann",
                "quotas list",
                "quotas set --user ann producer_byte_rate=9",
                "quotas remove --user ann",
                "kafka-acls --list",
                "kafka-metadata-quorum describe --status",
            ),
            CLUSTER,
        ),
    },
}
"""The commands that change nothing, by user. They share a cluster."""
PARTIAL_CHANGES = {
    "topics create hr-new": "The topic was created",
    "topics delete hr pay": "Deleted topic pay",
    "topics purge shared pay": "Deleted all records of pay",
    "groups pay-mixed --reset --to-latest --execute": "Already reset in group pay-mixed: offset of pay-0.",
    "groups pay-share --reset --to-latest --execute": "Already reset in group pay-share: offset of pay-0.",
    "groups pay-mixed --delete --topic shared --topic pay": "Already deleted in group pay-mixed: offset of pay-0.",
    "groups pay-share --delete --topic shared --topic pay": "in group pay-share: topic pay.",
    "kafka-topics --delete --topic pay,shared": "Already deleted: pay.",
    "kafka-topics --alter --topic pay,shared --partitions 2": "Already altered: pay.",
    f"{GROUPS} --delete --group hr-app --group pay-app": "deleted successfully: 'pay-app'",
    f"{GROUPS} --delete-offsets --group pay-mixed --topic pay --topic shared": "pay-mixed: offset of pay-0.",
    f"{GROUPS} --reset-offsets --group pay-app --group shared-app --all-topics --to-latest --execute": (
        "Already reset: group pay-app."
    ),
}
"""How a change that is denied in part names the other part."""
WITHOUT_ROWS = {
    "run or inspect local nodes": "up, down, status, logs, run, registry, format, token, crash-test, dump-log, "
    "recover copy, recover quorum, recover rejoin, recover strays, recover upgrade, completion, kafka-storage, "
    "kafka-server-start, zookeeper-server-start",
    "use a control port": "fault add, fault list, fault remove, snapshot list, snapshot restore, snapshot save, "
    "clock advance, clock freeze, clock resume, clock show",
    "only wait for a port or for brokers": "health, cub, nc",
    "has a table in tests/console": "console",
}
"""The commands that need no row, by the reason."""


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "input").write_text('"int"\n')
    with (tmp_path / "input").open() as file:
        monkeypatch.setattr("sys.stdin", file)
        yield


@pytest.fixture(scope="module")
def shared():
    with limited_rights() as cluster:
        yield cluster


@pytest.fixture
def cluster():
    with limited_rights() as cluster:
        yield cluster


def check(result, expected):
    printed = result.out + result.err
    assert result.code == expected.code, printed
    for text in expected.texts:
        assert text in printed


def test_every_command_has_a_row():
    lines = [*UNCHANGING[OPERATOR], *UNCHANGING[DEVELOPER], *PARTIAL_CHANGES]
    commands = {*dict(native_commands()), *TOOLS}
    missing = {name for name in commands if not any(f"{line} ".startswith(f"{name} ") for line in lines)}
    assert missing == set(", ".join(WITHOUT_ROWS.values()).split(", ")), "add a row, or a reason to WITHOUT_ROWS"


@pytest.mark.parametrize(("user", "line"), [(user, line) for user, rows in UNCHANGING.items() for line in rows])
def test_what_a_user_may_not_see_is_not_called_absent(shared, user, line):
    check(shared.run_as(user, line), UNCHANGING[user][line])


@pytest.mark.quick_sample(one_in=5)
@pytest.mark.parametrize("line", ["groups", "transactions", "brokers list", "elect-leaders --all", "decommission 2"])
def test_a_user_with_all_rights_gets_no_warning(shared, line):
    result = shared.run_as(ADMIN, line)
    assert result.code == 0
    assert "Warning" not in result.err


@pytest.mark.slow
@pytest.mark.parametrize("may_describe_cluster", [True, False])
def test_a_user_from_whom_nothing_is_hidden_reads_nothing_about_rights(cluster, may_describe_cluster):
    cluster.universe.run(create_streams_group(cluster.client, "idle", []))
    check(cluster.run_as(ADMIN, "groups hr-share --delete --topic hr"), succeeds())
    check(cluster.run_as(ADMIN, "groups pay-blind --delete --topic hr"), succeeds())
    if may_describe_cluster:
        check(cluster.run_as(ADMIN, "decommission 1"), succeeds("Broker 1 holds no replicas."))
    else:
        cluster.deny(ADMIN, ResourceType.CLUSTER, "kafka-cluster")
    assert not cluster.run_as(ADMIN, "groups --json").err
    for line in (
        "groups idle",
        "groups hr-share",
        "groups pay-blind --export",
        "groups pay-blind --reset --to-latest",
        "groups pay-app --export --topic pay --topic hr",
        f"{GROUPS} --describe --group pay-blind",
        f"{GROUPS} --reset-offsets --group pay-blind --all-topics --to-latest",
        "transactions pay-tx",
        "brokers list",
    ):
        result = cluster.run_as(ADMIN, line)
        for text in ("authorized", "visible", "could be read", "does not exist"):
            assert text not in result.out + result.err, line


@pytest.mark.slow
@pytest.mark.parametrize("line", PARTIAL_CHANGES)
def test_a_change_that_is_denied_in_part_names_what_it_has_changed(cluster, line):
    check(cluster.run_as(OPERATOR, line), fails("AUTHORIZATION_FAILED", PARTIAL_CHANGES[line]))


@pytest.mark.parametrize("line", [f"{GROUPS} --describe --all-groups", "kafka-configs --describe --entity-type groups"])
def test_a_kafka_tool_prints_a_denial_to_standard_output(shared, line):
    assert "GROUP_AUTHORIZATION_FAILED" in shared.run_as(OPERATOR, line).out


@pytest.mark.slow
def test_a_kafka_tool_names_its_changes_on_standard_error(cluster):
    result = cluster.run_as(OPERATOR, "kafka-topics --delete --topic pay,shared")
    (error,) = result.out.splitlines()
    assert "TOPIC_AUTHORIZATION_FAILED" in error
    assert "Already deleted: pay." in result.err


@pytest.mark.slow
def test_the_assignment_of_a_classic_group_shows_whether_offsets_are_hidden(cluster):
    cluster.join("pay-app", "pay", "hr")
    cluster.join("pay-fresh", "pay")
    for line in ("groups", "groups --verbose", "groups pay-app", "groups pay-app --verbose"):
        result = cluster.run_as(DEVELOPER, line)
        check(result, succeeds("the offsets of group pay-app in hr: the user is not authorized"))
        assert "without a committed offset" not in result.err
        assert "no leader" not in result.err
    for line in ("groups", "groups pay-fresh", f"{GROUPS} --describe --group pay-fresh"):
        assert "authorized" not in cluster.run_as(ADMIN, line).err


async def create_streams_group(client, group, changelogs):
    topology = StreamsGroupHeartbeatRequest.Topology
    stores = [
        topology.Subtopology.TopicInfo(name=name, partitions=0, replication_factor=0, topic_configs=[])
        for name in changelogs
    ]
    unused = ("source_topic_regex", "repartition_sink_topics", "repartition_source_topics", "copartition_groups")
    part = topology.Subtopology(
        subtopology_id="0", source_topics=["pay"], state_changelog_topics=stores, **{name: [] for name in unused}
    )
    heartbeat = partial(StreamsGroupHeartbeatRequest, group_id=group, member_id="a", endpoint_information_epoch=0)
    join = heartbeat(
        member_epoch=0,
        rebalance_timeout_ms=60_000,
        process_id="a",
        topology=topology(epoch=0, subtopologies=[part]),
        active_tasks=[],
        standby_tasks=[],
        warmup_tasks=[],
    )
    for name in changelogs:
        await client.create_topic(name, 1)
    for request in join, heartbeat(member_epoch=-1):
        assert not (await client.broker(await client.coordinator(group), request)).error_code


@pytest.mark.slow
def test_a_forbidden_internal_topic_is_not_skipped_silently(cluster):
    cluster.universe.run(create_streams_group(cluster.client, "app", ["app-a-changelog", "app-b-changelog"]))
    cluster.deny(DEVELOPER, ResourceType.TOPIC, "app-b")
    cluster.deny(OPERATOR, ResourceType.TOPIC, "app-b", Operation.DELETE)
    line = "groups app --delete --delete-internal-topics"
    check(cluster.run_as(DEVELOPER, line), TOPIC)
    check(cluster.run_as(OPERATOR, line), fails("deleted group app, deleted topic app-a-changelog."))


def test_a_registry_with_a_forbidden_topic_is_not_called_foreign(shared):
    async def compare():
        client = ClusterClient(shared.envs[OPERATOR], shared.servers)
        metadata = await client.metadata([])
        identity = {"scope": {"clusters": {"kafka-cluster": metadata.cluster_id}}, "topic": {"name": "hr", "id": ""}}
        await _is_same_cluster(client, metadata, identity)

    with pytest.raises(UnusableRegistry, match="Describe on the topic 'hr'"):
        shared.universe.run(compare(), on=OPERATOR)


@pytest.mark.slow
def test_an_abort_that_could_not_search_every_partition_fails():
    with limited_rights(HANGING_AFTER_MS) as cluster:
        result = cluster.run_as(OPERATOR, "transactions $producer --abort")
        check(result, fails("shared-0: not authorized", "only in ledger-0"))
        assert not result.out


def test_a_change_with_two_steps_names_the_first(cluster):
    cluster.deny(OPERATOR, ResourceType.TOPIC, "pay", Operation.ALTER)
    result = cluster.run_as(OPERATOR, "topics alter pay --config flush.ms=5 --partitions 2 --json")
    check(result, fails("Already changed: flush.ms."))
    cluster.deny(OPERATOR, ResourceType.TOPIC, "pay", Operation.ALTER_CONFIGS)
    result = cluster.run_as(OPERATOR, "reassign --topic pay --replicas 1 --throttle 1M --execute")
    check(result, fails("Already set the throttle of: broker 1, broker 2."))


@pytest.mark.slow
def test_a_clone_names_the_topics_that_it_omits_or_has_created(cluster):
    cluster.run_as(ADMIN, "topics delete shared")
    check(cluster.run_as(OPERATOR, "clone $servers --save seed.json"), succeeds(OMITS_HR))
    client, seed = ClusterClient(cluster.envs[DEVELOPER], cluster.servers), Seed()
    seed.topics += [SeedTopic("pay-new"), SeedTopic("hr-new")]
    with pytest.raises(RequestFailed, match=r"Already created: pay-new\."):
        cluster.universe.run(apply_seed(client, seed), on=DEVELOPER)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("age_ms", "is_id_denied", "state", "is_aborted"),
    [
        (0, False, "Unknown", True),
        (HANGING_AFTER_MS - 60_000, True, "Unknown", False),
        (HANGING_AFTER_MS, True, "Hanging", True),
    ],
)
def test_a_transaction_with_a_hidden_id_may_be_live(age_ms, is_id_denied, state, is_aborted):
    with limited_rights(age_ms) as cluster:
        cluster.run_as(ADMIN, "topics delete shared")
        if is_id_denied:
            cluster.deny(OPERATOR, ResourceType.TRANSACTIONAL_ID, cluster.hidden_producer)
        check(cluster.run_as(OPERATOR, "transactions"), succeeds(f"{cluster.hidden_producer}\t{state}", "may be live"))
        outcome = succeeds if is_aborted else fails
        check(cluster.run_as(OPERATOR, "transactions $producer --abort"), outcome("may be live"))
        assert cluster.run_as(OPERATOR, "transactions").has_row(state) != is_aborted


def test_decommission_moves_what_it_can_see_and_fails(cluster):
    result = cluster.run_as(OPERATOR, "decommission 2 --execute --json")
    check(result, fails(OMITS_HR))
    assert not any("Stop broker" in step for step in json.loads(result.out)["next_steps"])
    rest = cluster.run_as(ADMIN, "decommission 2 --execute --json")
    assert rest.code == 0
    assert [move["topic"] for move in json.loads(rest.out)["moves"]] == ["hr"]
    check(cluster.run_as(OPERATOR, "decommission 2 --execute"), succeeds("holds no replicas now"))


@pytest.mark.slow
def test_decommission_warns_that_it_cannot_check_a_stopped_broker(cluster):
    cluster.cluster.nodes[1].kill()
    cluster.universe.run(asyncio.sleep(FAILOVER_S))
    check(cluster.run_as(OPERATOR, "decommission 1 --execute"), succeeds("cannot check", "is unregistered"))
