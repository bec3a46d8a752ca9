"""`kafka-topics`: `--list`, `--create`, `--alter`, `--describe` and `--delete`."""

from __future__ import annotations

import sys
from argparse import Namespace
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from blumfeld.cli.kafka_tools.common import SingleValue, ToolParser, run_with_client, topic_pattern
from blumfeld.env.printable import warn

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.messages.metadata import MetadataResponse

    AddingReplicas = Mapping[tuple[str | None, int], Sequence[int]]

DEFAULT_CONFIG = 5
REASSIGNMENTS_TIMEOUT_MS = 2500
"""The wait for the controller's list of reassignments. It is short, because topics can be described without it."""
_FILTERS = (
    "under-replicated-partitions",
    "unavailable-partitions",
    "under-min-isr-partitions",
    "at-min-isr-partitions",
)


def main(arguments: Sequence[str]) -> int:
    """Run the emulated `kafka-topics` tool and return its exit code."""
    parser = ToolParser("kafka-topics")
    parser.add_bootstrap()
    parser.add_actions(*_TOPIC_ACTIONS)
    parser.add_argument(
        "--topic",
        action=SingleValue,
        help="The topic name for --create; for other actions, a regular expression that matches topic names.",
    )
    parser.add_argument("--partitions", type=int, default=-1)
    parser.add_argument("--replication-factor", type=int, default=-1)
    parser.add_argument("--config", action="append", default=[], metavar="NAME=VALUE")
    for flag in ("if-not-exists", "if-exists", "exclude-internal", *_FILTERS):
        parser.add_argument(f"--{flag}", action="store_true")
    options = parser.parse(arguments)
    parser.allow_only_with(options, ["describe", "list"], *_FILTERS)
    if not options.topic and options.action in ("create", "alter", "delete"):  # "" may be an unset shell variable
        parser.error("--topic is missing or empty")
    if options.action == "create" and any("=" not in setting for setting in options.config):
        parser.error("--config must be NAME=VALUE")
    if options.action == "delete":
        parser.allow_only_with(options, [], "partitions", "replication-factor", "config")
    if options.action == "alter":
        if options.config:
            parser.error("--alter cannot change configs; use kafka-configs --alter")
        if options.replication_factor != -1:
            parser.error("--alter cannot change the replication factor; use `blumfeld reassign --replication-factor`")
        if options.partitions == -1:
            parser.error("--alter requires --partitions")
    return run_with_client(options, lambda cluster: _TOPIC_ACTIONS[options.action](cluster, options))


async def _matching_topics(cluster: ClusterClient, options: Namespace) -> list[MetadataResponse.Topic]:
    """Return the topics that match `--topic`, sorted by name."""

    pattern = topic_pattern(options.topic)
    all_topics = (await cluster.retry(cluster.metadata)).topics
    found = [
        t for t in all_topics if pattern.fullmatch(t.name or "") and not (t.is_internal and options.exclude_internal)
    ]
    if options.topic and not found and options.action != "list":
        from blumfeld.cli.admin.hidden_topics import warn_if_denied

        await warn_if_denied(cluster, options.topic)
        if not options.if_exists:
            raise ValueError(f"Topic '{options.topic}' does not exist as expected")
        print(f"No topic matches '{options.topic}'.", file=sys.stderr)
    return sorted(found, key=lambda topic: topic.name or "")


async def _list_topics(cluster: ClusterClient, options: Namespace) -> None:
    topics = await _matching_topics(cluster, options)
    if _has_filter(options):
        adding = await _adding_replicas(cluster, topics, options)
        topics = [topic for topic in topics if await _filtered_partitions(cluster, topic, options, adding)]
    print("\n".join(topic.name or "" for topic in topics))


def _has_filter(options: Namespace) -> bool:
    return any(getattr(options, name.replace("-", "_")) for name in _FILTERS)


async def _adding_replicas(
    cluster: ClusterClient, topics: Sequence[MetadataResponse.Topic], options: Namespace
) -> AddingReplicas:
    """Return the replicas that reassignments are adding, if they can affect the output. Warn if they are unknown."""
    uses_factor = options.under_replicated_partitions or not _has_filter(options)
    # A reassignment completes once all replicas are in sync.
    may_be_moving = any(len(p.isr_nodes) < len(p.replica_nodes) for topic in topics for p in topic.partitions)
    if not (uses_factor and may_be_moving):
        return {}
    from blumfeld.client.errors import ClientError, NodeConnectionError, check
    from blumfeld.protocol.messages.list_partition_reassignments import ListPartitionReassignmentsRequest

    client, what = cluster.with_timeouts(0, REASSIGNMENTS_TIMEOUT_MS), "listing reassignments"
    try:
        if not await client.supports(ListPartitionReassignmentsRequest, 0):
            return {}
        response = await client.controller(ListPartitionReassignmentsRequest(), what)
        check(response.error_code, what, response.error_message)
    except (ClientError, NodeConnectionError) as error:
        warn(f"replicas that a reassignment is adding count as regular replicas here: {error}")
        return {}
    return {(topic.name, p.partition_index): p.adding_replicas for topic in response.topics for p in topic.partitions}


