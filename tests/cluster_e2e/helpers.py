"""Queries and waits shared by the end-to-end cluster tests."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import partial

from bench.steady import SteadyProducer
from blumfeld.client.admin.transactions import Transactions
from blumfeld.env.environment import Env
from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest, DescribeQuorumResponse
from blumfeld.protocol.messages.elect_leaders import ElectLeadersRequest
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.rpc.node_client import NodeClient, NodeConnectionError
from blumfeld.testing import Cluster, Kafka
from tests.helpers.raw import Raw
from tests.helpers.waiting import wait_until

METADATA_TOPIC = "__cluster_metadata"
ALL_BROKERS = [1, 2, 3]
REJOIN_TIMEOUT_S = 60.0
"""The time allowed for a broker to rejoin every ISR on a busy machine."""


async def _quorum(cluster: Cluster) -> DescribeQuorumResponse:
    topic = DescribeQuorumRequest.Topic
    request = DescribeQuorumRequest(
        topics=[topic(topic_name=METADATA_TOPIC, partitions=[topic.Partition(partition_index=0)])]
    )
    last: Exception = LookupError("no broker is running")
    for broker in cluster.brokers.values():
        if not broker.is_running:
            continue
        link = NodeClient(Env.real(), broker.host, broker.port, client_id="story")
        try:
            response: DescribeQuorumResponse = await link.send(request, timeout_ms=10_000)
        except NodeConnectionError as error:
            last = error
        else:
            return response
        finally:
            link.close()
    raise last


def active_controller(cluster: Cluster) -> int:
    """Wait for an active controller and return its node ID."""
    found = -1

    def check() -> bool:
        nonlocal found
        try:
            partition = asyncio.run(_quorum(cluster)).topics[0].partitions[0]
        except NodeConnectionError:
            return False
        found = partition.leader_id if not partition.error_code else -1
        return found >= 0

    wait_until(check, "a controller is active")
    return found


def elect_preferred_leaders(cluster: Cluster) -> int:
    """Run a preferred leader election for all partitions and return the number of leaders elected."""

    async def ask() -> int:
        broker = next(b for b in cluster.brokers.values() if b.is_running)
        link = NodeClient(Env.real(), broker.host, broker.port, client_id="story")
        try:
            response = await link.send(ElectLeadersRequest(election_type=0, topic_partitions=None, timeout_ms=30_000))
        finally:
            link.close()
        assert not response.error_code
        return sum(not p.error_code for t in response.replica_election_results for p in t.partition_result)

    return asyncio.run(ask())


def leader(cluster: Cluster, topic: str, partition: int = 0) -> int:
    """Wait until the partition has a leader and return its ID."""
    found = -1

    def check() -> bool:
        nonlocal found
        found = cluster.kafka.leaders(topic)[partition]
        return found >= 0

    wait_until(check, f"{topic}-{partition} has a leader")
    return found


def wait_for_isr(
    cluster: Cluster, topic: str, isr: list[int] | None = None, partition: int = 0, *, at: int | None = None
) -> None:
    """Wait until the ISR equals `isr` (default: all brokers), as reported by broker `at` or by any broker."""
    wanted = ALL_BROKERS if isr is None else isr
    description = f"the ISR of {topic}-{partition} is {wanted}"
    if at is None:
        wait_until(lambda: cluster.kafka.isr(topic, partition) == wanted, description)
    else:
        broker = cluster.brokers[at]
        with Kafka(f"{broker.host}:{broker.port}") as kafka:  # this client queries only that broker
            wait_until(lambda: kafka.isr(topic, partition) == wanted, f"{description} at broker {at}")


def wait_until_all_in_sync(cluster: Cluster) -> None:
    """Wait until no partition is under-replicated."""
    kafka = cluster.kafka

    def in_sync() -> bool:
        topics = kafka._run(kafka._cluster.metadata()).topics
        return all(sorted(p.isr_nodes) == sorted(p.replica_nodes) for topic in topics for p in topic.partitions)

    wait_until(in_sync, "all replicas are in sync")


def wait_for_markers(kafka: Kafka, *transactional_ids: str) -> None:
    """Wait until the last transaction of each ID is complete, so that read_committed consumers see its outcome.

    A coordinator responds to EndTxn before it writes the markers.
    """
    for transactional_id in transactional_ids:
        kafka._run(Transactions(kafka._cluster).wait_until_complete(transactional_id))


def wait_for_configs(address: str, resource_type: int, name: str, configs: Mapping[str, str]) -> None:
    """Wait until every broker in the cluster at `address` reports these configs for a resource.

    Blumfeld responds to a change when one broker has applied it. Apache Kafka can respond before any broker has.
    """
    resource = DescribeConfigsRequest.Resource(
        resource_type=resource_type, resource_name=name, configuration_keys=list(configs)
    )

    def has_configs(raw: Raw) -> bool:
        (result,) = raw.ask(DescribeConfigsRequest(resources=[resource]), 4).results
        return {config.name: config.value for config in result.configs} == configs

    with Raw(address, REJOIN_TIMEOUT_S) as raw:
        brokers = raw.ask(MetadataRequest(topics=[]), 9).brokers
    for broker in brokers:
        with Raw(f"{broker.host}:{broker.port}", REJOIN_TIMEOUT_S) as raw:
            wait_until(partial(has_configs, raw), f"broker {broker.node_id} reports {configs} for {name}")


def put_leader_on(cluster: Cluster, node: int, config: Mapping[str, str] | None = None) -> str:
    """Create a single-partition topic whose leader is this node, and return its name."""
    for _ in range(100):  # placement is random
        topic = cluster.kafka.topic(partitions=1, config=config)
        if leader(cluster, topic) == node:
            return topic
    raise AssertionError(f"broker {node} was never chosen as leader")


def numbers(cluster: Cluster, topic: str, partition: int = 0) -> list[int]:
    """Return the values of a partition as integers, in offset order."""
    return [int(record.value or b"-1") for record in cluster.kafka.consume(topic, partition=partition)]


def assert_exact(cluster: Cluster, topic: str, producer: SteadyProducer) -> None:
    """Assert that every record of a finished idempotent producer is stored once and in order."""
    assert not producer.failed, producer.failed[:3]
    found = numbers(cluster, topic)
    assert found == sorted(set(found)), "records are duplicated or out of order"
    lost = set(producer.acknowledged).difference(found)
    assert not lost, f"{len(lost)} acknowledged records are lost: {sorted(lost)[:10]}"
    assert found == list(range(len(found)))


def coordinator(cluster: Cluster, group: str) -> int:
    kafka = cluster.kafka
    return int(kafka._run(kafka._cluster.coordinator(group)))
