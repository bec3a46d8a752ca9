"""The sentences that lead a user from an address without a broker to the local cluster that was meant."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from blumfeld.env.printable import printable, quote
from blumfeld.launch.running.clusters import DIED, RUNNING, STOPPED, UNKNOWN, LocalCluster, Node
from blumfeld.launch.running.conflicts import format_address
from blumfeld.launch.running.records import Address, Record
from blumfeld.launch.running.selection import clusters_at
from blumfeld.launch.running.start_command import advise_start, for_other_node, format_assignments
from blumfeld.node.cluster_security import JAVA
from blumfeld.node.plan import Plan, PlanError, is_cluster_directory

_STATES = {RUNNING: "is running", STOPPED: "was stopped on request", DIED: "has died", UNKNOWN: "is not running"}


class Guidance(NamedTuple):
    """What the records say about addresses that did not respond."""

    lines: list[str]
    has_fix: bool = False
    """Whether the lines replace the advice to start a broker, which would start a second cluster."""


def explain_unreachable(
    clusters: Sequence[LocalCluster], servers: Sequence[Address], command_config: str | None
) -> Guidance:
    """Describe the local cluster at `servers`, and name the other clusters if there is no such running cluster."""
    found = [
        (cluster, node)
        for address in servers
        for cluster in clusters_at(clusters, address)
        for node in cluster.nodes_at(address)
    ]
    if not found:
        dead = [
            f"The local cluster at {cluster.bootstrap_servers} has died. {' '.join(restart)}"
            for cluster in clusters
            if cluster.state == DIED and (restart := advise_cluster_restart(cluster))
        ]
        return Guidance([*name_running(clusters, command_config), *dead])
    cluster, node = next((pair for pair in found if pair[0].state == RUNNING), found[0])
    if cluster.state == RUNNING:
        return Guidance(_explain_nodes(cluster, node, command_config), has_fix=True)
    lines = [describe_death(cluster), f"Read it with `blumfeld logs -b {quote(node.address or '')}`."]
    restart = advise_cluster_restart(cluster)
    return Guidance([*lines, *restart, *name_running(clusters, command_config)], has_fix=bool(restart))


def advise_cluster_restart(cluster: LocalCluster) -> list[str]:
    """Return the sentences that say how to start a dead cluster again, or none if it has left no data."""
    if not any(map(os.path.isdir, cluster.data_directories)):
        return []
    shared = [record for record in cluster.records if record.data and is_cluster_directory(record.data)]
    complete = [record for record in shared if len(record.own_nodes) == len(record.nodes)]
    lines = []
    if complete:
        served = [record for record in complete if record.has_served]
        lines = _advise_complete_start(cluster, (served or complete)[-1])
    elif shared and all(record.start is None for record in shared):
        lines = _advise_complete_start(cluster, shared[-1])
    elif shared:  # each node has had its own command
        lines = [advise_restart(cluster, node) for node in cluster.nodes if node.record in shared]
    separate = [node for node in cluster.nodes if node.record.data is None and not node.record.is_supervisor]
    return [*lines, *(advise_restart(cluster, node) for node in separate)]


def _advise_complete_start(cluster: LocalCluster, record: Record) -> list[str]:
    """Advise the start of `record`, and name the variables that later starts of single nodes have added to it."""
    lines = [advise_start("the cluster", record.start, f"blumfeld up -d --data {quote(record.data or '')}")]
    known = [*format_assignments(record.start), *record.start.unrecorded] if record.start else []
    for node in cluster.nodes:
        later = _as_last_served(cluster, node).record.start
        own = [*format_assignments(later), *later.unrecorded] if later else []
        if added := [word for word in own if word not in known]:
            lacking = printable(" ".join(added))
            lines.append(f"That command lacks what node {node.entry.id} was last started with: {lacking}")
    return lines


def _as_last_served(cluster: LocalCluster, node: Node) -> Node:
    """Return `node` with the record of its last successful start, if it had one. A failed start may lack variables."""
    served = LocalCluster.of(record for record in cluster.records if record.has_served)
    return next((known for known in served.nodes if known.entry.id == node.entry.id and known.entry.process), node)


def _explain_nodes(cluster: LocalCluster, asked: Node, command_config: str | None) -> list[str]:
    """Describe the node that was asked, or else the nodes that it may have referred the client to."""
    down = [asked] if asked.state != RUNNING else [node for node in cluster.nodes if node.state != RUNNING]
    if not down:
        log = (
            f"Read its log with `blumfeld logs -b {quote(asked.address or '')}`" if cluster.logs else "See its terminal"
        )
        return [f"The local cluster at {asked.address} is running, but may be starting or suspended. {log}."]
    lines = [f"Node {node.entry.id} of the local cluster at {node.address} {describe_state(node)}." for node in down]
    if asked.state != RUNNING and cluster.running_servers:
        lines.append(f"Its other brokers are running: use `{connection_options(cluster, command_config)}`.")
    return [*lines, *(advise_restart(cluster, node) for node in down)]


def describe_state(node: Node) -> str:
    """Return the predicate of a sentence about a node, such as "has died (killed by SIGKILL)"."""
    return f"{_STATES[node.state]} ({node.cause})" if node.cause else _STATES[node.state]


def describe_death(cluster: LocalCluster) -> str:
    """Return the sentences that give the cause of a cluster's death and its logs."""
    causes = "; ".join(f"node {node.entry.id}: {node.cause}" for node in cluster.nodes if node.cause)
    cause = causes or "the cause is unknown; it may have been killed, or the machine restarted"
    logs = f"{'log is' if len(cluster.logs) == 1 else 'logs are'} {', '.join(cluster.logs)}"
    return f"The cluster at {cluster.bootstrap_servers} has died ({cause}). Its {logs}"


