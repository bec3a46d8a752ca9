"""Export of a cluster's topics, topic configs, latest records and ACLs as a seed for another cluster.

The source cluster is only read. Replica placement, offsets, groups and passwords are not copied.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from blumfeld.client.admin.acls import list_acls
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.consumer.tail import last_records
from blumfeld.client.errors import RequestFailed, check
from blumfeld.client.producing import Message
from blumfeld.client.record_json import to_fields
from blumfeld.launch.seed.seed_file import Seed, SeedTopic
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest
from blumfeld.registry import SCHEMAS_TOPIC
from blumfeld.security.acls import AclFilter, Operation, PatternType, Permission, ResourceType

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from blumfeld.client.cluster import ClusterClient

TOPICS_PER_REQUEST: Final = 200
DYNAMIC_TOPIC_CONFIG: Final = 1
"""The value with which DescribeConfigs marks a config that is set on the topic (DYNAMIC_TOPIC_CONFIG)."""
CLUSTER_SPECIFIC_CONFIGS: Final = (
    "min.insync.replicas",
    "leader.replication.",
    "follower.replication.",
    "remote.",
    "local.retention.",
)
"""Names or prefixes of topic configs that depend on the source cluster's brokers and are not copied."""


async def export_seed(cluster: ClusterClient, topics: Collection[str], records: int) -> tuple[Seed, str | None]:
    """Export a cluster's topics as a seed.

    If no topics are given, all topics are exported. The seed has up to `records` of the latest records per partition.
    It omits the ACLs that apply only to other topics than the given ones.

    Return the seed and an error message, which is None unless reading the ACLs failed. Raises ClientError and
    NodeConnectionError.
    """
    metadata = await cluster.metadata(topics or None)
    for topic in metadata.topics:
        missing = topic.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        check(topic.error_code, f"topic {topic.name}", "no such topic" if missing else None)
    # The schemas topic is copied only if the user names it, because its latest records alone are not a valid state.
    selected = (topic for topic in metadata.topics if topics or not (topic.is_internal or topic.name == SCHEMAS_TOPIC))
    counts = {topic.name or "": len(topic.partitions) for topic in selected}
    names = sorted(counts)
    seed = Seed(refresh_timestamps=True)
    for start in range(0, len(names), TOPICS_PER_REQUEST):
        for name, config in (await _configs(cluster, names[start : start + TOPICS_PER_REQUEST])).items():
            seed.topics.append(SeedTopic(name, counts[name], config=config))
    if records:
        for found in seed.topics:
            found.records = await _latest_records(cluster, found.name, records)
    everything = AclFilter(ResourceType.ANY, None, PatternType.ANY, None, None, Operation.ANY, Permission.ANY)
    try:
        rules = await list_acls(cluster, everything)
    except RequestFailed as error:
        return seed, None if error.code == ErrorCode.SECURITY_DISABLED else str(error)
    from blumfeld.launch.security.acl_options import format_rule

    if topics:
        rules = [rule for rule in rules if rule.resource_type != ResourceType.TOPIC]
        for name in names:
            rules += await list_acls(cluster, AclFilter(ResourceType.TOPIC, name, PatternType.MATCH))
    seed.acls = [format_rule(rule) for rule in sorted(set(rules))]
    return seed, None


async def _configs(cluster: ClusterClient, names: Iterable[str]) -> dict[str, dict[str, str]]:
    """Return the topic-level config overrides of each topic.

    Configs that apply only to the source cluster (`CLUSTER_SPECIFIC_CONFIGS`) are omitted.
    """
    resource = DescribeConfigsRequest.Resource
    request = DescribeConfigsRequest(
        resources=[
            resource(resource_type=ResourceType.TOPIC, resource_name=name, configuration_keys=None) for name in names
        ]
    )
    found = {}
    for result in (await cluster.any_broker(request)).results:
        check(result.error_code, f"configs of {result.resource_name}", result.error_message)
        found[result.resource_name] = {
            config.name: config.value
            for config in result.configs
            if config.config_source == DYNAMIC_TOPIC_CONFIG
            and config.value is not None
            and not config.name.startswith(CLUSTER_SPECIFIC_CONFIGS)
        }
    return found


async def _latest_records(cluster: ClusterClient, topic: str, count: int) -> list[Message]:
    consumer = Consumer(cluster, read_committed=True)
    starts, ends = await consumer.offsets(topic, None, EARLIEST), await consumer.offsets(topic, None, LATEST)
    return [
        Message(record.value, record.key, record.headers, record.timestamp, record.partition)
        for partition, start in starts.items()
        for record in await last_records(cluster, topic, partition, count, start=start, end=ends[partition])
    ]


def as_fields(seed: Seed) -> dict[str, Any]:
    """Convert a seed to the structure of a seed file."""
    return {
        "topics": {
            topic.name: {
                "partitions": topic.partitions,
                "config": topic.config,
                "records": [_fields(message) for message in topic.records],
            }
            for topic in seed.topics
        },
        "acls": seed.acls,
        "refresh_timestamps": seed.refresh_timestamps,
    }


def _fields(message: Message) -> dict[str, Any]:
    record = Consumed(
        "", message.partition or 0, 0, message.timestamp or 0, message.key, message.value, message.headers
    )
    fields = to_fields(record)
    return {name: value for name, value in fields.items() if name not in ("topic", "offset") and value != {}}
