"""`reassign` and `decommission` remove the throttles that a reassignment set, and no others."""

import pytest

from blumfeld.testing import Cluster
from tests.cli.shell import Shell, blumfeld, overrides
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.slow

LEADERS, FOLLOWERS = (f"{side}.replication.throttled.replicas" for side in ("leader", "follower"))
LEADER_RATE, FOLLOWER_RATE = (f"{side}.replication.throttled.rate" for side in ("leader", "follower"))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=3, config={"auto.leader.rebalance.enable": False}) as cluster:
        yield cluster


@pytest.fixture
def shell(cluster):
    cluster.reset()
    shell = Shell(cluster)
    shell.servers = cluster.bootstrap_servers.split(",")[0]
    for topic in "orders", "payments":
        shell("topics", "create", topic, "-r", "1")
        shell("reassign", "-t", topic, "--replicas", "1", "--execute")
    return shell


def options(configs):
    return [word for name, value in configs.items() for word in ("-c", f"{name}={value}")]


def throttles(shell):
    topics = {topic: shell.json("describe", topic)["configs"] for topic in ("orders", "payments")}
    return {
        name: configs for name, configs in (topics | {n: overrides(shell, n) for n in (1, 2, 3)}).items() if configs
    }


def report(shell, *arguments):
    done = blumfeld(*arguments, bootstrap=shell.servers)
    assert done.returncode == 0, done.stderr
    return [line for line in done.stderr.splitlines() if line.startswith(("Removed", "Warning"))]


def move_unattended(shell, topic, broker=2):
    """Let a throttled reassignment finish while no command waits for it, as after Ctrl-C."""
    shell("reassign", "-t", topic, "--replicas", str(broker), "--throttle", "10M", "--execute", "--no-wait")
    wait_until(lambda: [each["replicas"] for each in shell.json("describe", topic)["partitions"]] == [[broker]])


@pytest.mark.parametrize(
    "lists",
    [{LEADERS: "*"}, {LEADERS: "*", FOLLOWERS: "0:3"}, {LEADERS: "0:1,0:2", FOLLOWERS: "0:1,0:2"}],
    ids=["all", "mixed", "listed"],
)
def test_standing_throttles_survive_every_command(shell, lists):
    shell("topics", "alter", "orders", *options(lists))
    for broker in "13":
        shell("brokers", "alter", broker, "-c", f"{LEADER_RATE}=5000000")
    standing = {"orders": lists, 1: {LEADER_RATE: "5000000"}, 3: {LEADER_RATE: "5000000"}}
    for option in "--cancel", "--wait":
        assert report(shell, "reassign", option) == []
    assert throttles(shell) == standing

    move_unattended(shell, "orders")
    assert overrides(shell, 1)[LEADER_RATE] == "10485760"
    removed = report(shell, "reassign", "--wait")
    assert f"Removed {FOLLOWERS}=0:2 from topic orders" in "".join(removed)
    assert f"Removed {LEADER_RATE}=10485760 from broker 1; its standing value is 5000000." in removed
    assert throttles(shell) == standing


@pytest.mark.parametrize(
    "command",
    [
        "reassign -t orders --replicas 2 --throttle 10M --execute",
        "reassign -t orders --replicas 2 --execute",
        "reassign --cancel",
        "decommission 3 --execute",
    ],
)
def test_the_throttle_of_a_finished_reassignment_is_removed_and_printed(cluster, shell, command):
    move_unattended(shell, "orders")
    assert report(shell, "reassign", "-t", "orders", "--replicas", "2") == []  # a plan changes nothing
    assert report(shell, *command.split()) == [
        f"Removed {LEADERS}=0:1 from topic orders.",
        f"Removed {FOLLOWERS}=0:2 from topic orders.",
        *(f"Removed {rate}=10485760 from broker {n}." for n in (1, 2) for rate in (LEADER_RATE, FOLLOWER_RATE)),
    ]
    assert throttles(shell) == {}
    assert "not a known property" not in cluster.brokers[1].logs


def test_a_standing_rate_survives_two_reassignments_that_are_cleaned_up_separately(shell):
    shell("brokers", "alter", "1", "-c", f"{LEADER_RATE}=5000000")
    for topic in "orders", "payments":
        move_unattended(shell, topic)
    shell("brokers", "alter", "2", "-c", f"{FOLLOWER_RATE}=7000000")
    for topic in "orders", "payments":
        shell("reassign", "-t", topic, "--wait")
    assert throttles(shell) == {1: {LEADER_RATE: "5000000"}, 2: {FOLLOWER_RATE: "7000000"}}


def test_the_throttle_of_kafkas_tool_is_removed(shell):
    shell("topics", "alter", "orders", *options({LEADERS: "0:2", FOLLOWERS: "0:1"}))
    rates = dict.fromkeys((LEADER_RATE, FOLLOWER_RATE), "1000")
    for broker in "123":
        shell("brokers", "alter", broker, *options(rates))
    assert len(report(shell, "reassign", "--wait")) == 6
    assert throttles(shell) == {3: rates}


def test_a_new_reassignment_keeps_a_standing_throttle_that_looks_like_that_of_kafkas_tool(shell):
    lists, rate = {LEADERS: "0:1", FOLLOWERS: "0:2"}, {LEADER_RATE: "5000000"}
    shell("topics", "alter", "orders", *options(lists))
    shell("brokers", "alter", "1", *options(rate))
    assert report(shell, "reassign", "-t", "orders", "--replicas", "1,2", "--execute") == []
    shell("reassign", "-t", "orders", "--replicas", "1,2,3", "--throttle", "10M", "--execute")
    assert throttles(shell) == {"orders": lists, 1: rate}


def test_a_standing_rate_is_restored_after_kafkas_tool_has_overwritten_the_throttle(shell):
    shell("brokers", "alter", "1", "-c", f"{LEADER_RATE}=5000000")
    move_unattended(shell, "orders")
    shell("topics", "alter", "orders", *options({LEADERS: "0:1", FOLLOWERS: "0:2"}))
    for broker in "12":
        shell("brokers", "alter", broker, *options(dict.fromkeys((LEADER_RATE, FOLLOWER_RATE), "1000")))
    shell("reassign", "--wait")
    assert throttles(shell) == {1: {LEADER_RATE: "5000000"}}
