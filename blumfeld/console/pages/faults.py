"""The page for injecting request faults, controlling the brokers' clock, and saving and restoring snapshots."""

from __future__ import annotations

from typing import Any, Final

from starlette.responses import Response

from blumfeld.client.admin import snapshots
from blumfeld.console import texts
from blumfeld.console.commands import controlling
from blumfeld.console.disturbances import Disturbance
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
        raise ValueError("no control ports are available: start the cluster with blumfeld.control.port=0")
    return visit.controls.nodes


@page.get("/faults")
async def faults(visit: Visit) -> Response:
    """Show the active faults, the clocks and the snapshots, with forms to change them."""
    nodes = _nodes(visit)

    async def ask() -> dict[str, dict[str, Any]]:
        found: dict[str, dict[str, Any]] = {}
        for saved in (await visit.controls.ask_each("snapshots")).answers.values():
            for each in saved:
                known = found.setdefault(each["name"], {**each, "bytes": 0})
                known["bytes"] += each["bytes"]
        return found

    saved = await visit.cached("snapshots", ask)
    columns: tuple[Column[dict[str, Any]], ...] = (
        Column("snapshot", lambda each: each["name"], link=lambda each: url("faults", "restore", name=each["name"])),
        Column("saved", lambda each: each["time_ms"], texts.timestamp),
        Column("topics", lambda each: each["topics"], texts.count),
        Column("size", lambda each: each["bytes"], texts.size, hint="memory that the snapshot uses on the brokers"),
    )
    known, is_one = visit.console.active_faults.known, len(nodes) == 1

    def again(each: Disturbance) -> str:
        where = () if is_one else ("--broker", each.node)
        return controlling(visit, *each.command, *where) if each.command else ""

    return visit.render(
        "faults.html",
        active_faults=[(each, again(each)) for each in known],
        clocks=visit.console.active_faults.clocks,
        snapshots=Table(columns, saved.values(), visit.query, name="snapshots"),
        effects=EFFECTS,
        brokers=[(ALL, "all brokers"), *((str(node), f"broker {node}") for node in nodes)],
        freeze=controlling(visit, "clock", "freeze"),
        advance=controlling(visit, "clock", "advance", 45),
        resume=controlling(visit, "clock", "resume"),
        save=controlling(visit, "snapshot", "save"),
    )


@page.post("/faults/add", on=faults)
async def add(visit: Visit) -> Response:
    """Add a fault on the selected broker, or on all brokers."""
    _nodes(visit)
    form, what = visit.form, _asked(visit)
    if form["broker"] in ("", ALL):
        told = await visit.controls.ask_each("faults/add", **what)
        if not told.answers:
            raise ValueError("; ".join(told.failures.values()))
        nodes = sorted(told.answers)
    else:
        nodes = [form.number("broker")]
        await visit.controls.ask(nodes[0], "faults/add", **what)
    return visit.redirect("/faults", f"Fault added on broker {', '.join(map(str, nodes))}.")


def _asked(visit: Visit) -> dict[str, Any]:
    """Convert the form to the arguments of the `faults/add` endpoint."""
    form = visit.form
    effect, _, lost = form["effect"].partition(" ")
    what: dict[str, Any] = {"api": form["api"].strip()}
    if effect == "error":
        what["error"] = form["error"].strip()
    elif lost:
        what[effect] = lost
    else:
        try:
            what[effect] = float(form["seconds"])
        except ValueError:
            raise ValueError(f"seconds: expected a number, got {form['seconds']!r}") from None
    what |= {name: form[name].strip() for name in ("topic", "client_id") if form[name].strip()}
    if form["times"].strip():
        what["times"] = form.number("times", least=1)
    return what


@page.post("/faults/undo", on=faults)
async def undo(visit: Visit) -> Response:
    """Remove one fault, or all faults if the form names none."""
    count = await visit.console.active_faults.undo(visit.form["id"])
    return visit.redirect(
        "/faults",
        "Fault removed." if count == 1 else "All faults removed." if count else "The fault is no longer active.",
    )


@page.post("/faults/clock", on=faults)
async def clock(visit: Visit) -> Response:
    """Freeze, advance or resume the clock on all nodes that respond."""
    _nodes(visit)
    controls, verb = visit.controls, visit.form["verb"]
    what: dict[str, Any] = {}
    if verb == "advance":
        what["seconds"] = visit.form.number("seconds")
    elif verb == "freeze":
        told = await controls.ask_each("clock")
        what["time_ms"] = max((each["time_ms"] for each in told.answers.values()), default=None)
    elif verb != "resume":
        raise ValueError("the clock action must be freeze, advance or resume")
    told = await controls.ask_each(f"clock/{verb}", **what)
    if not told.answers:
        raise ValueError("; ".join(told.failures.values()))
    messages = {"freeze": "The clock is frozen.", "resume": "The clock follows real time again."}
    return visit.redirect(
        "/faults", messages.get(verb) or f"The clock was advanced by {texts.duration(what['seconds'])}."
    )


@page.post("/faults/save", on=faults)
async def save(visit: Visit) -> Response:
    """Save a snapshot of the cluster."""
    name = visit.form["name"].strip() or "snapshot"
    await visit.controls.take(snapshots.save(_nodes(visit), name))
    return visit.redirect("/faults", f"Saved snapshot {name}. It is kept until the brokers stop.")


@page.get("/faults/restore")
async def farewell(visit: Visit) -> Response:
    """Ask for confirmation before restoring a snapshot."""
    name = visit.query.get("name", "")
    return visit.render("restore.html", name=name, command=controlling(visit, "snapshot", "restore", name))


@page.post("/faults/restore", on=farewell)
async def restore(visit: Visit) -> Response:
    """Restore a snapshot and discard all later changes."""
    name = visit.query.get("name", "")
    await visit.controls.take(snapshots.restore(_nodes(visit), name))
    return visit.redirect("/topics", f"Restored snapshot {name}.")
