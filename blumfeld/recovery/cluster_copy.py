"""`recover copy`: turn a copied data directory into an independent cluster.

The copy and the original cluster can then run at the same time.

Invariant: only files inside the copy change, and the copy retains no address that it would use to contact the original
cluster.
"""

from __future__ import annotations

import os
import shlex
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.cluster.raft.core.voters import NO_VOTERS, VoterSet
from blumfeld.config.addresses import metrics_address
from blumfeld.config.kafka_config import PLAN
from blumfeld.config.listeners import parse_listeners
from blumfeld.launch.settings import saved_settings
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve
from blumfeld.node.errors import StartError
from blumfeld.node.plan import LOOPBACK, PLAN_FILE
from blumfeld.node.ports import free_port
from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.recovery.progress import interrupted_decisions, track
from blumfeld.recovery.rebuild import compensate_for_lost_metadata, require_controller, survey
from blumfeld.recovery.repair import Repair
from blumfeld.recovery.rewrite import add_backups, add_rewrite

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from blumfeld.config.kafka_config import Config
    from blumfeld.config.listeners import Endpoint
    from blumfeld.node.plan import Plan
    from blumfeld.recovery.nodes import StoppedNode

_LISTENERS = ("listeners", "advertised.listeners")
_QUORUM = ("controller.quorum.voters", "controller.quorum.bootstrap.servers")
_METRICS = "blumfeld.metrics.port"
_ADDRESSES = (*_LISTENERS, *_QUORUM, _METRICS)
_MAX_PORT = 65_535
_RETENTION_CHECKS = ("log.retention.check.interval.ms", "offsets.retention.check.interval.ms")
_NEVER_MS = 2**63 - 1


def plan_copy(
    nodes: Sequence[StoppedNode],
    plan: Plan,
    cluster_directory: str | None,
    environment: Mapping[str, str],
    *,
    port: int = 0,
    cluster_id: str | None = None,
) -> Repair:
    """Plan a repair that gives a copied data directory its own cluster ID and quorum.

    If the copy has a `cluster.json`, its nodes also get new ports. Raises StartError.

    Args:
        cluster_directory: The directory of `cluster.json`, or None for a node whose properties set its ports.
        port: The first broker's new port; 0 picks free ports.
    """
    earlier = interrupted_decisions(nodes, "copy", cluster_id=cluster_id, port=port or None)
    repair = Repair()
    found = survey(repair, nodes)
    survivor, draft = found.survivor, found.draft
    require_controller(survivor)
    if earlier is not None:
        cluster_id, port = earlier["cluster_id"], earlier["port"]
    elif cluster_id == survivor.cluster_id:
        raise StartError(f"{cluster_id} is the original cluster's id. Choose another id, or leave out --cluster-id")
    cluster_id = cluster_id or uuid_to_text(survivor.env.entropy.uuid())
    add_backups(
        repair,
        found.nodes,
        "before-copy",
        [] if cluster_directory is None else [os.path.join(cluster_directory, PLAN_FILE)],
    )
    repair.changes.append(f"Change the cluster id from {survivor.cluster_id} to {cluster_id}")
    repair.steps += [partial(node.set_cluster_id, cluster_id) for node in found.nodes]
    voters = [node.as_voter(NO_VOTERS) for node in found.nodes]
    if cluster_directory is None:
        repair.next_steps.append(
            "Start the copied node on ports that the original node does not use. If CLUSTER_ID is set, change it to "
            f"{cluster_id}. Add copies of other nodes with `blumfeld recover rejoin --cluster-id {cluster_id}`."
        )
    else:
        if plan.cluster_id != cluster_id:  # otherwise an interrupted run has saved the new ports
            plan = _with_new_ports(replace(plan, cluster_id=cluster_id), nodes[0].config, port)
        voters = [
            voter._replace(endpoints=(voter.endpoints[0]._replace(port=plan.node(voter.id).controller_port),))
            for voter in voters
        ]
        repair.changes.append(f"Use the port(s) {', '.join(str(node.port) for node in plan.nodes)}")
        repair.steps.append(partial(_save, plan, cluster_directory, environment))
        repair.next_steps.append(f"Start the copy with `blumfeld up --data {shlex.quote(cluster_directory)}`.")
    _warn_of_retention(repair, found.nodes, cluster_directory)
    if not found.is_intact:
        compensate_for_lost_metadata(repair, draft, found.nodes)
    for resource, configs in draft.configs.items():
        for name in _LISTENERS if resource.type == ConfigResourceType.BROKER else ():
            configs.pop(name, None)
    lost = draft.base.cluster.brokers
    add_rewrite(repair, draft, found.nodes, voters=VoterSet(voters), position=found.position, lost=lost)
    return track(repair, nodes, "copy", cluster_id=cluster_id, port=port)


