"""The check for configured replication factors that exceed the number of brokers, for `blumfeld doctor`.

Such a factor is a problem only if it keeps every broker from creating `__consumer_offsets`, because no consumer group
can work then. In all other cases it is a warning: the topic exists, or an application may never need it.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from blumfeld.cli.doctor.replication_checks import Problem
from blumfeld.client.admin.configs import ConfigResourceType, Configs, ConfigSource
from blumfeld.client.admin.topology import describe_brokers
from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.internal_topics import OFFSETS_TOPIC

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

_CHECK: Final = "replication-factor"
_OFFSETS_FACTOR: Final = "offsets.topic.replication.factor"
_EFFECTS: Final = {
    _OFFSETS_FACTOR: f"consumer groups cannot work unless {OFFSETS_TOPIC} already exists",
    "transaction.state.log.replication.factor": "transactions cannot work unless __transaction_state already exists",
    "share.coordinator.state.topic.replication.factor": (
        "share groups cannot work unless __share_group_state already exists"
    ),
    "default.replication.factor": "no topic can be created automatically",
}


async def check_replication_factors(cluster: ClusterClient, brokers: list[int]) -> list[Problem]:
    """Return a problem for each replication factor that is too high on any of `brokers`."""
    try:
        count = len(await describe_brokers(cluster))
        configured = await asyncio.gather(*(_configured_factors(cluster, broker) for broker in brokers))
        offsets_error = (await cluster.metadata([OFFSETS_TOPIC])).topics[0].error_code
    except (ClientError, NodeConnectionError, ProtocolError) as error:
        return [Problem(_CHECK, f"could not check the replication factors: {error}", "", caveat="unknown")]
    lacks_offsets = offsets_error == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    problems = []
    for name, effect in _EFFECTS.items():
        too_high = [factors[name] for factors in configured if factors.get(name, 0) > count]
        if not too_high:
            continue
        found = f"{name} is {max(too_high)}, but the cluster has {count} broker(s), so"
        fix = f"add brokers, or set {name}={count} on every broker and restart them"
        if name == _OFFSETS_FACTOR and lacks_offsets and len(too_high) == count:
            problems.append(Problem(_CHECK, f"{found} {OFFSETS_TOPIC} cannot be created and no group can work", fix))
        else:
            problems.append(Problem(_CHECK, f"{found} {effect}", fix, caveat="warning"))
    return problems


async def _configured_factors(cluster: ClusterClient, broker: int) -> dict[str, int]:
    """Return a broker's replication factors by property. Blumfeld's defaults are omitted, because they adapt."""
    entries = await Configs(cluster).describe(ConfigResourceType.BROKER, str(broker))
    if any(entry.name.startswith("blumfeld.") for entry in entries):
        entries = [entry for entry in entries if entry.source != ConfigSource.DEFAULT]
    return {entry.name: int(entry.value) for entry in entries if entry.name in _EFFECTS and entry.value}
