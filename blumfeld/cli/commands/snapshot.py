"""`blumfeld snapshot`: save and restore the state of a running cluster."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import click

from blumfeld.cli.common.control_options import Controls, control_command
from blumfeld.cli.common.option_forwarding import ForwardingGroup
from blumfeld.cli.common.output import json_option, show
from blumfeld.env.printable import warn
from blumfeld.launch.cluster_control import snapshots

_SELECT_ALL = "All brokers must be running, and selected with --data or --ready-file."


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
    if missing := _missing_brokers(nodes, name):
        text = f"The snapshot was not saved on broker {missing}, so it is incomplete. {_SELECT_ALL}"
        options = click.get_current_context().params
        if options["broker"] is None and options["control"] is None:
            raise click.ClickException(text)
        warn(text)


@command.command("restore")
@click.argument("name", default="snapshot")
@control_command
def restore(nodes: Controls, name: str) -> None:
    """Restore the snapshot NAME and discard all later changes. Clients stay connected.

    \b
    Example:
      blumfeld snapshot restore before-test --data ./data
    """
    if missing := _missing_brokers(nodes, name):
        raise click.ClickException(f"Nothing was restored: broker {missing} would lose its records. {_SELECT_ALL}")
    snapshots.restore(list(nodes.values()), name)


def _missing_brokers(nodes: Controls, name: str) -> str:
    """Return the IDs of the brokers that hold replicas in a snapshot but are not among `nodes`, as text."""
    for saved in next(iter(nodes.values())).ask("snapshots"):
        if saved["name"] == name:
            return " and ".join(str(broker) for broker in saved.get("brokers", ()) if broker not in nodes)
    return ""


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
