"""The cluster's min.insync.replicas, by which eligible leader replicas count (KIP-966).

Owns the records that keep it one value for the whole cluster, and those that follow from changing it. Controller and
leaders must count by the same: so while eligible leader replicas are on, it is a dynamic config of all brokers, none
has one of its own, and what their properties say has no effect.

Invariants: nobody stays eligible past a change, unless the partition has no leader; then nothing was committed since.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from blumfeld.cluster.controller.decision import NO_ERROR, ApiError, Turn
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.metadata_log import ConfigRecord, PartitionChangeRecord

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Record

MIN_IN_SYNC = "min.insync.replicas"


def _of(broker: str, value: str | None) -> ConfigRecord:
    """What sets it for one broker, or for all."""
    return ConfigRecord(resource_type=ConfigResourceType.BROKER, resource_name=broker, name=MIN_IN_SYNC, value=value)


def as_configured(turn: Turn) -> ConfigRecord:
    """What sets it for all brokers to what this controller's properties say."""
    return _of("", str(turn.settings.configs.static_min_in_sync))


def before_eligible_replicas(turn: Turn) -> Iterator[Record]:
    """What eligible leader replicas need before they are turned on: one value, if there is none by our properties."""
    configs = turn.image.configs
    if MIN_IN_SYNC not in configs.cluster_defaults:
        yield as_configured(turn)
    for resource, own in configs.resources.items():
        if resource.type == ConfigResourceType.BROKER and resource.name and MIN_IN_SYNC in own:
            yield _of(resource.name, None)


def min_in_sync_of_several(turn: Turn) -> list[Record]:
    """What a cluster of one broker gets when it grows: what this controller's properties say, if that is more.

    It was set by itself at the first start, and had no meaning while no partition could have two replicas.
    """
    standing = turn.image.configs.cluster_defaults.get(MIN_IN_SYNC)
    wanted = turn.settings.configs.static_min_in_sync
    if not turn.image.features.has_eligible_replicas or standing is None or int(standing) >= wanted:
        return []
    return [as_configured(turn)]


def why_not(turn: Turn, resource: ConfigResource, changes: Mapping[str, str | None]) -> ApiError:
    """Why a change of configs is refused while eligible leader replicas are on."""
    is_set = turn.image.features.has_eligible_replicas and MIN_IN_SYNC in changes
    if not is_set or resource.type != ConfigResourceType.BROKER:
        return NO_ERROR
    if resource.name:
        message = f"Broker-level {MIN_IN_SYNC} cannot be altered while ELR is enabled."
    elif changes[MIN_IN_SYNC] is None:
        message = f"Cluster-level {MIN_IN_SYNC} cannot be removed while ELR is enabled."
    else:
        return NO_ERROR
    return ApiError(ErrorCode.INVALID_CONFIG, message)


def after_changes(turn: Turn, records: Sequence[Record]) -> list[Record]:
    """What follows where these records set it: nobody is eligible in partitions that have a leader.

    Apache Kafka forgets those of leaderless partitions as well (ClearElrRecord), which then wait for an unclean
    election.
    """
    changed = [record for record in records if isinstance(record, ConfigRecord) and record.name == MIN_IN_SYNC]
    if not changed:
        return []
    ids, topics = turn.image.topics
    if all(record.resource_type == ConfigResourceType.TOPIC for record in changed):
        topics = {topic_id: topics[topic_id] for topic_id in (ids[record.resource_name] for record in changed)}
    return [
        PartitionChangeRecord(partition_id=index, topic_id=topic.id, eligible_leader_replicas=[])
        for topic in topics.values()
        for index, partition in topic.partitions.items()
        if partition.elr and partition.has_leader
    ]
