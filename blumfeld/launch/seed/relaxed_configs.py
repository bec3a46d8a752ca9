"""Relax a topic's configs while the records of a saved clone are written.

A topic can hold records that it would reject today: they were compressed, they have aged, or its configs have changed.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Final

from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.errors import ClientError, check, is_denied
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.producing import Message

_SIZE_LIMITS: Final = ("max.message.bytes", "segment.bytes")
_PAST_LIMIT: Final = "message.timestamp.before.max.ms"
_FUTURE_LIMIT: Final = "message.timestamp.after.max.ms"
CHECKED_CONFIGS: Final = ("cleanup.policy", *_SIZE_LIMITS, _PAST_LIMIT, _FUTURE_LIMIT)
_MAX_BATCH_OVERHEAD_BYTES: Final = 100
_MAX_LOADING_MS: Final = 600_000
"""The time by which records may age while their topic is loaded."""


def needed_changes(config: Mapping[str, str | None], records: Sequence[Message], now_ms: int) -> dict[str, str]:
    """Return the changes with which a topic accepts `records`. `config` has its values of `CHECKED_CONFIGS`."""
    needed: dict[str, int] = dict.fromkeys(_SIZE_LIMITS, max(map(_batch_bytes, records)))
    if timestamps := [record.timestamp for record in records if record.timestamp is not None]:
        needed[_PAST_LIMIT] = now_ms - min(timestamps) + _MAX_LOADING_MS
        needed[_FUTURE_LIMIT] = max(timestamps) - now_ms
    changes = {name: str(value) for name, value in needed.items() if int(config.get(name) or value) < value}
    if "compact" in (config.get("cleanup.policy") or "") and any(record.key is None for record in records):
        changes |= {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
    return changes


def _batch_bytes(record: Message) -> int:
    """Return an upper bound for the size of a batch that has only this record."""
    return len(record.key or b"") + len(record.value or b"") + record.header_bytes + _MAX_BATCH_OVERHEAD_BYTES


@asynccontextmanager
async def changed_configs(cluster: ClusterClient, topic: str, changes: Mapping[str, str]) -> AsyncIterator[None]:
    """Change a topic's configs for the duration of the block, unless the client lacks the permission.

    Raises ClientError and NodeConnectionError.
    """
    configs = Configs(cluster)
    overrides: dict[str, str | None] = {}
    try:
        if changes:
            before = await configs.describe(ConfigResourceType.TOPIC, topic)
            overrides = {each.name: each.value if each.is_own else None for each in before if each.name in changes}
            try:
                await configs.change(ConfigResourceType.TOPIC, topic, changes)
            except ClientError as error:
                if not is_denied(error):
                    raise
                overrides = {}  # the needed limits are upper bounds, so the records may fit anyway
            else:
                await cluster.retry(partial(_check_leaders, cluster, topic, changes))
        yield
    finally:
        if overrides:
            await configs.change(ConfigResourceType.TOPIC, topic, overrides)


async def _check_leaders(cluster: ClusterClient, topic: str, changes: Mapping[str, str]) -> None:
    """Raise a retriable error unless the leaders of all partitions have applied the changes."""
    resource = DescribeConfigsRequest.Resource(
        resource_type=ConfigResourceType.TOPIC, resource_name=topic, configuration_keys=list(changes)
    )
    for leader in sorted({partition.leader_id for partition in (await cluster.topic(topic)).partitions}):
        (result,) = (await cluster.broker(leader, DescribeConfigsRequest(resources=[resource]))).results
        if {config.name: config.value for config in result.configs} != changes:
            check(ErrorCode.REQUEST_TIMED_OUT, f"configs of topic {topic}", f"broker {leader} has not applied them")
