"""`recover upgrade`: raise the metadata.version of a single stopped Apache Kafka node to the lowest supported level.

Only the level changes, as in an online upgrade. The broker adds the directory IDs when it starts.

Invariant: only a cluster of one node is upgraded. A node of a larger cluster may lack committed metadata records, or
have records that were never committed.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from blumfeld.cluster.controller.activation import feature_records
from blumfeld.cluster.controller.settings import SUPPORTED_FEATURES
from blumfeld.cluster.metadata.cluster import VersionRange
from blumfeld.cluster.metadata.delta import MetadataDelta
from blumfeld.cluster.metadata.features import (
    LATEST_METADATA_VERSION,
    METADATA_VERSION,
    MINIMUM_METADATA_VERSION,
    OLDEST_UPGRADABLE_METADATA_VERSION,
    cluster_upgrade_advice,
)
from blumfeld.cluster.metadata.releases import release_of
from blumfeld.cluster.raft.io.backups import BACKUPS
from blumfeld.node.errors import StartError
from blumfeld.node.formatting import bootstrap_records
from blumfeld.protocol.messages.metadata_log import FeatureLevelRecord
from blumfeld.recovery.progress import interrupted_decisions, track
from blumfeld.recovery.repair import Repair
from blumfeld.recovery.rewrite import add_backups
from blumfeld.recovery.stored_metadata import (
    committed_records,
    next_position,
    read_metadata,
    replay,
    write_metadata,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from blumfeld.protocol.schema import Record
    from blumfeld.recovery.nodes import StoppedNode

_UPGRADABLE = {
    **SUPPORTED_FEATURES,
    METADATA_VERSION: VersionRange(OLDEST_UPGRADABLE_METADATA_VERSION, LATEST_METADATA_VERSION),
}


def plan_upgrade(nodes: Sequence[StoppedNode]) -> Repair:
    """Plan to replace a single node's metadata log with a snapshot at a supported level. Raises StartError."""
    is_continued = interrupted_decisions(nodes, "upgrade") is not None
    node = next(node for node in nodes if node.log_dirs)
    stored = read_metadata(node)
    image = replay(stored, supported=_UPGRADABLE)
    if stored.found.losses:
        raise StartError(
            f"cannot upgrade damaged metadata: {'; '.join(stored.found.losses)}. Restore the node from a backup"
        )
    levels = _metadata_versions(committed_records(stored))
    if not levels and node.logs:
        raise StartError(
            f"node {node.id} has partition logs, but {stored.directory} has no metadata.version. Give the "
            "configuration with which Apache Kafka 3.3 or later ran in KRaft mode. If an earlier start moved the "
            f"metadata to {stored.directory}/{BACKUPS}, copy the files of that backup back first"
        )
    if not levels:  # the node was formatted, but has never started
        first = bootstrap_records(node.config, node.env)
        image, levels = replay(stored, first, _UPGRADABLE), _metadata_versions(first)
    repair = Repair(findings=list(stored.found.repairs))
    if levels:
        repair.findings.append(f"Node {node.id}: metadata.version {levels[-1]} (Kafka {release_of(levels[-1])})")
    # A node replays every record since the last snapshot, so an earlier level also prevents its start.
    is_outdated = any(level < MINIMUM_METADATA_VERSION for level in levels)
    if not is_outdated and not is_continued:
        return repair
    voters = stored.found.voters.ids or node.static_voters.ids
    if others := sorted({*voters, *image.cluster.brokers, *(other.id for other in nodes)} - {node.id}):
        raise StartError(
            f"cannot upgrade node {node.id} offline, because its cluster also has the node(s) "
            f"{', '.join(map(str, others))}. Nothing was changed. {cluster_upgrade_advice()}"
        )
    if not voters:
        raise StartError(
            f"cannot tell whether node {node.id} is the only controller. Set controller.quorum.voters as it was set "
            "for Apache Kafka, with --config, --set or KAFKA_CONTROLLER_QUORUM_VOTERS"
        )
    if is_outdated:  # otherwise the interrupted run has made the backup and replaced the old metadata
        add_backups(repair, [node], "before-upgrade")
    level = max(image.features.metadata_version, MINIMUM_METADATA_VERSION)
    delta = MetadataDelta(image).replay_all(feature_records({METADATA_VERSION: level}))
    image = delta.apply(image.offset, image.epoch)
    repair.changes.append(f"Write metadata with {len(image.topics.ids)} topic(s) and metadata.version {level}")
    repair.steps.append(partial(write_metadata, node, next_position([stored]), image, stored.found.voters))
    repair.next_steps.append(f"Start node {node.id}.")
    return track(repair, nodes, "upgrade")


def _metadata_versions(records: Iterable[Record]) -> list[int]:
    return [r.feature_level for r in records if isinstance(r, FeatureLevelRecord) and r.name == METADATA_VERSION]
