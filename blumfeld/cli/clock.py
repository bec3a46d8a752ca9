"""`blumfeld clock`: freeze, advance and resume the broker clocks of a running cluster."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any

import click

from blumfeld.cli.controlling import Controls, control_command
from blumfeld.cli.handing_on import HandingOnGroup
from blumfeld.cli.session import json_option, show


@click.group("clock", cls=HandingOnGroup)
def command() -> None:
    """Control the broker clocks, which drive session timeouts, transaction timeouts and retention.

    The cluster must have control ports enabled (blumfeld.control.port).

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
    _ask(nodes, "clock/freeze", as_json=as_json, time_ms=time_ms)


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
    _ask(nodes, "clock/advance", as_json=as_json, seconds=seconds)


@command.command("resume")
@json_option
@control_command
def resume(nodes: Controls, as_json: bool) -> None:
    """Return the broker clocks to the system time.

    \b
    Example:
      blumfeld clock resume --data ./data
    """
    _ask(nodes, "clock/resume", as_json=as_json)


@command.command("show")
@json_option
@control_command
def show_command(nodes: Controls, as_json: bool) -> None:
    """Show the current time of each broker.

    \b
    Example:
      blumfeld clock show --data ./data
    """
    _ask(nodes, "clock", as_json=as_json)


def _ask(nodes: Controls, verb: str, *, as_json: bool, **what: Any) -> None:
    shown = [{"broker": node, **control.ask(verb, **what)} for node, control in nodes.items()]
    if as_json:
        click.echo(json.dumps(shown, indent=2))
        return
    rows = [
        (
            each["broker"],
            datetime.fromtimestamp(each["time_ms"] / 1000, UTC).isoformat(" ", "milliseconds"),
            f"{each['ahead_ms'] / 1000:+.3f} s",
            "frozen" if each["frozen"] else "running",
        )
        for each in shown
    ]
    show(rows, ("broker", "time", "ahead", "state"), as_json=False, nothing="No brokers found.")
