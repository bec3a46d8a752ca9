"""Tests real clients and brokers in a namespace whose hosts file gives `localhost` both loopback addresses."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest
from confluent_kafka import Producer

from blumfeld.testing import Cluster
from tests.cli.shell import blumfeld
from tests.helpers.own_network import has_network_namespaces, in_network_namespace

TIMEOUT_S = 60


def assert_producers_get_no_error(cluster):
    """librdkafka picks one of a name's addresses at random."""
    errors, topic = [], cluster.kafka.topic("orders")
    for _ in range(12):
        servers = cluster.bootstrap_servers.replace("127.0.0.1", "localhost")
        producer = Producer({"bootstrap.servers": servers, "error_cb": errors.append})
        producer.produce(str(topic), "tea")
        assert producer.flush(TIMEOUT_S) == 0
    assert errors == []


def clients_connect_at_the_first_attempt():
    with Cluster() as cluster:
        cluster.restart()
        assert_producers_get_no_error(cluster)


def brokers_start_quietly_without_ipv6():
    Path("/proc/sys/net/ipv6/conf/lo/disable_ipv6").write_text("1")
    for config in {}, {"listeners": "PLAINTEXT://localhost:9092"}:
        with Cluster(config=config) as cluster:
            cluster.kafka.produce("orders", "tea")
            assert "::1" not in cluster.brokers[1].process.tail()


def run_warns_of_another_program_on_ipv6():
    with socket.create_server(("::1", 9092), family=socket.AF_INET6):
        done = blumfeld("run", "--port", "9092", "--", "true")
    assert done.returncode == 0
    assert "::1 port 9092" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    "scenario",
    [clients_connect_at_the_first_attempt, brokers_start_quietly_without_ipv6, run_warns_of_another_program_on_ipv6],
)
def test_in_a_namespace(scenario, tmp_path):
    if not has_network_namespaces() or not Path("/proc/net/if_inet6").exists():
        pytest.skip("needs network namespaces and IPv6")
    hosts = tmp_path / "hosts"
    hosts.write_text("127.0.0.1 localhost\n::1 localhost\n")
    with_hosts = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(hosts)]
    command = in_network_namespace(*with_hosts, sys.executable, "-m", __name__, scenario.__name__)
    done = subprocess.run(command, capture_output=True, text=True, timeout=3 * TIMEOUT_S)
    assert done.returncode == 0, done.stderr


if __name__ == "__main__":
    globals()[sys.argv[1]]()
