"""Tests formatting, and how a new quorum's initial voters are chosen when none are configured."""

from __future__ import annotations

import asyncio
import errno
import shutil
import socket
from pathlib import Path

import pytest

from blumfeld.cluster.raft.io.checkpoint import scan_snapshots
from blumfeld.config.kafka_config import load
from blumfeld.config.listeners import parse_listeners
from blumfeld.env.clock import SystemClock
from blumfeld.env.entropy import SeededEntropy
from blumfeld.env.environment import Env
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.env.net import RealNetwork
from blumfeld.node.advertised_addresses import is_own_quorum
from blumfeld.node.errors import StartError
from blumfeld.node.formatting import (
    format_directory,
    format_node,
    format_quorum,
    former_directory_id,
    initial_voters,
    metadata_directory,
    parse_initial_controllers,
)
from blumfeld.node.plan import Plan
from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.storage.directories.checkpoint import META_PROPERTIES, decode_properties
from tests.launch.network.fake_names import KnownNames

DIRECTORY = bytes(range(16))
QUICK_START = {
    "process.roles": "broker,controller",
    "node.id": "1",
    "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093",
    "advertised.listeners": "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
    "inter.broker.listener.name": "PLAINTEXT",
    "controller.listener.names": "CONTROLLER",
    "controller.quorum.bootstrap.servers": "localhost:9093",
}
"""The properties file of Apache Kafka's quick start."""


def voters(**properties: str) -> list[int]:
    given = {**QUICK_START, **{name.replace("_", "."): value for name, value in properties.items()}}
    config = load(settings=[f"{name}={value}" for name, value in given.items() if value])
    plan = Plan.configured(config, None, "durable")
    is_alone = asyncio.run(is_own_quorum(config, parse_listeners(config), KnownNames()))
    return [voter.id for voter in initial_voters(plan, 1, config, DIRECTORY, is_alone=is_alone)]


@pytest.mark.parametrize("servers", ["localhost:9093", "127.0.0.1:9093", f"{socket.gethostname()}:9093", ""])
def test_node_is_sole_voter_if_bootstrap_servers_name_only_itself(servers: str) -> None:
    assert voters(controller_quorum_bootstrap_servers=servers) == [1]


def test_advertised_address_counts_as_the_nodes_own() -> None:
    advertised = "PLAINTEXT://here:9092,CONTROLLER://here:19093"
    assert voters(advertised_listeners=advertised, controller_quorum_bootstrap_servers="here:19093") == [1]


@pytest.mark.parametrize("servers", ["elsewhere:9093", "localhost:9094", "localhost:9093,elsewhere:9093"])
def test_no_initial_voters_if_bootstrap_servers_name_other_nodes(servers: str) -> None:
    assert voters(controller_quorum_bootstrap_servers=servers) == []


def test_no_initial_voters_for_broker_only_node_or_static_quorum() -> None:
    assert voters(process_roles="broker", listeners="PLAINTEXT://:9092", advertised_listeners="") == []
    assert voters(controller_quorum_voters="1@localhost:9093", controller_quorum_bootstrap_servers="") == []


def test_all_planned_nodes_are_initial_voters() -> None:
    plan = Plan.create(brokers=3)
    config = load(profile="dev", brokers=3, planned=plan.properties(2))
    found = initial_voters(plan, 2, config, DIRECTORY)
    assert [voter.key.directory_id for voter in found] == [
        plan.node(1).directory_id,
        DIRECTORY,
        plan.node(3).directory_id,
    ]


def test_existing_metadata_log_gets_no_bootstrap_checkpoint() -> None:
    env, plan = Env.in_memory(), Plan.create()
    config = load(profile="dev", planned=plan.properties(1))
    directory = metadata_directory(config)
    found = initial_voters(plan, 1, config, DIRECTORY)
    env.disk.make_directories(directory)
    env.disk.write_file_atomically(f"{directory}/{0:020}.log", b"")
    format_quorum(env, directory, found)
    assert env.disk.list(directory) == [f"{0:020}.log"]
    env.disk.remove(f"{directory}/{0:020}.log")
    format_quorum(env, directory, found)
    assert env.disk.list(directory) == [f"{0:020}-{0:010}.checkpoint"]


@pytest.mark.parametrize("seed", range(10))
def test_formatted_directories_survive_power_loss(seed: int) -> None:
    disk, plan = FaultyDisk(seed), Plan.create(brokers=3, data="/new/data")
    env = Env(SystemClock(), SeededEntropy(seed), disk, RealNetwork())
    config = load(profile="durable", brokers=3, planned=plan.properties(1))
    format_directory(plan, 1, config, env)
    format_quorum(env, metadata_directory(config), initial_voters(plan, 1, config, DIRECTORY))
    config = load(profile="durable", brokers=3, planned=plan.properties(2))
    format_node(plan, 2, config, env, voters=None, ignore_formatted=False)
    disk.crash()
    for node in "1", "2":
        assert disk.exists(f"/new/data/{node}/meta.properties")
        assert disk.exists(f"/new/data/{node}/__cluster_metadata-0/{0:020}-{0:010}.checkpoint")


