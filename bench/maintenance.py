"""Times a config change and a deletion of all of the benchmark's topics.

The controller responds before the brokers have applied a change, and a broker shows a change before it has updated its
logs. Brokers apply metadata in order, so a measurement ends with two changes of a marker topic, each awaited on every
broker. The first may arrive together with the measured change, but the second is applied after it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial

from bench.partitions import POLL_INTERVAL_S, REPLICAS, TIMEOUT_S, Partitions
from blumfeld.client.admin.configs import ConfigResourceType, Configs, Operation
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import check
from blumfeld.client.groups import Groups
from blumfeld.protocol.messages.delete_topics import DeleteTopicsRequest
from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.primitives import ZERO_UUID

CONFIG = "retention.ms"
DAY_MS = 86_400_000
TOPICS_PER_REQUEST = 5000
"""A controller writes at most 10,000 records for one request."""
TOPICS_PER_GROUP = 3
LAST_COMMIT_VERSION_WITH_NAMES = 9


async def seconds_to_change_config(partitions: Partitions) -> float:
    """Set the retention time of all topics, and return the seconds until every broker has applied it."""
    client, topics = partitions.client, await _topics(partitions)
    await client.create_topic(marker := "marker-of-change", 1, REPLICAS)
    resource = IncrementalAlterConfigsRequest.Resource
    configs = [resource.Config(name=CONFIG, config_operation=Operation.SET, value=str(DAY_MS))]
    began = time.perf_counter()
    for names in _chunks(topics, TOPICS_PER_REQUEST):
        changes = [resource(resource_type=ConfigResourceType.TOPIC, resource_name=n, configs=configs) for n in names]
        for result in (await client.any_broker(IncrementalAlterConfigsRequest(resources=changes))).responses:
            check(result.error_code, f"configs of {result.resource_name}", result.error_message)
    await _until_applied(client, marker)
    return time.perf_counter() - began


async def seconds_to_delete(partitions: Partitions) -> float:
    """Commit an offset of each topic, and delete all topics. Return the seconds until they and the offsets are gone."""
    client, topics = partitions.client, await _topics(partitions)
    await client.create_topic(marker := "marker-of-deletion", 1, REPLICAS)
    for number, names in enumerate(_chunks(topics, TOPICS_PER_GROUP)):
        await client.retry(partial(_commit, client, f"group-{number}", names))

    async def have_no_offsets() -> bool:
        return not any((await Groups(client).all_committed()).values())

    assert not await have_no_offsets()
    began = time.perf_counter()
    for names in _chunks(topics, TOPICS_PER_REQUEST):
        deletions = [DeleteTopicsRequest.Topic(name=name, topic_id=ZERO_UUID) for name in names]
        request = DeleteTopicsRequest(topics=deletions, timeout_ms=int(TIMEOUT_S * 1000))
        for result in (await client.any_broker(request)).responses:
            check(result.error_code, f"deleting {result.name}", result.error_message)
    await _until_applied(client, marker)
    await _until(have_no_offsets, "groups still have offsets of the deleted topics")
    return time.perf_counter() - began


async def _topics(partitions: Partitions) -> list[str]:
    topics = sorted({topic for topic, _ in await partitions.describe()})
    assert topics, "no broker reports a topic"
    return topics


def _chunks(names: Sequence[str], size: int) -> Iterator[Sequence[str]]:
    return (names[first : first + size] for first in range(0, len(names), size))


async def _commit(client: ClusterClient, group: str, names: Sequence[str]) -> None:
    offsets = [OffsetCommitRequest.Topic.Partition(partition_index=0, committed_offset=1, committed_metadata="")]
    topics = [OffsetCommitRequest.Topic(name=name, partitions=offsets) for name in names]
    request = OffsetCommitRequest(group_id=group, member_id="", topics=topics)
    response = await client.broker(await client.coordinator(group), request, max_version=LAST_COMMIT_VERSION_WITH_NAMES)
    for topic in response.topics:
        check(topic.partitions[0].error_code, f"offset of {topic.name}")


async def _until_applied(client: ClusterClient, marker: str) -> None:
    """Wait until every broker has applied all earlier metadata changes."""
    brokers = [broker.node_id for broker in (await client.metadata([])).brokers]
    assert len(brokers) == REPLICAS, f"only the brokers {brokers} are not fenced"
    resource = DescribeConfigsRequest.Resource(
        resource_type=ConfigResourceType.TOPIC, resource_name=marker, configuration_keys=[CONFIG]
    )

    async def shows(broker: int, value: str) -> bool:
        (result,) = (await client.broker(broker, DescribeConfigsRequest(resources=[resource]))).results
        return [config.value for config in result.configs] == [value]

    for value in str(DAY_MS), str(2 * DAY_MS):
        await Configs(client).change(ConfigResourceType.TOPIC, marker, {CONFIG: value})
        for broker in brokers:
            await _until(partial(shows, broker, value), f"broker {broker} has not applied the change")


async def _until(is_done: Callable[[], Awaitable[bool]], failure: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not await is_done():
        assert time.monotonic() < deadline, failure
        await asyncio.sleep(POLL_INTERVAL_S)
