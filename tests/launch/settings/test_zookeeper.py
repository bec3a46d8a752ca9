"""Tests the advice for ZooKeeper configurations by applying it as printed."""

from __future__ import annotations

import itertools
import os
import re
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

import pytest

from blumfeld.config.listeners import parse_listeners, parse_voters
from blumfeld.config.values import ConfigError
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.node.ports import free_port
from blumfeld.testing import Kafka
from tests.launch.container.dockerfile import image_environment
from tests.launch.security.admission import PLAIN, started, variables, write_properties
from tests.launch.settings.resolution import found

Settings = dict[str, str]

IMAGE = {name: value for name, value in image_environment().items() if name.startswith("BLUMFELD_DEFAULT_")}
ZOOKEEPER = {"zookeeper.connect": "zookeeper:2181"}
PLACEHOLDER = ",ID@HOST:PORT,..."
MAP = "listener.security.protocol.map"
NAMED = {MAP: "IN:PLAINTEXT,OUT:PLAINTEXT", "inter.broker.listener.name": "IN"}


def compose_files() -> dict[str, dict[str, Settings]]:
    """Return variables that are equivalent to public Compose files, by GitHub repository and service."""
    confluent = {
        n: {"broker.id": str(n), "advertised.listeners": f"IN://k{n}:{19091 + n},OUT://127.0.0.1:{9091 + n}"}
        for n in (1, 2, 3)
    }
    three_listeners = {
        "broker.id": "0",
        "listeners": "IN://k:29092,OUT://k:9092,FAR_AWAY://k:29094",
        "advertised.listeners": "IN://k:29092,OUT://localhost:9092,FAR_AWAY://far:29094",
        MAP: "IN:PLAINTEXT,OUT:PLAINTEXT,FAR_AWAY:PLAINTEXT",
        "offsets.topic.replication.factor": "1",
    }
    on_9093 = {"listeners": "IN://:9092,OUT://:9093", "advertised.listeners": "IN://k:9092,OUT://localhost:9093"}
    return {
        # zk-single-kafka-multiple.yml at 07531344
        "conduktor/kafka-stack-docker-compose": {
            f"k{n}": variables(ZOOKEEPER | NAMED | own) for n, own in confluent.items()
        },
        # bitnami/kafka/docker-compose-cluster.yml at 31e8a3a6
        "bitnami/containers": {
            f"k{n}": variables(ZOOKEEPER | {"broker.id": n}, "KAFKA_CFG_") | {"ALLOW_PLAINTEXT_LISTENER": "yes"}
            for n in "012"
        },
        # docker-compose-single-broker.yml at 1d2a0057
        "wurstmeister/kafka-docker": {
            "k": variables(ZOOKEEPER | {"advertised.host.name": "k", "create.topics": "made:1:1"})
        },
        # tutorial/docker-compose-mysql.yaml at 5e29db6f
        "debezium/debezium-examples": {"k": variables(NAMED | on_9093) | {"ZOOKEEPER_CONNECT": "zookeeper:2181"}},
        # docker-compose.yml at 2e57a0a7
        "rmoff/kafka-listeners": {"k": variables(ZOOKEEPER | NAMED | three_listeners)},
    }


def message(environment: Settings, **options: object) -> str:
    """Return the refusal, or else the warnings."""
    try:
        return "\n".join(found(environment, **options).config.warnings)
    except ConfigError as error:
        return str(error)


def applied(old: Settings, text: str) -> Settings:
    """Return the settings without those for ZooKeeper, and with the lines of the advice in `text`."""
    advice = dict(re.findall(r"^  (\S+?)=(.*)$", text, re.MULTILINE))
    assert advice, text
    return {name: value for name, value in old.items() if "zookeeper" not in name.lower()} | advice


def converted(services: dict[str, Settings]) -> dict[str, Settings]:
    """Apply each service's advice, and list the voter entries of all services."""
    new = {host: applied(old, message(old)) for host, old in services.items()}
    (voters,) = {name for own in new.values() for name in own if name.endswith("_VOTERS")}
    entries = [own[voters].removesuffix(PLACEHOLDER).replace("HOST", host) for host, own in new.items()]
    return {host: own | {voters: ",".join(entries)} for host, own in new.items()}


