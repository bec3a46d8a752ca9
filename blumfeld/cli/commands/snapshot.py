"""`blumfeld snapshot`: save and restore the state of a running cluster."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import click

from blumfeld.cli.common.control_options import Controls, control_command
from blumfeld.cli.common.option_forwarding import ForwardingGroup
from blumfeld.cli.common.session import json_option, show
from blumfeld.launch.cluster_control import snapshots


@click.group("snapshot", cls=ForwardingGroup)
def command() -> None:
    """Save and restore snapshots of topics, records, group offsets, transactions, configs and ACLs.

    Brokers keep snapshots in memory. The cluster must have control ports enabled (`blumfeld up --control-port`).

    \b
    Example:
      blumfeld snapshot save before-test --data ./data
    """


@command.command("save")
@click.argument("name", default="snapshot")
@control_command
def save(nodes: Controls, name: str) -> None:
    """Save the cluster's state as NAME, replacing any snapshot with that name. The default NAME is `snapshot`.

    \b
    Example:
      blumfeld snapshot save before-test --data ./data
    """
    snapshots.save(list(nodes.values()), name)


@command.command("restore")
@click.argument("name", default="snapshot")
@control_command
def restore(nodes: Controls, name: str) -> None:
    """Restore the snapshot NAME and discard all later changes. Clients stay connected.

    \b
    Example:
      blumfeld snapshot restore before-test --data ./data
    """
    snapshots.restore(list(nodes.values()), name)


@command.command("list")
@json_option
@control_command
def list_command(nodes: Controls, as_json: bool) -> None:
    """List the saved snapshots of each broker.

    \b
    Example:
      blumfeld snapshot list --data ./data
    """
    snapshots = [{"broker": node, **saved} for node, control in nodes.items() for saved in control.ask("snapshots")]
    if as_json:
        click.echo(json.dumps(snapshots, indent=2))
        return
    rows = [
        (
            entry["broker"],
            entry["name"],
            datetime.fromtimestamp(entry["time_ms"] / 1000, UTC).isoformat(" ", "seconds"),
            entry["topics"],
            entry["bytes"],
        )
        for entry in snapshots
    ]
    show(rows, ("broker", "snapshot", "saved", "topics", "bytes"), as_json=False, empty_message="No snapshots saved.")