def _replication_factor(
    topic: MetadataResponse.Topic, partition: MetadataResponse.Topic.Partition, adding: AddingReplicas
) -> int:
    """Return the number of a partition's replicas, without those that a reassignment is adding."""
    new = adding.get((topic.name, partition.partition_index), ())
    return sum(broker not in new for broker in partition.replica_nodes)


async def _filtered_partitions(
    cluster: ClusterClient, topic: MetadataResponse.Topic, options: Namespace, adding: AddingReplicas
) -> list[MetadataResponse.Topic.Partition]:
    """Return the partitions that match a filter option, such as `--unavailable-partitions`."""
    needs_min_isr = options.under_min_isr_partitions or options.at_min_isr_partitions
    settings = await _configs(cluster, topic.name or "") if needs_min_isr else {}
    min_isr = int(settings.get("min.insync.replicas") or 1)
    return [
        p
        for p in sorted(topic.partitions, key=lambda p: p.partition_index)
        if (options.under_replicated_partitions and len(p.isr_nodes) < _replication_factor(topic, p, adding))
        or (options.unavailable_partitions and p.leader_id < 0)
        or (options.under_min_isr_partitions and (p.leader_id < 0 or len(p.isr_nodes) < min_isr))
        or (options.at_min_isr_partitions and len(p.isr_nodes) == min_isr)
    ]


async def _create_topic(cluster: ClusterClient, options: Namespace) -> None:
    from blumfeld.client.admin.min_isr import min_isr_warning
    from blumfeld.client.errors import RequestFailed
    from blumfeld.config.min_isr import command_options
    from blumfeld.protocol.errors import ErrorCode

    configs = dict(setting.partition("=")[::2] for setting in options.config)
    try:
        await cluster.create_topic(options.topic, options.partitions, options.replication_factor, configs)
    except RequestFailed as error:
        if error.code != ErrorCode.TOPIC_ALREADY_EXISTS or not options.if_not_exists:
            raise
        print(f"Topic {options.topic} already exists and is unchanged.", file=sys.stderr)
    else:
        print(f"Created topic {options.topic}.")
        connection = command_options(cluster.bootstrap_servers, options.command_config)
        if warning := await min_isr_warning(cluster, options.topic, connection):
            warn(str(warning))


async def _alter_topics(cluster: ClusterClient, options: Namespace) -> None:
    from blumfeld.client.errors import naming_changes

    with naming_changes("altered") as done:
        for topic in await _matching_topics(cluster, options):
            await cluster.add_partitions(topic.name or "", options.partitions)
            done.append(topic.name or "")


async def _delete_topics(cluster: ClusterClient, options: Namespace) -> None:
    from blumfeld.cli.admin.topic_deletion import confirm_deletion
    from blumfeld.client.errors import naming_changes

    names = [topic.name or "" for topic in await _matching_topics(cluster, options)]
    if not confirm_deletion(names):
        raise ValueError("no topic was deleted, because the deletion was not confirmed.")
    with naming_changes("deleted") as done:
        for name in names:
            await cluster.delete_topic(name)
            done.append(name)


async def _describe_topics(cluster: ClusterClient, options: Namespace) -> None:
    from blumfeld.protocol.primitives import uuid_to_text

    topics = await _matching_topics(cluster, options)
    adding = await _adding_replicas(cluster, topics, options)
    for topic in topics:
        partitions = sorted(topic.partitions, key=lambda p: p.partition_index)
        if _has_filter(options):
            partitions = await _filtered_partitions(cluster, topic, options, adding)
        else:
            settings = await _configs(cluster, topic.name or "")
            configs = ",".join(f"{name}={value}" for name, value in settings.items())
            print(
                f"Topic: {topic.name}\tTopicId: {uuid_to_text(topic.topic_id)}\tPartitionCount: {len(partitions)}"
                f"\tReplicationFactor: {_replication_factor(topic, partitions[0], adding)}\tConfigs: {configs}"
            )
        for p in partitions:
            print(
                f"\tTopic: {topic.name}\tPartition: {p.partition_index}"
                f"\tLeader: {'none' if p.leader_id < 0 else p.leader_id}"
                f"\tReplicas: {','.join(map(str, p.replica_nodes))}\tIsr: {','.join(map(str, p.isr_nodes))}"
            )


async def _configs(cluster: ClusterClient, topic: str) -> dict[str, str | None]:
    """Return the topic's configs, except those that DescribeConfigs reports as built-in defaults (DEFAULT_CONFIG)."""
    from blumfeld.client.admin.configs import ConfigResourceType, config_resources
    from blumfeld.protocol.errors import ErrorCode
    from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest

    request = DescribeConfigsRequest(resources=config_resources(ConfigResourceType.TOPIC, [topic]))
    found = (await cluster.any_broker(request)).results[0]
    if found.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        warn(f"the configs of {topic} are unknown: the user is not authorized for DescribeConfigs.")
    return {config.name: config.value for config in found.configs if config.config_source != DEFAULT_CONFIG}


_TOPIC_ACTIONS = {
    "list": _list_topics,
    "create": _create_topic,
    "alter": _alter_topics,
    "describe": _describe_topics,
    "delete": _delete_topics,
}
