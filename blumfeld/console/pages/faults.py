"""The page for injecting request faults, controlling the brokers' clock, and saving and restoring snapshots."""

from __future__ import annotations

from typing import Any, Final

from starlette.responses import Response

from blumfeld.client.admin import snapshots
from blumfeld.console import texts
from blumfeld.console.active_faults import ActiveFault
from blumfeld.console.commands import control_command
from blumfeld.console.page import Page
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Faults", "/faults", order=60, needs_control=True)

EFFECTS: Final = (
    ("error", "Return an error"),
    ("delay", "Delay the request"),
    ("drop request", "Drop the request"),
    ("drop reply", "Apply the request, then drop the response"),
    ("close request", "Close the connection"),
    ("close reply", "Apply the request, then close the connection"),
    ("throttle", "Throttle the client, as a quota would"),
)
ALL: Final = "all"


def _nodes(visit: Visit) -> list[int]:
    """Return the IDs of the nodes that have a control port. Raises ValueError if there are none."""
    if not visit.controls:
        raise ValueError("Fault injection is off. To turn it on, start the cluster with `blumfeld up --control-port`.")
    return visit.controls.nodes


@page.get("/faults")
async def faults(visit: Visit) -> Response:
    """Show the active faults, the clocks and the snapshots, with forms to change them."""
    nodes = _nodes(visit)

    async def load() -> dict[str, dict[str, Any]]:
        found: dict[str, dict[str, Any]] = {}
        for saved in (await visit.controls.ask_each("snapshots")).answers.values():
            for item in saved:
                known = found.setdefault(item["name"], {**item, "bytes": 0})
                known["bytes"] += item["bytes"]
        return found

    saved = await visit.cached("snapshots", load)
    columns: tuple[Column[dict[str, Any]], ...] = (
        Column("snapshot", lambda item: item["name"], link=lambda item: url("faults", "restore", name=item["name"])),
        Column("saved", lambda item: item["time_ms"], texts.timestamp),
        Column("topics", lambda item: item["topics"], texts.count),
        Column("size", lambda item: item["bytes"], texts.size, hint="memory that the snapshot uses on the brokers"),
    )
    known = visit.console.active_faults.known

    def command_for(item: ActiveFault) -> str:
        if not item.command:
            return ""
        scopes = [()] if item.ids.keys() == set(nodes) else [("--broker", node) for node in item.ids]
        lines = (control_command(visit, "fault add", None, *item.command, *scope) for scope in scopes)
        return " && ".join(filter(None, lines))

    return visit.render(
        "faults.html",
        active_faults=[(item, command_for(item)) for item in known],
        clocks=visit.console.active_faults.clocks,
        snapshots=Table(columns, saved.values(), visit.query, name="snapshots"),
        effects=EFFECTS,
        brokers=[(ALL, "all brokers"), *((str(node), f"broker {node}") for node in nodes)],
        freeze=control_command(visit, "clock freeze"),
        resume=control_command(visit, "clock resume"),
    )


@page.post("/faults/add", on=faults)
async def add(visit: Visit) -> Response:
    """Add a fault on the selected broker, or on all brokers."""
    _nodes(visit)
    form, arguments = visit.form, _fault_arguments(visit)
    if form.selection("broker") in ("", ALL):
        nodes = await _change_all_nodes(visit, "faults/add", arguments)
    else:
        nodes = [form.number("broker")]
        await visit.controls.ask(nodes[0], "faults/add", **arguments)
    noun = "broker" if len(nodes) == 1 else "brokers"
    return visit.redirect("/faults", f"Fault added on {noun} {', '.join(map(str, nodes))}.")


async def _change_all_nodes(visit: Visit, endpoint: str, arguments: dict[str, Any]) -> list[int]:
    """Call an endpoint on all nodes, and return their IDs. Raises ValueError if any node fails."""
    results = await visit.controls.ask_each(endpoint, **arguments)
    nodes = sorted(results.answers)
    if results.failures:
        partly = f"The change was applied only on node(s) {', '.join(map(str, nodes))}: " if nodes else ""
        raise ValueError(partly + "; ".join(results.failures.values()))
    return nodes


def _fault_arguments(visit: Visit) -> dict[str, Any]:
    """Convert the form to the arguments of the `faults/add` endpoint."""
    form = visit.form
    effect, _, direction = form["effect"].partition(" ")
    arguments: dict[str, Any] = {"api": form["api"].strip()}
    if effect == "error":
        arguments["error"] = form["error"].strip()
    elif direction:
        arguments[effect] = direction
    else:
        try:
            arguments[effect] = float(form["seconds"])
        except ValueError:
            raise ValueError(f"seconds: expected a number, got {form['seconds']!r}") from None
    arguments |= {name: form[name].strip() for name in ("topic", "client_id") if form[name].strip()}
    if form["times"].strip():
        arguments["times"] = form.number("times", least=1)
    return arguments


@page.post("/faults/undo", on=faults)
async def undo(visit: Visit) -> Response:
    """Remove the fault that the form selects, or all faults if no fault is selected."""
    count = await visit.console.active_faults.undo(visit.form.selection("id"))
    return visit.redirect(
        "/faults",
        "Fault removed." if count == 1 else "All faults removed." if count else "The fault is no longer active.",
    )


@page.post("/faults/clock", on=faults)
async def clock(visit: Visit) -> Response:
    """Freeze, advance or resume the clock on all nodes."""
    _nodes(visit)
    controls, action = visit.controls, visit.form["verb"]
    arguments: dict[str, Any] = {}
    if action == "advance":
        arguments["seconds"] = visit.form.number("seconds")
    elif action == "freeze":
        results = await controls.ask_each("clock")
        arguments["time_ms"] = max((item["time_ms"] for item in results.answers.values()), default=None)
    elif action != "resume":
        raise ValueError("the clock action must be freeze, advance or resume")
    await _change_all_nodes(visit, f"clock/{action}", arguments)
    messages = {"freeze": "The clock is frozen.", "resume": "The clock follows real time again."}
    return visit.redirect(
        "/faults", messages.get(action) or f"The clock was advanced by {texts.duration(arguments['seconds'])}."
    )


@page.post("/faults/save", on=faults)
async def save(visit: Visit) -> Response:
    """Save a snapshot of the cluster."""
    name = visit.form.selection("name") or "snapshot"
    await visit.controls.run_steps(snapshots.save(_nodes(visit), name))
    return visit.redirect("/faults", f'Saved snapshot "{name}". It is kept until the brokers stop.')


@page.get("/faults/restore")
async def confirm_restore(visit: Visit) -> Response:
    """Ask for confirmation before restoring a snapshot."""
    name = visit.query.get("name", "")
    return visit.render("restore.html", name=name, command=control_command(visit, "snapshot restore", name))


@page.post("/faults/restore", on=confirm_restore)
async def restore(visit: Visit) -> Response:
    """Restore a snapshot and discard all later changes."""
    name = visit.query.get("name", "")
    await visit.controls.run_steps(snapshots.restore(_nodes(visit), name))
    return visit.redirect("/topics", f'Restored snapshot "{name}".')
