"""Checks a topic's partitions against its min.insync.replicas."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.client.admin.configs import ConfigResourceType, config_resources
from blumfeld.client.admin.topology import PartitionState, TopicPartition, describe_partitions
from blumfeld.client.errors import ClientError, NodeConnectionError, check
from blumfeld.config.min_isr import ORIGIN_PREFIX, SOURCES, Advice, MinIsr
from blumfeld.config.topics import MIN_ISR
from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

_REQUEST_TIMEOUT_MS: Final = 5_000


async def min_isr_warning(cluster: ClusterClient, topic: str, options: str) -> Advice | None:
    """Return advice if a topic is stalled, or if one stopped broker would stall it.

    Errors are ignored, because a user who may create or view a topic need not be allowed to describe its configs.
    """
    try:
        return await check_min_isr(cluster, await describe_partitions(cluster, [topic]), options)
    except (ClientError, NodeConnectionError):
        return None


async def check_min_isr(
    cluster: ClusterClient, partitions: Mapping[TopicPartition, PartitionState], options: str
) -> Advice | None:
    """Return advice for the given partitions of one topic. The advice for the smallest ISR also fixes the others."""
    by_leader: dict[int, MinIsr] = {}
    warning = None
    for (topic, index), state in sorted(partitions.items(), key=lambda item: len(item[1].isr)):
        if state.is_offline or len(state.replicas) == 1:
            continue
        if state.leader not in by_leader:
            by_leader[state.leader] = await _describe(cluster, topic, state.leader, options)
        if stalled := by_leader[state.leader].stalled(index, state.replicas, state.isr):
            return stalled
        warning = warning or by_leader[state.leader].without_spare(len(state.replicas))
    return warning


async def _describe(cluster: ClusterClient, topic: str, leader: int, options: str) -> MinIsr:
    """Ask a leader for its value, which can differ from that of other brokers."""
    resources = config_resources(ConfigResourceType.TOPIC, [topic], [MIN_ISR])
    request = DescribeConfigsRequest(resources=resources, include_documentation=True)

    async def attempt() -> MinIsr:
        result = (await cluster.broker(leader, request, timeout_ms=_REQUEST_TIMEOUT_MS)).results[0]
        check(result.error_code, f"configs of topic {topic}", result.error_message)
        for config in result.configs:
            if config.name == MIN_ISR and config.value:
                origin = (config.documentation or "").partition(ORIGIN_PREFIX)[2].removesuffix(".")
                source = SOURCES.get(config.config_source, "an unknown source")
                return MinIsr(topic, int(config.value), origin or source, options)
        raise ClientError(f"broker {leader} does not report {MIN_ISR}")

    return await cluster.with_timeouts(0).retry(attempt)  # retries only until the leader knows a new topic
