"""`recover quorum` and `recover rejoin`: rebuild the quorum from one node's metadata and rejoin the former voters."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.cluster.raft.core.voters import VoterSet
from blumfeld.cluster.raft.io import backups
from blumfeld.cluster.raft.io.salvage import salvage
from blumfeld.node.errors import StartError
from blumfeld.recovery.draft import Draft, preferred
from blumfeld.recovery.progress import interrupted_decisions, track
from blumfeld.recovery.repair import Repair
from blumfeld.recovery.rewrite import add_backups, add_rewrite
from blumfeld.recovery.stored_metadata import StoredMetadata, next_position, read_metadata, replay

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.cluster.raft.listener import OffsetAndEpoch
    from blumfeld.recovery.nodes import StoppedNode


class Survey(NamedTuple):
    """The metadata, nodes and voters that were found on disk before a repair."""

    nodes: list[StoppedNode]
    """The nodes that have a formatted directory."""
    survivor: StoppedNode
    draft: Draft
    voters: VoterSet
    """The voters before the repair."""
    position: OffsetAndEpoch
    is_intact: bool


def survey(
    repair: Repair, all_nodes: Sequence[StoppedNode], survivor_id: int | None = None, source: str | None = None
) -> Survey:
    """Read each stopped node's copy of the cluster metadata, and choose the copy on which to base the repair.

    A description of each copy is added to `repair.findings`. The newest copy is chosen, unless `survivor_id` names a
    node or `source` names a directory. Raises StartError.
    """
    nodes = [node for node in all_nodes if node.log_dirs]
    copies = {node.id: read_metadata(node) for node in nodes}
    for node in all_nodes:
        repair.findings.append(f"Node {node.id}: {_describe(copies[node.id]) if node.log_dirs else 'no data'}")
    repair.findings += [
        f"Warning: {path}, a log directory of node {node.id}, has no data, so the repair treats it as lost. If its "
        "disk is only unmounted, mount it before the repair and before any unclean election."
        for node in nodes
        for path in node.config.log_dirs
        if path.rstrip("/") not in node.log_dirs
    ]
    candidates = [node for node in nodes if survivor_id in (None, node.id)]
    if not candidates:
        raise StartError(f"node {survivor_id} has no data. Choose a node that has data, or omit --node")
    owners = [node for node in candidates if source and source.startswith(node.metadata_directory + "/")]
    survivor = max(owners or candidates, key=lambda node: copies[node.id].rank)
    stored = copies[survivor.id]
    if source is not None:
        stored = StoredMetadata(source, salvage(survivor.env.disk, source))
        repair.findings.append(f"{source}: {_describe(stored)}")
    if not stored.found.end.offset and (source is not None or not any(node.logs for node in nodes)):
        raise StartError(
            f"{stored.directory} has no metadata. Run the command on a node that still has its metadata log, or set"
            " --metadata to a __cluster_metadata-0 directory or a backup of one"
        )
    if not stored.found.end.offset:
        stored.found.losses.append(f"{stored.directory}: the metadata log is missing")
    draft = Draft(replay(stored))
    repair.findings += stored.found.repairs + stored.found.losses
    voters = stored.found.voters if len(stored.found.voters) else survivor.static_voters
    position = next_position([stored, *copies.values()])
    return Survey(nodes, survivor, draft, voters, position, not stored.found.losses)


def _describe(stored: StoredMetadata) -> str:
    found = stored.found
    if not found.end.offset:
        return "no metadata"
    damage = ", damaged" if found.losses or found.repairs else ""
    return f"metadata up to epoch {found.end.epoch}, offset {found.end.offset}{damage}"


def plan_rebuild(nodes: Sequence[StoppedNode], survivor_id: int | None = None, source: str | None = None) -> Repair:
    """Plan a repair that rebuilds the quorum with one surviving node as its only voter.

    The caller must check that the former quorum is down. Raises StartError.
    """
    if (earlier := interrupted_decisions(nodes, "quorum", node=survivor_id, metadata=source)) is not None:
        survivor_id, source = earlier["node"], earlier["metadata"]
    repair = Repair()
    found = survey(repair, nodes, survivor_id, source)
    survivor = found.survivor
    require_controller(survivor)
    add_backups(repair, found.nodes, "before-rebuild")
    if source is not None:
        _restore_known_strays(repair, found.draft, found.nodes)
    if not found.is_intact:
        compensate_for_lost_metadata(repair, found.draft, found.nodes)
    _warn_of_unknown_topics(repair, found.draft, found.nodes)
    voters = VoterSet([survivor.as_voter(found.voters)])
    lost = {*found.voters.ids, *(node.id for node in nodes)}
    add_rewrite(repair, found.draft, found.nodes, voters=voters, position=found.position, lost=lost)
    instructions = [f"Start node {survivor.id}." if len(nodes) == 1 else "Start the cluster. The other nodes rejoin."]
    elsewhere = sorted(found.voters.ids - {node.id for node in nodes})
    if elsewhere:
        repair.findings.append(
            f"Warning: the metadata of the controller(s) {', '.join(map(str, elsewhere))} was not compared. If the "
            f"cluster kept running without node {survivor.id}, it can lose the topics and acknowledged records of that "
            "time. Preview this command on every surviving controller, and choose the highest epoch, then offset."
        )
        instructions.append(
            f"Then, on the controller(s) {', '.join(map(str, elsewhere))}, run `blumfeld recover rejoin` or use an "
            "empty disk. Start those controllers, and restart the other brokers. List the voters with `blumfeld "
            "quorum`, and add any missing voter with `blumfeld quorum --add`. Do not start a controller with its old "
            f"metadata: while node {survivor.id} is unreachable, such controllers could form the former quorum again."
        )
    repair.next_steps[:0] = instructions
    return track(repair, nodes, "quorum", node=survivor.id, metadata=source)


def _warn_of_unknown_topics(repair: Repair, draft: Draft, nodes: Sequence[StoppedNode]) -> None:
    """Name the topics whose records the nodes will stop serving, as with an old backup or that of another cluster."""
    known = {None, *draft.topic_ids.values()}
    logs = (log for node in nodes for log in node.logs.values())
    if topics := sorted({log.topic for log in logs if log.topic_id not in known and not log.is_empty}):
        repair.findings.append(
            f"Warning: this metadata lacks {len(topics)} topic(s) with records on disk, such as {topics[0]}. Their "
            "logs become stray logs at the next start, and `blumfeld recover strays` can then restore them."
        )


def require_controller(node: StoppedNode) -> None:
    """Raise StartError if the node does not have the controller role."""
    if not node.is_controller:
        raise StartError(
            f"node {node.id} is not a controller. To use its metadata, copy {node.metadata_directory} to a formatted"
            " controller and run `blumfeld recover quorum --metadata DIR` there"
        )


def _restore_known_strays(repair: Repair, draft: Draft, nodes: Sequence[StoppedNode]) -> None:
    """Plan to turn stray logs back into partition logs if the rebuilt metadata assigns their partitions to the node.

    A log's topic ID must match the metadata too. The broker marked these logs as stray only because it once ran with
    metadata that did not list their partitions.
    """
    for node in nodes:
        for name, topic_id in draft.topic_ids.items():
            permanent = [log for log in node.strays if log.topic_id == topic_id and log.is_permanent]
            for index, stray in preferred(permanent).items():
                partition, live = draft.partitions[name].get(index), node.logs.get((name, index))
                if partition and node.id in partition.replicas and (live is None or live.topic_id != topic_id):
                    draft.restore(node, stray, name)
                    kept = "" if live is None or live.is_empty else f"; keep {live.path} as a stray log"
                    repair.changes.append(f"Restore {stray.path} ({stray.size_bytes} bytes){kept}")


def compensate_for_lost_metadata(repair: Repair, draft: Draft, nodes: Sequence[StoppedNode]) -> None:
    """Edit the `draft` metadata so that brokers keep their records even though some metadata records were lost.

    Topics that have logs but no metadata are recreated. Every topic gets `retention.ms=-1` and `retention.bytes=-1`
    unless it has its own value, in case those configs were lost. `__consumer_offsets` and `__transaction_state` are
    exempt.
    """
    holders: dict[tuple[str, int], list[StoppedNode]] = {}
    for node in nodes:
        for log in node.logs.values():
            if log.topic not in draft.topic_ids and log.topic_id and log.topic_id not in draft.topic_ids.values():
                draft.create_topic(log.topic, log.topic_id)
                repair.changes.append(f"Recreate the topic {log.topic} from its logs")
            if log.topic_id == draft.topic_ids.get(log.topic, b"") and log.partition not in draft.partitions[log.topic]:
                holders.setdefault(log.key, []).append(node)
    for (name, index), found in sorted(holders.items()):
        draft.assign(name, index, found)
    for name in draft.topic_ids:
        draft.keep_records(name)
    repair.changes.append(
        "Set retention.ms=-1 and retention.bytes=-1 on topics that have no value of their own, in case their "
        "retention configs were lost"
    )
    repair.next_steps.append(
        "Some metadata was lost. Check topic configs, ACLs, users and quotas before clients reconnect."
    )


def plan_rejoin(nodes: Sequence[StoppedNode], cluster_id: str | None = None) -> Repair:
    """Plan a repair that clears each node's metadata log, so that the node fetches the metadata from the quorum again.

    If `cluster_id` is given, it replaces the nodes' cluster ID. It must be the ID of a cluster that `recover copy`
    created from the nodes' current cluster. Raises StartError.
    """
    if (earlier := interrupted_decisions(nodes, "rejoin", cluster_id=cluster_id)) is not None:
        cluster_id = earlier["cluster_id"]
    repair = Repair()
    for node in nodes:
        if not node.log_dirs:
            continue
        stored = read_metadata(node)
        if (stored.found.voters.ids or node.static_voters.ids) == {node.id} and not (cluster_id or earlier):
            raise StartError(
                f"cannot clear the metadata of node {node.id}: it is the only voter, so it could not fetch the metadata"
                " from another node. If you rebuilt the quorum on this node, run `blumfeld recover rejoin` on the other"
                " controllers instead. To repair this node, run `blumfeld recover quorum`"
            )
        repair.findings.append(f"Node {node.id}: {_describe(stored)}")
        add_backups(repair, [node], "before-rejoin")
        repair.changes.append(
            f"Clear the metadata of node {node.id} and keep its partition logs; the node will fetch the metadata from "
            "the quorum"
        )
        repair.steps.append(partial(backups.clear, node.env.disk, node.metadata_directory))
        if cluster_id is not None:
            repair.changes.append(f"Change the cluster id of node {node.id} from {node.cluster_id} to {cluster_id}")
            repair.steps.append(partial(node.set_cluster_id, cluster_id))
        repair.next_steps.append(f"Start node {node.id} while the quorum is running.")
    return track(repair, nodes, "rejoin", cluster_id=cluster_id)
