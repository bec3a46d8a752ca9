"""Tests how a node derives its advertised address from its configuration and host names."""

from __future__ import annotations

import pytest

from blumfeld.cluster.metadata.cluster import BrokerRegistration, ClusterImage, ControllerRegistration
from blumfeld.cluster.metadata.cluster import Endpoint as RegisteredEndpoint
from blumfeld.config.kafka_config import load
from blumfeld.config.listeners import Endpoint, parse_listeners
from blumfeld.node.advertised_addresses import (
    check_broker_reachable,
    check_controller_reachable,
    controller_endpoints,
    is_own_quorum,
    own_host,
    with_advertised_host,
)
from blumfeld.node.errors import StartError
from blumfeld.protocol.keys import ApiKey
from tests.helpers.simulated_broker import simulated_broker
from tests.launch.network.fake_names import KnownNames

EVERYWHERE = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093"
CONTROLLER = "controller.listener.names=CONTROLLER"
VOTERS = "controller.quorum.voters=1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093"
NETWORK = {"kafka-1": "10.9.0.1", "kafka-1.example": "10.9.0.1", "kafka-2": "10.9.0.2", "debian": "127.0.1.1"}


async def host(names: KnownNames, *settings: str) -> str:
    config = load(settings=[CONTROLLER, *settings])
    return await own_host(config, parse_listeners(config), names)


@pytest.mark.parametrize(
    "settings",
    [
        ["listeners=PLAINTEXT://:9092", "controller.listener.names="],
        ["listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093"],
        [EVERYWHERE, "advertised.listeners=PLAINTEXT://a:1,CONTROLLER://a:2"],
        [EVERYWHERE, "controller.quorum.voters=1@localhost:9093,2@127.0.0.1:9193"],
        [EVERYWHERE, "controller.quorum.bootstrap.servers=localhost:9093"],
    ],
    ids=["no controller", "explicit host", "advertised", "local voters", "local quorum"],
)
async def test_no_dns_lookup_when_the_host_name_is_not_needed(settings: list[str]) -> None:
    names = KnownNames(own_name="kafka-1.example", address="10.9.0.1")
    assert await host(names, *settings) == "127.0.0.1"
    assert names.asked == []


async def test_node_with_remote_peers_advertises_its_canonical_name() -> None:
    assert await host(KnownNames(NETWORK, own_name="kafka-1.example", address="10.9.0.1"), EVERYWHERE, VOTERS) == (
        "kafka-1.example"
    )


@pytest.mark.parametrize("own_name", [None, "localhost", "debian", "unheard-of", "kafka-2"])
async def test_unusable_host_name_falls_back_to_the_address_facing_the_peers(own_name: str | None) -> None:
    assert await host(KnownNames(NETWORK, own_name=own_name, address="10.9.0.1"), EVERYWHERE, VOTERS) == "10.9.0.1"


async def test_warning_is_logged_when_no_name_resolves(caplog: pytest.LogCaptureFixture) -> None:
    await host(KnownNames(), EVERYWHERE, VOTERS)
    assert "Set advertised.listeners" in caplog.text


async def test_controller_without_peers_uses_its_host_name_or_loopback() -> None:
    assert await host(KnownNames(NETWORK, own_name="kafka-1", address="10.9.0.1"), EVERYWHERE) == "kafka-1"
    assert await host(KnownNames(), EVERYWHERE) == "127.0.0.1"


def test_only_wildcard_listeners_get_the_host_name() -> None:
    bound = [Endpoint("A", "", 1, "PLAINTEXT"), Endpoint("B", "0.0.0.0", 2, "PLAINTEXT"), Endpoint("C", "c", 3, "SSL")]
    assert [str(end) for end in with_advertised_host(bound, "kafka-1")] == ["A://kafka-1:1", "B://kafka-1:2", "C://c:3"]


@pytest.mark.parametrize(
    ("servers", "is_own"),
    [
        ("kafka-1:9093", True),
        ("10.9.0.1:9093", True),
        ("kafka-1:9093,localhost:9093", True),
        ("kafka-1:9094", False),
        ("kafka-2:9093", False),
        ("unheard-of:9093", False),
        ("kafka-1:9093,kafka-2:9093", False),
    ],
)
async def test_node_recognizes_its_own_address_in_bootstrap_servers(servers: str, is_own: bool) -> None:
    config = load(settings=[CONTROLLER, EVERYWHERE, f"controller.quorum.bootstrap.servers={servers}"])
    names = KnownNames(NETWORK, own_name="kafka-1", address="10.9.0.1")
    assert await is_own_quorum(config, parse_listeners(config), names) == is_own


async def check_controllers(names: KnownNames, *settings: str) -> None:
    config = load(settings=[CONTROLLER, *settings])
    await check_controller_reachable(config, parse_listeners(config), 1, names)


async def test_loopback_controller_is_rejected_if_other_voters_are_remote() -> None:
    names = KnownNames(NETWORK, address="10.9.0.1")
    here = "listeners=PLAINTEXT://:9092,CONTROLLER://localhost:9093"
    with pytest.raises(
        StartError, match=r"CONTROLLER://localhost:9093, which the controller on the host kafka-2 cannot reach"
    ):
        await check_controllers(names, here, VOTERS)
    await check_controllers(names, EVERYWHERE, VOTERS)
    await check_controllers(
        names, here, "controller.quorum.voters=1@10.9.0.7:9093"
    )  # the node itself, behind a translated address
    await check_controllers(names, here, "controller.quorum.voters=1@kafka-1:9093,2@kafka-1:9193,3@unheard-of:9093")


