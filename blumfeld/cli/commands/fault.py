"""`blumfeld fault`: add, list and remove faults injected into client requests."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Any

import click

from blumfeld.cli.common.control_options import Controls, control_command
from blumfeld.cli.common.option_forwarding import ForwardingGroup
from blumfeld.cli.common.output import json_option, show

FAULT_STAGE = click.Choice(["request", "reply"])


@click.group("fault", cls=ForwardingGroup)
def command() -> None:
    """Inject faults into client requests: errors, delays, lost messages and disconnects.

    The cluster must have control ports enabled (`blumfeld up --control-port`).

    \b
    Example:
      blumfeld fault add produce --delay 2 --data ./data
    """


@command.command("add")
@click.argument("api", default="")
@click.option("--error", metavar="NAME", help="Respond with this Kafka error code instead of applying the request.")
@click.option(
    "--applied", is_flag=True, default=None, help="With --error, apply the request and still return the error."
)
@click.option("--delay", type=float, metavar="SECONDS", help="Delay each request before it is handled.")
@click.option(
    "--drop",
    type=FAULT_STAGE,
    help=(
        "Drop a message: `request` drops the request, and `reply` applies the request and drops the response. "
        "The connection stays open."
    ),
)
@click.option(
    "--close",
    type=FAULT_STAGE,
    help=(
        "Close the connection: `request` closes it before the request is applied, and `reply` closes it after "
        "the request is applied but before the response is sent."
    ),
)
@click.option(
    "--throttle",
    type=float,
    metavar="SECONDS",
    help="Throttle the client for this long after the response, as a quota would.",
)
@click.option("--topic", help="Match only requests for this topic.")
@click.option("--partition", type=int, help="Match only requests for this partition of the topic given by --topic.")
@click.option("--client-id", help="Match only requests with this client ID.")
@click.option("--group", help="Match only requests that name this group.")
@click.option("--times", type=int, help="Inject the fault this many times.  [default: until it is removed]")
@click.option("--after", type=int, help="Skip this many matching requests before injecting the fault.")
@click.option("--nth", type=int, help="Inject the fault into the nth matching request only.")
@click.option("--probability", type=float, help="Probability of the fault for each matching request, from 0 to 1.")
@click.option("--seed", type=int, help="Random seed for --probability.")
@json_option
@control_command
def add(nodes: Controls, api: str, as_json: bool, **what: Any) -> None:
    """Inject a fault into the requests of API, or into all requests if API is omitted. Inter-broker requests are not
    affected.

    \b
    Examples:
      blumfeld fault add produce --error NOT_LEADER_OR_FOLLOWER --times 2 --data ./data
      blumfeld fault add EndTxn --close reply --nth 1 --control localhost:9999
      blumfeld fault add --client-id billing --drop request --ready-file ready.json
    """
    if api and not api.replace(",", "").strip():
        raise click.UsageError(f"{api!r} names no API. To match all requests, omit API.")
    parameters = {name: value for name, value in what.items() if value is not None}
    _show(
        ((node, [control.ask("faults/add", api=api, **parameters)]) for node, control in nodes.items()), as_json=as_json
    )


@command.command("list")
@json_option
@control_command
def list_command(nodes: Controls, as_json: bool) -> None:
    """List the faults of each broker and how often each was injected.

    \b
    Example:
      blumfeld fault list --data ./data
    """
    _show(((node, control.ask("faults")) for node, control in nodes.items()), as_json=as_json)


@command.command("remove")
@click.argument("fault", required=False)
@json_option
@control_command
def remove(nodes: Controls, fault: str | None, as_json: bool) -> None:
    """Remove the fault with the ID FAULT, or all faults if FAULT is omitted.

    \b
    Example:
      blumfeld fault remove --data ./data
    """
    faults_by_node = [(node, control.ask("faults/remove", id=fault)) for node, control in nodes.items()]
    if fault is not None and not any(removed for _, removed in faults_by_node):
        raise click.ClickException(f"Fault {fault} does not exist. Use `blumfeld fault list` to list the faults.")
    _show(faults_by_node, as_json=as_json, lists_changes=True)


def _show(
    faults_by_node: Iterable[tuple[int, Iterable[Mapping[str, Any]]]], *, as_json: bool, lists_changes: bool = False
) -> None:
    faults = [{"broker": node, **fault} for node, node_faults in faults_by_node for fault in node_faults]
    if as_json:
        click.echo(json.dumps(faults, indent=2))
        return
    fixed_columns = ("broker", "id", "api", "done")
    rows = [
        (
            fault["broker"],
            fault["id"],
            fault.get("api", "all"),
            " ".join(f"{name}={value}" for name, value in fault.items() if name not in fixed_columns),
            fault["done"],
        )
        for fault in faults
    ]
    show(
        rows,
        ("broker", "fault", "api", "what", "done"),
        as_json=False,
        headings={"what": "settings", "done": "times injected"},
        empty_message="No faults configured.",
        lists_changes=lists_changes,
    )