def test_lost_directory_gets_a_new_id_unless_all_directories_were_lost(tmp_path: Path) -> None:
    home, env = tmp_path / "data", Env.real()
    plan = Plan.create(brokers=3, data=str(home))

    def identities() -> list[str]:
        for node in plan.nodes:
            format_directory(plan, node.id, load(profile="durable", brokers=3, planned=plan.properties(node.id)), env)
        found = [decode_properties((home / str(node.id) / META_PROPERTIES).read_bytes()) for node in plan.nodes]
        return [properties["directory.id"] for properties in found]

    planned = [uuid_to_text(node.directory_id) for node in plan.nodes]
    plan.save_in(str(home))
    assert identities() == planned
    shutil.rmtree(home / "3")
    plan.save_in(str(home))
    first, second, third = identities()
    assert former_directory_id(env.disk, str(home / "3")) is None
    assert [first, second] == planned[:2]
    assert third != planned[2]
    for node in "123":
        shutil.rmtree(home / node)
    plan.save_in(str(home))
    assert identities() == planned


def test_one_of_two_voters_votes_with_its_former_id_after_directory_loss(tmp_path: Path) -> None:
    """The other voter needs its vote, but its empty logs must not be mistaken for the lost ones."""
    home, env = tmp_path / "data", Env.real()
    plan = Plan.create(brokers=2, data=str(home))
    plan.save_in(str(home))
    planned = plan.node(1).directory_id
    for node, is_lost in (1, False), (2, False), (1, True):
        shutil.rmtree(home / str(node), ignore_errors=True)
        format_directory(plan, node, load(profile="durable", brokers=2, planned=plan.properties(node)), env)
        assert former_directory_id(env.disk, str(home / str(node))) == (planned if is_lost else None)
    found = decode_properties((home / "1" / META_PROPERTIES).read_bytes())
    assert found["directory.id"] != uuid_to_text(planned)


def test_standalone_format_ignores_other_bootstrap_servers() -> None:
    given = {**QUICK_START, "controller.quorum.bootstrap.servers": "localhost:9093,elsewhere:9093", "log.dirs": "/data"}
    config = load(settings=[f"{name}={value}" for name, value in given.items()])
    env = Env(SystemClock(), SeededEntropy(1), FaultyDisk(1), RealNetwork())
    plan = Plan.configured(config, None, "durable")
    format_node(plan, 1, config, env, voters=None, standalone=True, ignore_formatted=False)
    (found,) = scan_snapshots(env.disk, metadata_directory(config)).values()
    assert found.voters is not None
    assert found.voters.ids == {1}


def test_interrupted_format_can_be_repeated() -> None:
    disk = FaultyDisk(1)
    env = Env(SystemClock(), SeededEntropy(1), disk, RealNetwork())
    config = load(settings=[f"{name}={value}" for name, value in {**QUICK_START, "log.dirs": "/data"}.items()])

    def format_it() -> None:
        plan = Plan.configured(config, None, "durable")  # generates new IDs on each call
        format_node(plan, 1, config, env, voters=None, ignore_formatted=False)

    disk.inject(errno.ENOSPC, "open", META_PROPERTIES)
    with pytest.raises(OSError, match="No space left"):
        format_it()
    format_it()
    identity = decode_properties(disk.read_file(f"/data/{META_PROPERTIES}"))
    (found,) = scan_snapshots(disk, metadata_directory(config)).values()
    assert found.voters is not None
    assert [uuid_to_text(voter.key.directory_id) for voter in found.voters] == [identity["directory.id"]]


def test_initial_controllers_use_apache_kafka_syntax() -> None:
    first, second = uuid_to_text(DIRECTORY), uuid_to_text(DIRECTORY[::-1])
    found = parse_initial_controllers(f"2@[::1]:9093:{second},1@host:9093:{first}")
    assert [(v.id, v.key.directory_id, *v.endpoints[0][1:]) for v in found] == [
        (1, DIRECTORY, "host", 9093),
        (2, DIRECTORY[::-1], "::1", 9093),
    ]


@pytest.mark.parametrize("text", ["", "1", "1@host:9093", "x@host:1:{}", "1@host:{}", "1@host:1:{},1@other:2:{}"])
def test_malformed_initial_controllers_are_rejected(text: str) -> None:
    with pytest.raises(StartError, match="id@host:port:directory-id"):
        parse_initial_controllers(text.replace("{}", uuid_to_text(DIRECTORY)))
