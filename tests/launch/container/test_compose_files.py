"""Tests that Compose files written for Apache Kafka's image work with only the image name changed.

The environments come from Apache Kafka's examples: one combined node, and separate controllers and brokers. Host names
and ports are replaced because the services run as local processes.
"""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from blumfeld.config.listeners import parse_listeners, parse_voters
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve
from blumfeld.protocol.messages.describe_cluster import DescribeClusterRequest
from blumfeld.testing import Kafka
from tests.helpers.raw import Raw
from tests.launch.container.compose import TIMEOUT_S, Services
from tests.launch.container.dockerfile import image_environment


@pytest.mark.slow
def test_single_combined_node_example(services: Services) -> None:
    host, inside, controller = services.port(), services.port(), services.port()
    services.start(
        "broker",
        {
            "KAFKA_NODE_ID": "1",
            "KAFKA_PROCESS_ROLES": "broker,controller",
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": (
                "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT"
            ),
            "KAFKA_LISTENERS": f"CONTROLLER://:{controller},PLAINTEXT_HOST://:{host},PLAINTEXT://:{inside}",
            "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT_HOST://localhost:{host},PLAINTEXT://127.0.0.1:{inside}",
            "KAFKA_CONTROLLER_QUORUM_VOTERS": f"1@localhost:{controller}",
        },
    )
    services.wait_ready()
    with Kafka(f"localhost:{host}", timeout_s=TIMEOUT_S) as kafka:
        topic = kafka.topic()
        kafka.produce(topic, b"hello")
        assert [record.value for record in kafka.consume(topic)] == [b"hello"]
    assert "is not a known property" not in services.log("broker")
    assert services.stop("broker") == 0


@pytest.mark.slow
def test_separate_controllers_and_brokers_example(services: Services) -> None:
    controllers = {f"controller-{n}": services.port() for n in (1, 2, 3)}
    voters = ",".join(f"{n}@localhost:{port}" for n, port in enumerate(controllers.values(), 1))
    for n, (name, port) in enumerate(controllers.items(), 1):
        environment = {
            "KAFKA_NODE_ID": str(n),
            "KAFKA_PROCESS_ROLES": "controller",
            "KAFKA_LISTENERS": f"CONTROLLER://:{port}",
            "KAFKA_CONTROLLER_QUORUM_VOTERS": voters,
        }
        services.start(name, environment)
    brokers = {f"broker-{n}": services.port() for n in (4, 5)}
    for n, (name, port) in enumerate(brokers.items(), 4):
        environment = {
            "KAFKA_NODE_ID": str(n),
            "KAFKA_PROCESS_ROLES": "broker",
            "KAFKA_LISTENERS": f"PLAINTEXT://:{port}",
            "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://localhost:{port}",
            "KAFKA_CONTROLLER_QUORUM_VOTERS": voters,
        }
        services.start(name, environment)
    ready = services.wait_ready()
    assert [len(ready[name].brokers) for name in (*controllers, *brokers)] == [0, 0, 0, 1, 1]
    with Kafka(",".join(f"localhost:{port}" for port in brokers.values()), timeout_s=TIMEOUT_S) as kafka:
        greeting = f":{controllers['controller-1']}"
        kafka.wait_until(lambda: greeting in services.log("controller-1"), "the controller logs its address")
        topic = kafka.topic(partitions=2, replication_factor=2)
        kafka.wait_until(lambda: kafka.isr(topic) == [4, 5], "both brokers are in sync")
        kafka.produce(topic, b"hello", partition=0)
        with Raw(f"127.0.0.1:{controllers['controller-2']}") as raw:
            request = DescribeClusterRequest(include_cluster_authorized_operations=False, endpoint_type=2)
            kafka.wait_until(  # a controller is ready before it has registered
                lambda: sorted(node.broker_id for node in raw.ask(request, 1).brokers) == [1, 2, 3],
                "controller-2 lists all three controllers",
            )
        assert services.stop("controller-1") == 0
        services.start_again("controller-1")
        services.wait_ready()
        assert services.stop("controller-2") == 0, "controller-2 did not stop cleanly"
        other = kafka.topic(partitions=2, replication_factor=2)
        kafka.produce(other, b"still", partition=1)
        assert [record.value for record in kafka.consume(topic)] == [b"hello"]
    for name in (*brokers, "controller-1", "controller-3"):
        assert services.stop(name) == 0, services.log(name)
        assert "Traceback" not in services.log(name)


@pytest.mark.parametrize(("name", "nodes"), [("apache", [1]), ("confluent", [1]), ("bitnami", [0, 1, 2])])
def test_compose_files_of_other_images_resolve_to_the_expected_nodes(name: str, nodes: list[int]) -> None:
    """`test_image.py` runs these files if a container engine is available."""
    file = Path(__file__).parent / "compose" / f"{name}.yml"
    found = yaml.safe_load(file.read_text())["services"].values()
    image = {**image_environment(), "BLUMFELD_MOUNTED_CONFIG": str(file.with_suffix("") / "server.properties")}
    resolved = [
        resolve(StartOptions(), {**image, **{k: str(v) for k, v in service["environment"].items()}}, dry=True)
        for service in found
        if "environment" in service
    ]
    assert [one.node_id for one in resolved] == nodes
    assert len({one.plan.cluster_id for one in resolved}) == 1
    for one in resolved:
        assert {voter.id for voter in parse_voters(one.config)} == set(nodes)
        outside = [end for end in parse_listeners(one.config).advertised.values() if end.host == "localhost"]
        assert len(outside) == 1