def on_loopback(services: dict[str, Settings]) -> dict[str, Settings]:
    """Replace each port of each container with a free loopback port."""
    ports: dict[tuple[str, str], int] = defaultdict(lambda: free_port("127.0.0.1", set(ports.values())))

    def local(service: str, name: str, value: str) -> str:
        if name == "KAFKA_ADVERTISED_HOST_NAME":
            return "127.0.0.1"
        value = re.sub(r"@(\w+):(\d+)", lambda match: f"@127.0.0.1:{ports[match[1], match[2]]}", value)
        return re.sub(r"//[\w.]*:(\d+)", lambda match: f"//127.0.0.1:{ports[service, match[1]]}", value)

    return {
        service: {name: local(service, name, value) for name, value in own.items()}
        | {"KAFKA_ADVERTISED_PORT": str(ports[service, "9092"])}
        for service, own in services.items()
    }


def start(environment: Settings, data: Path, cleanup: ExitStack) -> BrokerProcess:
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("KAFKA_")}
    broker = BrokerProcess(["up"], ready_file=f"{data}.json", log_file=f"{data}.log", scratch=str(data))
    broker.start(inherited | environment | {"KAFKA_LOG_DIRS": str(data)})
    cleanup.callback(broker.kill)
    return broker


@pytest.mark.slow
@pytest.mark.parametrize("repository", compose_files())
def test_the_advice_turns_a_public_compose_file_into_one_cluster(repository: str, tmp_path: Path) -> None:
    services = on_loopback(converted({host: IMAGE | own for host, own in compose_files()[repository].items()}))
    with ExitStack() as cleanup:
        brokers = [start(environment, tmp_path / host, cleanup) for host, environment in services.items()]
        ready = [broker.wait_ready(60) for broker in brokers]
        assert len({node.cluster_id for node in ready}) == 1
        with Kafka(ready[0].bootstrap_servers) as first, Kafka(ready[-1].bootstrap_servers) as last:
            first.topic("orders", replication_factor=len(ready))
            first.produce("orders", "value")
            last.assert_produced("orders", "value")


@pytest.mark.slow
def test_a_broker_that_has_run_alone_warns_that_it_does_not_join_the_voters(tmp_path: Path) -> None:
    old = {n: variables(ZOOKEEPER | {"broker.id": n, "listeners": "PLAINTEXT://:9092"}) for n in "01"}
    for services, warning in (old, "runs alone"), (converted(old), "still its own cluster"):
        with ExitStack() as cleanup:
            broker = start(on_loopback(services)["1"], tmp_path / "1", cleanup)
            broker.wait_ready(60)
            assert warning in broker.tail()


LISTENERS = [
    {},
    {"listeners": "PLAINTEXT://:9093"},
    {"listeners": "PLAINTEXT://[::1]:65535"},
    {"listeners": "PLAINTEXT://0.0.0.0:9092", "advertised.listeners": "PLAINTEXT://k:9592"},
    {"advertised.listeners": "PLAINTEXT://localhost:9092"},
    {"advertised.listeners": "PLAINTEXT://k:29092"},
    {"advertised.listeners": "PLAINTEXT://k:443"},
    {"advertised.listeners": "PLAINTEXT://k:29092,HOST://localhost:9092", MAP: "PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT,"},
    {"advertised.listeners": "IN://k:9093, OUT://localhost:9094", **NAMED},
    {"listeners": "in://:9092,out://:9592", "advertised.listeners": "in://:9092,out://localhost:9593", **NAMED},
    {"listeners": "CONTROLLER://:9091,IN://:9092", **NAMED, MAP: "CONTROLLER:PLAINTEXT,IN:PLAINTEXT"},
    {"listeners": "PLAINTEXT://:9092,CONTROLLER://:9093", "controller.listener.names": "CONTROLLER"},
    {"listeners": "PLAINTEXT://:9092,SSL://:9093"},
    {"listeners": "SSL://:9093", "security.inter.broker.protocol": "SSL"},
]


