"""`recover strays`: restore stray partition logs.

If the command runs on the directories of all quorum voters, it rewrites the metadata and can recreate missing topics.
Otherwise it cannot change the metadata. It then restores a stray log only if the partition exists, is empty, and has
its only replica on the same node as the stray log.

Invariant: a stray log never replaces a partition's log if any replica of that partition has records.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from blumfeld.cluster.controller.topic_names import invalid_topic_name
from blumfeld.cluster.raft.core.voters import VoterSet
from blumfeld.env.times import compact_utc
from blumfeld.node.errors import StartError
from blumfeld.recovery.draft import Draft, preference, preferred
from blumfeld.recovery.partition_logs import reset_leader_epochs
from blumfeld.recovery.progress import interrupted_decisions, track
from blumfeld.recovery.rebuild import survey
from blumfeld.recovery.repair import Repair
from blumfeld.recovery.rewrite import add_backups, add_rewrite
from blumfeld.storage.directories.strays import CAUSE_FILE, expiry_ms

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from blumfeld.recovery.nodes import StoppedNode
    from blumfeld.recovery.partition_logs import PartitionLog
    from blumfeld.recovery.rebuild import Survey

    _Holders = Mapping[int, Sequence[tuple[StoppedNode, PartitionLog]]]
    """The stray logs of one topic by partition index, as (node, log) pairs."""


def plan_restore(all_nodes: Sequence[StoppedNode], topics: Collection[str] = (), new_name: str | None = None) -> Repair:
    """Plan a repair that restores the stray logs of `topics`, or of all topics if none is given.

    If `new_name` is given, the logs are restored under that topic name. Raises StartError.
    """
    options = {"topic": sorted(set(topics)) or None, "as": new_name}
    if (earlier := interrupted_decisions(all_nodes, "strays", **options)) is not None:
        return _continue_restore(all_nodes, earlier)
    repair = Repair()
    groups = _by_topic([node for node in all_nodes if node.log_dirs], topics)
    if not groups:
        repair.findings.append("No stray logs were found.")
        return repair
    for node in (node for node in all_nodes if node.log_dirs):
        repair.findings += [_describe(node, log) for log in node.strays if not topics or log.topic in topics]
    found = survey(Repair(), all_nodes)
    if not found.is_intact:
        raise StartError("the metadata is damaged or missing. Run `blumfeld recover quorum` first")
    draft, nodes = found.draft, {node.id: node for node in found.nodes}
    can_rewrite = found.voters.ids <= {node.id for node in all_nodes} and not found.voters.ids.isdisjoint(nodes)
    if new_name is not None and (problem := invalid_topic_name(new_name)) is not None:
        raise StartError(f"--as {new_name}: {problem}")
    names = {topic_id: name for name, topic_id in draft.topic_ids.items()}
    for (topic, topic_id), holders in groups.items():
        name = new_name or (names.get(topic_id, topic) if topic_id else topic)  # a stray's name may be shortened
        if name in draft.topic_ids:
            _restore_into(repair, draft, name, holders, nodes, can_rewrite=can_rewrite)
        elif can_rewrite:
            is_free = new_name is None and topic_id not in draft.topic_ids.values()
            draft.create_topic(name, topic_id if topic_id and is_free else found.survivor.env.entropy.uuid())
            repair.changes.append(
                f"Create the topic {name}; retention is off until you set retention.ms or retention.bytes"
            )
            for index in sorted(holders):
                _restore(repair, draft, name, holders[index], can_rewrite=True)
        else:
            repair.findings.append(
                f"Skipped {topic}: the topic {name} does not exist, and this command cannot create it because the "
                f"metadata quorum has voters on other nodes. Create the topic with {max(holders) + 1} partition(s) "
                "and the configs retention.ms=-1, retention.bytes=-1 and cleanup.policy=delete. Use `blumfeld "
                f"reassign` to make node {found.survivor.id} the only replica of each partition. "
                "Then run this command again"
            )
    if not draft.moves:
        return repair
    restored = {move.stray.path for move in draft.moves}
    wanted = (log for holders in groups.values() for pairs in holders.values() for _, log in pairs)
    left = {log.topic for log in wanted if log.is_permanent and not log.is_empty and log.path not in restored}
    repair.skipped = sorted(left.intersection(topics))
    moves = [(move.node.id, move.stray.path, *move.restored.key) for move in draft.moves]
    topic_ids = {name: draft.topic_ids[name].hex() for _, _, name, _ in moves}
    decisions = {"moves": moves, "topic_ids": topic_ids, "foreign": sorted(draft.foreign), "can_rewrite": can_rewrite}
    return _add_steps(repair, found, decisions | options)


def _continue_restore(nodes: Sequence[StoppedNode], decisions: Mapping[str, Any]) -> Repair:
    """Plan the rest of an interrupted repair, which may have written the metadata and renamed some of the logs."""
    repair, found = Repair(), survey(Repair(), nodes)
    draft, by_id = found.draft, {node.id: node for node in found.nodes}
    holders: dict[tuple[str, int], list[StoppedNode]] = {}
    for node_id, path, name, index in decisions["moves"]:
        if name not in draft.topic_ids:
            draft.create_topic(name, bytes.fromhex(decisions["topic_ids"][name]))
        if (node := by_id.get(node_id)) is None:
            continue
        if stray := next((log for log in node.strays if log.path == path), None):
            draft.restore(node, stray, name)
            repair.changes.append(f"Restore {path} as {name}-{index}")
        holders.setdefault((name, index), []).append(node)
    draft.foreign.update(map(tuple, decisions["foreign"]))
    if decisions["can_rewrite"]:
        for (name, index), replicas in holders.items():
            draft.assign(name, index, replicas)
        for name, _ in draft.foreign:
            draft.keep_records(name)
    return _add_steps(repair, found, decisions)


def _add_steps(repair: Repair, found: Survey, decisions: Mapping[str, Any]) -> Repair:
    draft, can_rewrite = found.draft, decisions["can_rewrite"]
    add_backups(repair, found.nodes, "before-restore")
    if can_rewrite:
        voters = VoterSet(node.as_voter(found.voters) for node in found.nodes if node.id in found.voters.ids)
        add_rewrite(repair, draft, found.nodes, voters=voters, position=found.position, lost=())
    else:
        for node in found.nodes:
            keys = [(name, index) for node_id, _, name, index in decisions["moves"] if node_id == node.id]
            repair.steps.append(partial(_swap_logs, draft, node, keys))
    repair.next_steps.insert(0, "Start the cluster." if can_rewrite else "Start the node.")
    return track(repair, found.nodes, "strays", **decisions)


def _describe(node: StoppedNode, stray: PartitionLog) -> str:
    expires_ms, path = expiry_ms(stray.path), f"{stray.path}/{CAUSE_FILE}"
    expiry = "permanent" if expires_ms is None else f"expires at {compact_utc(expires_ms)}"
    cause = node.env.disk.read_file(path).decode(errors="replace").strip() if node.env.disk.exists(path) else ""
    return f"Found {stray.path} ({stray.size_bytes} bytes, {expiry}). Cause: {cause or 'not recorded'}"


def _by_topic(nodes: Sequence[StoppedNode], topics: Collection[str]) -> dict[tuple[str, bytes | None], _Holders]:
    """Group the stray logs by topic name and topic ID, with the largest topic first."""
    strays: dict[tuple[str, bytes | None], dict[int, list[tuple[StoppedNode, PartitionLog]]]] = {}
    sizes: dict[tuple[str, bytes | None], int] = {}
    for node in nodes:
        logs: dict[tuple[str, bytes | None], list[PartitionLog]] = {}
        for log in node.strays:
            if not topics or log.topic in topics:
                logs.setdefault((log.topic, log.topic_id), []).append(log)
        for key, found in logs.items():
            for index, log in preferred(found).items():
                strays.setdefault(key, {}).setdefault(index, []).append((node, log))
                sizes[key] = sizes.get(key, 0) + log.size_bytes
    for partitions in strays.values():
        for index, holders in partitions.items():  # The holders become the ISR, so a partial log must not join others.
            best = max(holders, key=lambda holder: preference(holder[1]))
            permanent = [holder for holder in holders if holder[1].is_permanent]
            partitions[index] = permanent if best in permanent else [best]
    missing = set(topics) - {topic for topic, _ in strays}
    if missing:
        raise StartError(
            f"there are no stray logs of {', '.join(sorted(missing))}. Leave out --topic to list all stray logs"
        )
    return {key: strays[key] for key in sorted(strays, key=lambda key: (-sizes[key], key[0]))}


def _restore_into(
    repair: Repair, draft: Draft, name: str, holders: _Holders, nodes: Mapping[int, StoppedNode], *, can_rewrite: bool
) -> None:
    """Plan to restore stray logs into the empty partitions of an existing topic."""
    for index, strays in sorted(holders.items()):
        partition, stray = draft.partitions[name].get(index), strays[0][1]
        live = [log for node in nodes.values() if (log := node.logs.get((name, index))) is not None]
        if all(log.is_empty for _, log in strays):
            continue
        if any(not log.is_empty for log in live):
            reason = f"{name}-{index} has records"
        elif partition is not None and not set(partition.replicas) <= set(nodes):
            reason = f"{name}-{index} has replicas on other nodes"
        elif not can_rewrite and (partition is None or partition.replicas != (strays[0][0].id,)):
            reason = f"this node is not the only replica of {name}-{index}"
        else:
            _restore(repair, draft, name, strays, can_rewrite=can_rewrite)
            continue
        repair.findings.append(
            f"Skipped {stray.path} ({stray.size_bytes} bytes): {reason}. Restore the stray log as another topic with"
            f" --topic {stray.topic} --as NAME"
        )


def _restore(
    repair: Repair, draft: Draft, name: str, strays: Sequence[tuple[StoppedNode, PartitionLog]], *, can_rewrite: bool
) -> None:
    index = strays[0][1].partition
    if any(stray.topic_id not in draft.base.topics.by_id for _, stray in strays):
        draft.foreign.add((name, index))
        if can_rewrite:
            draft.keep_records(name)
    for node, stray in strays:
        draft.restore(node, stray, name)
        repair.changes.append(
            f"Restore {stray.path} ({stray.size_bytes} bytes, end offset {stray.end_offset}) as {name}-{index}"
        )
    if can_rewrite:
        draft.assign(name, index, [node for node, _ in strays])


def _swap_logs(draft: Draft, node: StoppedNode, keys: Sequence[tuple[str, int]]) -> None:
    """Rename a node's stray logs to the logs of the partitions `keys`, without changing the metadata."""
    broker_epoch = node.clean_epoch
    restored = [move for move in draft.moves if move.node is node]
    for move in restored:
        if move.stray.last_epoch > draft.partitions[move.restored.topic][move.restored.partition].leader_epoch:
            reset_leader_epochs(node.env.disk, move.stray.path)
    draft.move_logs(node)
    with node.opened_logs(broker_epoch) as logs:
        for log in filter(None, (logs.get(*key) for key in keys)):
            log.update_high_watermark(log.log_end_offset)
        draft.clear_foreign_producers(logs)
