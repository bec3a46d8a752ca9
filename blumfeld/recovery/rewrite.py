"""The steps shared by every repair that writes new metadata: back up, recover the logs, install the snapshot."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from blumfeld.cluster.metadata.cluster import BrokerRegistration, ClusterImage
from blumfeld.cluster.raft.io import backups
from blumfeld.env.printable import join_first
from blumfeld.recovery.election_advice import unclean_elections
from blumfeld.recovery.leaders import choose_leaders
from blumfeld.recovery.stored_metadata import back_up, write_metadata

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from blumfeld.cluster.raft.core.voters import VoterSet
    from blumfeld.cluster.raft.listener import OffsetAndEpoch
    from blumfeld.recovery.draft import Draft
    from blumfeld.recovery.nodes import StoppedNode
    from blumfeld.recovery.repair import Repair

PRODUCER_ID_MARGIN = 1_000_000
"""The amount by which a repair increases the next producer ID.

This skips any IDs whose allocation was recorded only in the lost metadata. If the metadata has no allocation at
all, the controller chooses a new random range instead.
"""
_LISTED = 5


def add_backups(repair: Repair, nodes: Sequence[StoppedNode], reason: str, also: Sequence[str] = ()) -> None:
    """Add steps to `repair` that back up each node's metadata and the extra files in `also`."""

    def step(node: StoppedNode) -> None:
        repair.backups.append(back_up(node, reason, also))

    for node in nodes:
        repair.changes.append(f"Back up the metadata of node {node.id} in {node.metadata_directory}/{backups.BACKUPS}")
        repair.steps.append(partial(step, node))


def add_rewrite(
    repair: Repair,
    draft: Draft,
    nodes: Sequence[StoppedNode],
    *,
    voters: VoterSet,
    position: OffsetAndEpoch,
    lost: Collection[int],
) -> None:
    """Add steps to `repair` that write the `draft` metadata to the voters and recover the brokers' logs.

    The steps also clear the metadata of the nodes that are not voters. `lost` lists the brokers that are not expected
    to return with their logs.
    """
    brokers = {node.id: node for node in nodes if node.is_broker}
    chosen, offline = choose_leaders(draft, brokers, lost)
    cluster = _all_fenced(draft.base.cluster, brokers.values(), position.offset)
    next_producer_id = draft.base.next_producer_id + PRODUCER_ID_MARGIN if draft.base.next_producer_id else 0
    image = draft.image()._replace(cluster=cluster, next_producer_id=next_producer_id)

    def recover_logs(node: StoppedNode) -> None:
        draft.move_logs(node)
        with node.opened_logs(cluster.brokers[node.id].epoch) as logs:
            for log in logs.logs():
                if (log.topic, log.partition) in chosen and node.id in draft.partitions[log.topic][log.partition].isr:
                    log.update_high_watermark(log.log_end_offset)  # it cannot advance below min.insync.replicas
            draft.clear_foreign_producers(logs)

    repair.steps += [node.format_first_directory for node in nodes if node.id in voters.ids]
    repair.steps += [partial(write_metadata, node, position, image, voters) for node in nodes if node.id in voters.ids]
    repair.steps += [partial(recover_logs, node) for node in brokers.values()]
    repair.changes.append(
        f"Write metadata with {len(draft.topic_ids)} topic(s) "
        f"and the voter(s) {join_first(sorted(voters.ids), _LISTED)}"
    )
    for node in nodes:
        if node.id not in voters.ids:
            repair.changes.append(
                f"Clear the metadata of node {node.id} and keep its partition logs; the node will fetch the metadata "
                "from the quorum"
            )
            repair.steps.append(partial(backups.clear, node.env.disk, node.metadata_directory))
    if offline:
        names = join_first([f"{topic}-{index}" for topic, index in offline], _LISTED)
        repair.findings.append(
            f"{len(offline)} partition(s) have no in-sync replica on the repaired nodes and may stay offline: {names}"
        )
        existing = [(topic, index) for topic, partitions in draft.partitions.items() for index in partitions]
        repair.next_steps.append(
            "If these partitions stay offline after all surviving nodes have started, elect their best remaining "
            "replicas, whose logs may lack the latest records. Add -b with the address of this cluster:"
        )
        repair.next_steps += [f"  `blumfeld {command}`" for command in unclean_elections(offline, existing)]


def _all_fenced(cluster: ClusterImage, nodes: Collection[StoppedNode], offset: int) -> ClusterImage:
    """Return the cluster image with every broker fenced, so that no broker is used until it registers again."""
    brokers = {id_: old._replace(fenced=True, in_controlled_shutdown=False) for id_, old in cluster.brokers.items()}
    for node in nodes:
        known = brokers.get(node.id) or BrokerRegistration(node.id, offset - 1, node.env.entropy.uuid(), {}, {})
        brokers[node.id] = known._replace(directories=tuple(node.directory_ids.values()))
    return ClusterImage(brokers, {})