@pytest.mark.slow
@pytest.mark.parametrize("listeners", LISTENERS)
def test_the_advice_keeps_the_listeners_and_the_id(listeners: Settings) -> None:
    prefixes = ("KAFKA_", "KAFKA_CFG_")
    identities = ({}, {"broker.id": "-1"}, {"broker.id": "0"}, {"broker.id": "1001"})
    for defaults, prefix, other, identity in itertools.product(({}, IMAGE), prefixes, prefixes, identities):
        old = defaults | variables(listeners | identity, prefix)
        before = found(old)
        after = found(converted({"k": old | variables(ZOOKEEPER, other)})["k"])
        was, now = parse_listeners(before.config), parse_listeners(after.config)
        assert (now.broker, now.advertised, now.inter_broker) == (was.broker, was.advertised, was.inter_broker)
        (voter,) = parse_voters(after.config)
        assert (voter.id, voter.port) == (before.node_id, now.controller[0].port)
        assert voter.port not in {endpoint.port for endpoint in now.advertised.values()}
        assert not after.config.warnings


@pytest.mark.parametrize("listeners", LISTENERS)
def test_a_properties_file_is_refused_with_complete_advice(listeners: Settings, tmp_path: Path) -> None:
    path, old = tmp_path / "server.properties", ZOOKEEPER | listeners | {"broker.id": "0"}
    with pytest.raises(ConfigError, match=r"process\.roles is missing") as refusal:
        found(config_file=write_properties(path, old))
    assert found(config_file=write_properties(path, applied(old, str(refusal.value)))).node_id == 0


def test_the_advice_is_written_for_the_source_that_takes_precedence(tmp_path: Path) -> None:
    path = write_properties(tmp_path / "server.properties", ZOOKEEPER)
    text = message({"KAFKA_LISTENERS": "PLAINTEXT://:9092"}, config_file=path, settings=(f"{MAP}=PLAINTEXT:PLAINTEXT",))
    for name in "process.roles", "KAFKA_LISTENERS", f"--set {MAP}":
        assert f"\n  {name}=" in text


def test_brokers_on_one_host_get_distinct_ports() -> None:
    old = {n: variables(ZOOKEEPER | {"broker.id": n, "listeners": f"PLAINTEXT://:909{n}"}) for n in "234"}
    assert len({port for own in converted(old).values() for port in re.findall(r"\d+", own["KAFKA_LISTENERS"])}) == 6


def test_the_controller_listener_is_secured_or_the_advice_says_that_it_is_not() -> None:
    sasl = ZOOKEEPER | {
        "listeners": "SASL_PLAINTEXT://:9092",
        "security.inter.broker.protocol": "SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
    }
    login = f'{PLAIN} username="sam" password="s3cr3t" user_sam="s3cr3t";'
    config = started(converted({"k": variables(sasl | {"sasl.jaas.config": login})})["k"])
    assert parse_listeners(config).controller[0].security_protocol == "SASL_PLAINTEXT"
    text = message(variables(sasl | {"listener.name.sasl_plaintext.plain.sasl.jaas.config": login}))
    assert "CONTROLLER has no authentication" in text
    assert "s3cr3t" not in text


@pytest.mark.parametrize("own", [{}, {"broker.id": "0"}, {"broker.id": "1"}, {"process.roles": "broker,controller"}])
def test_a_broker_that_starts_warns_that_it_runs_alone(own: Settings) -> None:
    assert "runs alone, as its own cluster" in found(variables(ZOOKEEPER | own)).config.warnings[0]


def test_a_member_of_a_quorum_does_not_warn() -> None:
    assert "ZooKeeper" not in message(variables(ZOOKEEPER), brokers=3)
    assert "ZooKeeper" not in message(converted({"k": variables(ZOOKEEPER)})["k"] | variables(ZOOKEEPER))


def test_the_advice_keeps_the_broker_id_of_debeziums_image() -> None:
    assert found(converted({"k": {"ZOOKEEPER_CONNECT": "zookeeper:2181", "BROKER_ID": "3"}})["k"]).node_id == 3
