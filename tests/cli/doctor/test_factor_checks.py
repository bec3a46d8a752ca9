"""Tests that `blumfeld doctor` reports replication factors that exceed the number of brokers."""

import json

import pytest

from blumfeld.cli.doctor.factor_checks import check_replication_factors
from blumfeld.client.admin.configs import ConfigEntry, Configs, ConfigSource
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import ClientError
from blumfeld.testing import Cluster
from blumfeld.testing.simulation import SimulatedCluster, Universe
from tests.cli.shell import blumfeld

pytestmark = pytest.mark.slow

OFFSETS = "offsets.topic.replication.factor"
OTHERS = [
    f"{prefix}.replication.factor" for prefix in ("transaction.state.log", "share.coordinator.state.topic", "default")
]


def check(properties, *, has_offsets_topic=False):
    """Check two brokers, and return the first word and the caveat of each problem."""
    universe = Universe(0)
    cluster = SimulatedCluster(universe, brokers=2, properties=properties)

    async def main():
        await cluster.start()
        client = ClusterClient(universe.host("client").env(), cluster.bootstrap_servers)
        if has_offsets_topic:
            await client.create_topic("__consumer_offsets", 1, 1)
            await client.topic("__consumer_offsets")
        return await check_replication_factors(client, [1, 2])

    try:
        return [(problem.found.split()[0], problem.caveat) for problem in universe.run(main())]
    finally:
        universe.close()


def test_factors_up_to_the_number_of_brokers_pass():
    assert check(dict.fromkeys([OFFSETS, *OTHERS], "2")) == []


@pytest.mark.parametrize("has_offsets_topic", [False, True])
def test_only_a_missing_offsets_topic_is_more_than_a_warning(has_offsets_topic):
    found = check(dict.fromkeys([OFFSETS, *OTHERS], "3"), has_offsets_topic=has_offsets_topic)
    assert found == [(OFFSETS, "warning" if has_offsets_topic else ""), *((name, "warning") for name in OTHERS)]


def entry(name, value, source=ConfigSource.DEFAULT):
    return ConfigEntry(name, value, source, is_own=False, is_read_only=True, is_secret=False, documentation="")


@pytest.mark.parametrize(
    ("configs", "expected"),
    [
        pytest.param([[entry(OFFSETS, "3")]] * 2, [(OFFSETS, "")], id="the default of Apache Kafka"),
        pytest.param([[entry(OFFSETS, "3"), entry("blumfeld.x", "")]] * 2, [], id="the default of Blumfeld"),
        pytest.param([[entry(OFFSETS, "3")], [entry(OFFSETS, "2")]], [(OFFSETS, "warning")], id="one of two brokers"),
        pytest.param(None, [("could", "unknown")], id="not authorized"),
    ],
)
def test_the_configs_of_each_broker_decide(monkeypatch, configs, expected):
    async def describe(_self, _type, broker):
        if configs is None:
            raise ClientError("not authorized")
        return configs[int(broker) - 1]

    monkeypatch.setattr(Configs, "describe", describe)
    assert check({}) == expected


@pytest.mark.parametrize(("name", "status", "exit_code"), [(OFFSETS, "problem", 1), (OTHERS[-1], "warning", 0)])
def test_the_exit_code_and_the_fix(name, status, exit_code):
    with Cluster(config={name: 2}) as cluster:
        done = blumfeld("doctor", cluster.bootstrap_servers, "--json")
    (row,) = (row for row in json.loads(done.stdout) if row["check"] == "replication-factor")
    assert (done.returncode, row["status"]) == (exit_code, status)
    assert f"set {name}=1" in row["cure"]
