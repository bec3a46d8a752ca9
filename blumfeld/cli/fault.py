"""`blumfeld fault`: add, list and remove faults injected into client requests."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Any

import click

from blumfeld.cli.controlling import Controls, control_command
from blumfeld.cli.handing_on import HandingOnGroup
from blumfeld.cli.session import json_option, show

LOST = click.Choice(["request", "reply"])


@click.group("fault", cls=HandingOnGroup)
def command() -> None:
    """Inject faults into client requests: errors, delays, lost messages and disconnects.

    The cluster must have control ports enabled (blumfeld.control.port).

    \\b
    Example:
      blumfeld fault add produce --delay 2 --data ./data
    """


@command.command("add")
@click.argument("api", default="")
@click.option("--error", metavar="NAME", help="Answer with an error, by Kafka's name, and do nothing.")
@click.option("--applied", is_flag=True, default=None, help="Do it all the same, and tell the error.")
@click.option("--delay", type=float, metavar="SECONDS", help="Let requests wait before they are handled.")
@click.option("--drop", type=LOST, help="Lose the request, or the reply to what was done; the connection stays.")
@click.option("--close", type=LOST, help="The same, and the connection closes.")
@click.option("--throttle", type=float, metavar="SECONDS", help="Hold clients back behind the answer, as quotas do.")
@click.option("--topic", help="Only what is about this topic.")
@click.option("--partition", type=int, help="And about this partition of it.")
@click.option("--client-id", help="Only requests of this client.")
@click.option("--times", type=int, help="How often it happens.  [default: until it is removed]")
@click.option("--after", type=int, help="So many requests are spared first.")
@click.option("--nth", type=int, help="The nth request alone.")
@click.option("--probability", type=float, help="From 0 to 1.")
@click.option("--seed", type=int, help="The same chance again.")
@json_option
@control_command
def add(nodes: Controls, api: str, as_json: bool, **what: Any) -> None:
    """Add a fault for requests of API, or of all APIs. Inter-broker requests are not affected.

    \\b
    Examples:
      blumfeld fault add produce --error NOT_LEADER_OR_FOLLOWER --times 2 --data ./data
      blumfeld fault add EndTxn --close reply --nth 1 --control localhost:9999
      blumfeld fault add --client-id billing --drop request --ready-file ready.json
    """
    asked = {name: value for name, value in what.items() if value is not None}
    _show(((node, [control.ask("faults/add", api=api, **asked)]) for node, control in nodes.items()), as_json=as_json)


@command.command("list")
@json_option
@control_command
def list_command(nodes: Controls, as_json: bool) -> None:
    """List the faults of each broker and how often each was injected.

    \\b
    Example:
      blumfeld fault list --data ./data
    """
    _show(((node, control.ask("faults")) for node, control in nodes.items()), as_json=as_json)


@command.command("remove")
@click.argument("fault", required=False)
@json_option
@control_command
def remove(nodes: Controls, fault: str | None, as_json: bool) -> None:
    """Remove the fault with the ID FAULT, or all faults.

    \\b
    Example:
      blumfeld fault remove --data ./data
    """
    found = [(node, control.ask("faults/remove", id=fault)) for node, control in nodes.items()]
    if fault is not None and not any(taken for _, taken in found):
        raise click.ClickException(f"there is no fault {fault}: `blumfeld fault list` shows those that there are")
    _show(found, as_json=as_json)


def _show(found: Iterable[tuple[int, Iterable[Mapping[str, Any]]]], *, as_json: bool) -> None:
    faults = [{"broker": node, **fault} for node, some in found for fault in some]
    if as_json:
        click.echo(json.dumps(faults, indent=2))
        return
    known = ("broker", "id", "api", "done")
    rows = [
        (
            fault["broker"],
            fault["id"],
            fault.get("api", "all"),
            " ".join(f"{name}={value}" for name, value in fault.items() if name not in known),
            fault["done"],
        )
        for fault in faults
    ]
    show(rows, ("broker", "fault", "api", "what", "done"), as_json=False, nothing="no faults")
