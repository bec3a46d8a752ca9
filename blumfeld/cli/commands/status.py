"""`blumfeld status`: list the user's local clusters from their records."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from typing import Any

import click

from blumfeld.cli.common.output import json_option
from blumfeld.cli.servers.local_clusters import describe_missing, list_clusters
from blumfeld.client.cluster import parse_servers
from blumfeld.launch.running.clusters import DIED, RUNNING, STOPPED, LocalCluster, Node
from blumfeld.launch.running.guidance import advise_cluster_restart, advise_restart, describe_state
from blumfeld.launch.running.selection import clusters_at, clusters_in

_UNKNOWN = "unknown"
_NO_PORT = "no port yet"
_NO_CLUSTER = (
    "No local cluster is running. Start one with `blumfeld up -d`, and add any earlier --data and KAFKA_* variables."
)
_STATES = {RUNNING: "is running", DIED: "has died", STOPPED: "has no running node; only its supervisor is left"}


@click.command("status")
@click.option(
    "-b",
    "--bootstrap",
    "--bootstrap-server",
    metavar="HOST:PORT[,…]",
    help="List only the cluster that has a node at one of these addresses. No variable sets this option.",
)
@click.option("--data", type=click.Path(file_okay=False), help="List only the cluster with this data directory.")
@json_option
def command(bootstrap: str | None, data: str | None, as_json: bool) -> None:
    """List the local clusters that this user started with `blumfeld up`, and the state of their nodes.

    A background cluster that has died is listed until `blumfeld down` reports it, or `blumfeld up` reuses its port or
    data. The command contacts no broker; `blumfeld doctor` checks that a cluster works. The exit code is 0 even if no
    cluster matches.

    \b
    Examples:
      blumfeld status
      blumfeld status -b 127.0.0.1:9092 --json
    """
    clusters = _select(list_clusters(), bootstrap, data)
    if as_json:
        click.echo(json.dumps([_as_fields(cluster) for cluster in clusters], indent=2))
    elif clusters:
        click.echo("\n\n".join("\n".join(_as_lines(cluster)) for cluster in clusters))
    elif bootstrap is None and data is None:
        click.echo(_NO_CLUSTER)
    else:
        click.echo(f"{describe_missing(data, bootstrap or '')}. `blumfeld status` lists all local clusters.")


def _select(clusters: list[LocalCluster], bootstrap: str | None, data: str | None) -> list[LocalCluster]:
    """Return the clusters that match the options. Raises UsageError."""
    if bootstrap is not None and data is not None:
        raise click.UsageError("--data and --bootstrap both select a cluster. Remove one of them.")
    if data == "":  # an unset variable must not select the working directory
        raise click.UsageError("--data is empty. Give a cluster's directory, or omit the option.")
    if data is not None:
        return clusters_in(clusters, data)
    if bootstrap is None:
        return clusters
    try:
        servers = parse_servers(re.sub(r"(?i)\b(?:SASL_)?(?:SSL|PLAINTEXT)://", "", bootstrap))
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    matching = [cluster for address in servers for cluster in clusters_at(clusters, address)]
    return [cluster for cluster in clusters if cluster in matching]


def _as_fields(cluster: LocalCluster) -> dict[str, Any]:
    current = [record for record in cluster.records if record.is_running or cluster.state == DIED]
    supervisor = cluster.supervisor
    return {
        "state": cluster.state if cluster.state == DIED or cluster.has_running_node else STOPPED,
        "bootstrap_servers": cluster.bootstrap_servers,
        "cluster_id": cluster.records[0].cluster_id,
        "version": _join(record.version or _UNKNOWN for record in current),
        "data": cluster.data_directories,
        "console": _join(record.console_url if record.version else _UNKNOWN for record in current),
        "registry": _join(record.registry_url for record in current),
        "logs": cluster.logs,
        "supervisor_pid": None if supervisor is None else supervisor.process.pid,
        "nodes": [
            {"id": node.entry.id, "address": node.address, "state": node.state, "pid": _pid(node), "cause": node.cause}
            for node in cluster.nodes
        ],
    }


def _as_lines(cluster: LocalCluster) -> list[str]:
    fields = _as_fields(cluster)
    terminals = [record.process.pid for record in cluster.records if record.log is None and record.is_running]
    rows = [
        ("version", fields["version"]),
        ("data", ", ".join(cluster.data_directories) or "in memory"),
        ("console", fields["console"]),
        ("registry", fields["registry"]),
        *(("log", log) for log in cluster.logs),
        *(("log", f"in the terminal of process {pid}") for pid in terminals),
    ]
    for node in cluster.nodes:
        pid = f" (pid {_pid(node)})" if node.state == RUNNING else ""
        rows.append((f"node {node.entry.id}", f"{node.address or _NO_PORT}  {describe_state(node)}{pid}"))
        if cluster.state == RUNNING and node.state != RUNNING:
            rows.append(("", advise_restart(cluster, node)))
    if cluster.state == DIED:
        rows += [("", advice) for advice in advise_cluster_restart(cluster)]
    title = f"Cluster at {cluster.bootstrap_servers or _NO_PORT} {_STATES[fields['state']]}"
    return [title, *(f"  {name:8}  {value}" for name, value in rows if value)]


def _pid(node: Node) -> int | None:
    return node.entry.process.pid if node.entry.process is not None and node.state == RUNNING else None


def _join(values: Iterable[str | None]) -> str | None:
    return ", ".join(dict.fromkeys(filter(None, values))) or None