def name_running(clusters: Sequence[LocalCluster], command_config: str | None = None) -> list[str]:
    """Return a sentence for each cluster that has a running node."""
    running = (cluster for cluster in clusters if cluster.has_running_node and cluster.bootstrap_servers)
    return [f"A local cluster is running elsewhere: use `{connection_options(c, command_config)}`." for c in running]


def connection_options(cluster: LocalCluster, command_config: str | None, servers: str | None = None) -> str:
    """Return the options that connect to a cluster, with the user's client file or else the one that `up` generated."""
    directories = filter(None, (record.security_directory for record in cluster.records))
    generated = filter(os.path.isfile, (os.path.join(directory, JAVA) for directory in directories))
    file = command_config or next(generated, None)
    return f"-b {quote(servers or cluster.bootstrap_servers)}" + (f" --command-config {quote(file)}" if file else "")


def advise_restarts(clusters: Iterable[LocalCluster]) -> list[str]:
    """Return a sentence for each node of the running `clusters` that is down."""
    nodes = ((cluster, node) for cluster in clusters if cluster.state == RUNNING for node in cluster.nodes)
    return [advise_restart(c, node) for c, node in nodes if node.state != RUNNING]


def advise_restart_at(clusters: Sequence[LocalCluster], address: Address) -> list[str]:
    """Return the advice for the node at `address`, if it is down and its cluster is running."""
    running = (cluster for cluster in clusters_at(clusters, address) if cluster.state == RUNNING)
    return [advise_restart(c, node) for c in running for node in c.nodes_at(address) if node.state != RUNNING]


def advise_restart(cluster: LocalCluster, node: Node) -> str:
    """Return the sentences that say how to start a node again. An in-memory cluster must be running."""
    node = _as_last_served(cluster, node)
    record, node_id = node.record, node.entry.id
    subject = f"node {node_id}"
    if _is_decommissioned(node):
        return f"Node {node_id} was decommissioned, and is no longer part of the cluster."
    if record.data is not None:
        options = ["--data", record.data, *(["--node", str(node_id)] if len(record.nodes) > 1 else [])]
        start = record.start
        if start is not None and node.entry.process != record.process:
            position = record.nodes.index(node.entry) if record.is_supervisor else None
            start = for_other_node(start, options, position)
        advice = advise_start(subject, start, f"blumfeld up -d {' '.join(map(quote, options))}")
        if record.is_supervisor and not record.process.is_running and (record.registry_url or record.console_url):
            advice += " The registry or console has ended with the supervisor, and that command does not start it."
        return advice
    if not record.is_supervisor:
        return advise_start(subject, record.start, record.start_command)
    if record.version is None:
        return (
            f"{describe_unstartable(node_id)} Stop the cluster with `blumfeld down -b "
            f"{quote(cluster.bootstrap_servers)}`, which discards its data, and start a new one."
        )
    return f"Start {subject} again with `blumfeld up -d --node {node_id} --port {node.entry.addresses[0][1]}`."


def _is_decommissioned(node: Node) -> bool:
    """Return whether the node is known to have been removed from its cluster's data directory."""
    try:
        plan = Plan.find(node.record.data)
    except (PlanError, OSError):
        return False
    if plan is None or plan.cluster_id != node.record.cluster_id:
        return False
    return all(planned.id != node.entry.id for planned in plan.nodes)


def describe_unstartable(node_id: int) -> str:
    """Return the sentence about a node whose supervisor accepts no request to start it."""
    return f"Node {node_id} cannot be started again, because Blumfeld 0.9.0 started its in-memory cluster."


def warn_of_taken_port(cluster: LocalCluster, node: Node, own: Address) -> str | None:
    """Return the warning for a new cluster at `own` that takes a port of `node`, or None if that cannot return."""
    if cluster.state == DIED:
        kind, restart = "dead cluster", " ".join(advise_cluster_restart(cluster))
    else:
        kind, restart = "running cluster" if cluster.has_running_node else "cluster", advise_restart(cluster, node)
    if not restart:
        return None
    return (
        f"This start creates a separate cluster on a port of node {node.entry.id} of the {kind} at "
        f"{cluster.bootstrap_servers}. If you meant that node, first run `blumfeld down -b "
        f"{quote(format_address(own))}`. {restart}"
    )