def broker(node_id: int, host: str, port: int = 9092, *, fenced: bool = False) -> BrokerRegistration:
    listeners = {"PLAINTEXT": RegisteredEndpoint("PLAINTEXT", host, port, 0)}
    return BrokerRegistration(node_id, 5, bytes(16), listeners, {}, fenced=fenced)


def controller(node_id: int, host: str) -> ControllerRegistration:
    return ControllerRegistration(node_id, bytes(16), {"C": RegisteredEndpoint("C", host, 9093, 0)}, {})


@pytest.mark.parametrize(
    ("others", "controllers"),
    [
        ([broker(2, "kafka-2")], []),
        ([broker(2, "localhost")], []),
        ([broker(2, "localhost", 9192)], [controller(2, "kafka-2")]),
    ],
    ids=["by its listener", "by the same address", "by its controller"],
)
async def test_loopback_broker_is_rejected_if_another_broker_is_remote(
    others: list[BrokerRegistration], controllers: list[ControllerRegistration]
) -> None:
    names = KnownNames(NETWORK, address="10.9.0.1")
    cluster = ClusterImage({b.id: b for b in (broker(1, "localhost"), *others)}, {c.id: c for c in controllers})
    own = RegisteredEndpoint("PLAINTEXT", "localhost", 9092, 0)
    with pytest.raises(
        StartError, match=r"registered as localhost:9092, which broker 2 cannot reach from another host"
    ):
        await check_broker_reachable(cluster, 1, own, names)
    await check_broker_reachable(cluster, 1, own._replace(host="kafka-1"), names)


async def test_loopback_broker_is_accepted_with_local_or_fenced_peers() -> None:
    names = KnownNames(NETWORK, address="10.9.0.1")
    others = [broker(2, "localhost", 9192), broker(3, "kafka-1", 9292), broker(4, "kafka-2", fenced=True)]
    cluster = ClusterImage({b.id: b for b in others}, {2: controller(2, "kafka-1")})
    await check_broker_reachable(cluster, 1, RegisteredEndpoint("PLAINTEXT", "127.0.0.1", 9092, 0), names)


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ([], ["CONTROLLER://kafka-2:9093"]),
        (["listeners=PLAINTEXT://:9092,CONTROLLER://0.0.0.0:1"], ["CONTROLLER://kafka-2:9093"]),
        (["listeners=PLAINTEXT://:9092,CONTROLLER://bound:1"], ["CONTROLLER://bound:1"]),
        (["advertised.listeners=CONTROLLER://advertised:1"], ["CONTROLLER://advertised:1"]),
        (["controller.quorum.voters="], ["CONTROLLER://:9093"]),
        (["controller.quorum.voters=2@kafka-2:0"], ["CONTROLLER://:9093"]),
        (["controller.quorum.voters=2@0.0.0.0:1"], ["CONTROLLER://:9093"]),
        (
            ["listeners=PLAINTEXT://:9092,OTHER://:1,CONTROLLER://:2", "controller.listener.names=CONTROLLER,OTHER"],
            ["OTHER://:1", "CONTROLLER://kafka-2:9093"],
        ),
    ],
)
async def test_voter_address_replaces_only_the_first_controller_listener_without_a_host(settings, expected) -> None:
    config = load(settings=[CONTROLLER, EVERYWHERE, VOTERS, *settings])
    endpoints = await controller_endpoints(config, parse_listeners(config), 2, KnownNames(NETWORK))
    assert [str(end) for end in endpoints] == expected


@pytest.mark.parametrize(
    ("address", "expected"), [("10.9.0.2", "kafka-2"), ("10.0.0.7", "10.0.0.7")], ids=["direct", "NAT"]
)
async def test_voter_address_does_not_stop_loopback_brokers_of_one_host(address: str, expected: str) -> None:
    names = KnownNames(NETWORK, address=address)
    config = load(settings=[CONTROLLER, VOTERS, "listeners=PLAINTEXT://localhost:9192,CONTROLLER://:9093"])
    endpoints = await controller_endpoints(config, parse_listeners(config), 2, names)
    (registered,) = with_advertised_host(endpoints, address)

    cluster = ClusterImage({2: broker(2, "localhost", 9192)}, {2: controller(2, registered.host)})
    await check_broker_reachable(cluster, 1, RegisteredEndpoint("PLAINTEXT", "localhost", 9092, 0), names)
    assert registered.host == expected


def test_controller_describes_itself_with_its_voter_address() -> None:
    properties = {
        "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093",
        "controller.quorum.voters": "1@localhost:19093",
        "controller.quorum.bootstrap.servers": "",
    }
    with simulated_broker(properties) as broker:
        response = broker.run(broker.require(ApiKey.DESCRIBE_CLUSTER, {"endpoint_type": 2}, listener="CONTROLLER"))
    assert [(node.host, node.port) for node in response.brokers] == [("localhost", 19093)]
