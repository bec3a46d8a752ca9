"""The check for brokers whose memory or disk is full, for `blumfeld doctor`.

A broker without a data directory reports `blumfeld.memory.max.bytes` as the size of its volume (KIP-827), and no usable
bytes while it rejects appends.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from blumfeld.cli.doctor.replication_checks import Problem
from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.admin.nodes import describe_log_dirs
from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.protocol.errors import ProtocolError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.client.cluster import ClusterClient

_LIMIT: Final = "blumfeld.memory.max.bytes"
_DEFAULT_LIMIT_BYTES: Final = 1 << 30
"""The size to which a limit that was lowered at startup can rise again. The property keeps its value from the start."""
_WARNING_RATIO: Final = 0.1
"""The share of free memory below which a broker gets a warning."""


async def check_space(cluster: ClusterClient, brokers: Iterable[int], options: str) -> list[Problem]:
    """Return a problem for each of `brokers` that is full. `options` is appended to each suggested command."""
    found = await asyncio.gather(*(_check_broker(cluster, broker, options) for broker in brokers))
    return [problem for problem in found if problem is not None]


async def _check_broker(cluster: ClusterClient, broker: int, options: str) -> Problem | None:
    try:
        directories = await describe_log_dirs(cluster, broker)
        scarce = [each for each in directories if 0 <= each.usable_bytes < each.total_bytes * _WARNING_RATIO]
        if not scarce:
            return None
        entries = await Configs(cluster).describe(ConfigResourceType.BROKER, str(broker))
    except (ClientError, NodeConnectionError, ProtocolError) as error:
        return Problem("space", f"could not check the free space of broker {broker}: {error}", "", caveat="unknown")
    configs = {entry.name: entry.value for entry in entries}
    fullest = min(scarce, key=lambda each: each.usable_bytes)
    purge = f"`blumfeld topics purge TOPIC {options}`"
    limit = int(configs.get(_LIMIT) or -1)
    if not 0 <= limit <= fullest.total_bytes <= max(limit, _DEFAULT_LIMIT_BYTES) or configs.get("log.dirs"):
        found = f"the disk of broker {broker} is full: {fullest.log_dir}"
        fix = f"enlarge the disk or free space on it, for example with {purge}"
        return None if fullest.usable_bytes else Problem("space", found, fix)
    state = f"has only {fullest.usable_bytes} bytes left" if fullest.usable_bytes else "is full, so it rejects writes"
    return Problem(
        "space",
        f"broker {broker} keeps its data in memory and {state} ({_LIMIT}={fullest.total_bytes})",
        f"delete the records of a large topic with {purge}; to store more, start the broker with --data DIR or raise "
        "the limit",
        caveat="warning" if fullest.usable_bytes else "",
    )
