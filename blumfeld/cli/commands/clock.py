"""`blumfeld clock`: freeze, advance and resume the broker clocks of a running cluster."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any

import click

from blumfeld.cli.common.control_options import Controls, control_command
from blumfeld.cli.common.option_forwarding import ForwardingGroup
from blumfeld.cli.common.output import json_option, show


@click.group("clock", cls=ForwardingGroup)
def command() -> None:
    """Control the broker clocks, which drive session timeouts, transaction timeouts and retention.

    The cluster must have control ports enabled (`blumfeld up --control-port`).

    \b
    Example:
      blumfeld clock advance 3600 --data ./data
    """


@command.command("freeze")
@json_option
@control_command
def freeze(nodes: Controls, as_json: bool) -> None:
    """Freeze the broker clocks at the current time.

    \b
    Example:
      blumfeld clock freeze --data ./data
    """
    time_ms = next(iter(nodes.values())).ask("clock")["time_ms"]
    _call_and_print(nodes, "clock/freeze", as_json=as_json, time_ms=time_ms)


@command.command("advance")
@click.argument("seconds", type=float)
@json_option
@control_command
def advance(nodes: Controls, seconds: float, as_json: bool) -> None:
    """Advance the broker clocks by SECONDS. Timers that expire in that interval fire immediately.

    \b
    Example:
      blumfeld clock advance 3600 --data ./data
    """
    _call_and_print(nodes, "clock/advance", as_json=as_json, seconds=seconds)


@command.command("resume")
@json_option
@control_command
def resume(nodes: Controls, as_json: bool) -> None:
    """Return the broker clocks to the system time.

    \b
    Example:
      blumfeld clock resume --data ./data
    """
    _call_and_print(nodes, "clock/resume", as_json=as_json)


@command.command("show")
@json_option
@control_command
def show_command(nodes: Controls, as_json: bool) -> None:
    """Show the current time of each broker.

    \b
    Example:
      blumfeld clock show --data ./data
    """
    _call_and_print(nodes, "clock", as_json=as_json)


def _call_and_print(nodes: Controls, endpoint: str, *, as_json: bool, **parameters: Any) -> None:
    clocks = [{"broker": node, **control.ask(endpoint, **parameters)} for node, control in nodes.items()]
    if as_json:
        click.echo(json.dumps(clocks, indent=2))
        return
    rows = [
        (
            clock["broker"],
            datetime.fromtimestamp(clock["time_ms"] / 1000, UTC).isoformat(" ", "milliseconds"),
            f"{clock['ahead_ms'] / 1000:+.3f} s",
            "frozen" if clock["frozen"] else "running",
        )
        for clock in clocks
    ]
    show(rows, ("broker", "time", "ahead", "state"), as_json=False, empty_message="No brokers found.")