def _warn_of_retention(repair: Repair, nodes: Sequence[StoppedNode], cluster_directory: str | None) -> None:
    """Warn that retention empties an old backup, and show how to start the copy without retention.

    Postponing the checks covers topics that set their own `retention.ms`, which `log.retention.ms=-1` would not.
    """
    if all(node.config.int(name) == _NEVER_MS for node in nodes for name in _RETENTION_CHECKS):
        return
    settings = [f"{name}={_NEVER_MS}" for name in _RETENTION_CHECKS]
    if cluster_directory is None:
        how = f"set {' and '.join(settings)} on every node before its first start"
    else:
        how = f"start it with `blumfeld up --data {shlex.quote(cluster_directory)} --set {' --set '.join(settings)}`"
    repair.findings.append(
        "Warning: once the copy runs, retention deletes the records and committed offsets that are older than their "
        "retention time. A backup that is older than that time will be emptied."
    )
    repair.next_steps.append(f"To keep the records of an old backup, turn retention off: {how}.")


def require_inside(cluster_directory: str, nodes: Sequence[StoppedNode]) -> None:
    """Raise StartError if a node uses a directory outside the copy in `cluster_directory`."""
    root = os.path.realpath(cluster_directory) + os.sep
    for node in nodes:
        for path in (*node.log_dirs, node.metadata_directory):
            if not (os.path.realpath(path) + os.sep).startswith(root):
                raise StartError(
                    f"node {node.id} uses {os.path.realpath(path)}, which is outside {cluster_directory} "
                    "and may belong to the "
                    "original cluster. Copy that directory into the node's directory, and remove the setting or "
                    "symbolic link that points to the outside path"
                )


def _with_new_ports(plan: Plan, config: Config, port: int) -> Plan:
    """Return a copy of `plan`, the content of `cluster.json`, in which every node has new ports.

    `config` is the first node's configuration. If it sets broker listeners, each listener's port is shifted by the
    difference between the first broker's new and old ports.
    """
    taken = {used_port for node in plan.nodes for used_port in (node.port, node.controller_port)}
    configured = [name for name in _LISTENERS if config.is_given(name) and config.origin(name) != PLAN]

    def take() -> int:
        taken.add(found := free_port(LOOPBACK, taken))
        return found

    wanted = range(port, port + len(plan.nodes)) if port else range(0)
    if not taken.isdisjoint(wanted):
        raise StartError(
            f"--port {port} overlaps the ports of the original cluster. Choose another port, or omit --port"
        )
    taken.update(wanted)
    first = port or take()
    is_consecutive = bool(port or configured)
    ports = [first + i if is_consecutive or not i else take() for i in range(len(plan.nodes))]
    nodes = [replace(n, port=p, controller_port=take(), addresses={}) for n, p in zip(plan.nodes, ports, strict=True)]
    if ports[-1] > _MAX_PORT:
        raise StartError(
            f"--port {port} is too high: {len(nodes)} brokers need consecutive ports, and the highest port is 65535. "
            "Choose a lower port"
        )
    listeners = parse_listeners(config)
    shift = first - (listeners.broker[0].port if listeners.broker else 0)

    def moved(ends: Sequence[Endpoint]) -> str:
        texts = []
        for end in ends:
            is_controller = any(end.name == other.name for other in listeners.controller)
            new = nodes[0].controller_port if is_controller else end.port and end.port + shift
            if not 0 <= new <= _MAX_PORT:
                raise StartError(
                    f"cannot shift the port of the listener {end} by {shift}: the new port would be out of range. "
                    "Choose a --port closer to the original cluster's first port"
                )
            texts.append(str(end._replace(port=new)))
        return ",".join(texts)

    settings = {name: "" for name in _QUORUM if config.is_given(name)}
    if "listeners" in configured:
        settings["listeners"] = moved([*listeners.broker, *(listeners.controller[:1] if len(nodes) == 1 else ())])
    if "advertised.listeners" in configured:
        settings["advertised.listeners"] = moved(list(listeners.advertised.values()))
    if (metrics := metrics_address(config)) is not None:
        settings[_METRICS] = f"{f'[{metrics[0]}]' if ':' in metrics[0] else metrics[0]}:0"
    saved = saved_settings.without_names(_ADDRESSES, (*plan.settings, *plan.address_settings))
    values = (*saved, *(f"{name}={value}" for name, value in settings.items()))
    return replace(plan, nodes=tuple(nodes), settings=values, address_settings=())


def _save(plan: Plan, cluster_directory: str, environment: Mapping[str, str]) -> None:
    overrides = saved_settings.remaining_overrides(plan, saved_settings.Settings(unset=_ADDRESSES))
    saved_settings.SavedSettings(saved_settings.NO_SETTINGS, overrides).save()
    path = os.path.join(cluster_directory, PLAN_FILE)
    plan.save(path)
    resolve(StartOptions(data=cluster_directory), environment, dry=True).plan.save(
        path
    )  # derives each node's addresses
