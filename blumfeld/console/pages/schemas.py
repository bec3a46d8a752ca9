"""The page for managing the schemas that decode a topic's keys and values."""

from __future__ import annotations

from starlette.responses import Response

from blumfeld.console.page import Page
from blumfeld.console.schemas import FORMATS, Schema
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit
from blumfeld.schemas.wire_format import PARTS

page = Page("", "/topics/{topic}/messages/schemas")


@page.get("/topics/{topic}/messages/schemas")
async def schemas(visit: Visit) -> Response:
    """Show a topic's schemas and a form to add one."""
    name = visit.path["topic"]
    known = visit.console.schemas
    return visit.render(
        "schemas.html", topic=name, found=known.for_topic(name), directory=known.location, parts=PARTS, formats=FORMATS
    )


@page.post("/topics/{topic}/messages/schemas", on=schemas, changes=False)
async def add(visit: Visit) -> Response:
    """Add a schema for decoding the topic's records. This changes only the console, not the cluster."""
    name, form = visit.path["topic"], visit.form
    text = form["schema"].strip()
    if not text:
        raise ValueError("schema: paste a schema or drop a schema file into the field")
    number = form.number("id", least=1, default=-1)
    schema = Schema(
        "key" if form["part"] == "key" else "value",
        "avsc" if text[0] in '{["' else "proto",
        text,
        None if number < 0 else number,
        form["message"].strip(),
    )
    await visit.console.schemas.put(name, schema)
    return visit.redirect(url("topics", name, "messages"), f"Schema added. Records are now decoded as {schema.kind}.")


@page.post("/topics/{topic}/messages/schemas/forget", on=schemas, changes=False)
async def remove(visit: Visit) -> Response:
    """Remove a schema."""
    topic, name = visit.path["topic"], visit.form["name"]
    existed = visit.console.schemas.remove(topic, name)
    result = f"Removed schema {name}." if existed else f"Nothing to remove: {topic} has no schema {name}."
    return visit.redirect(url("topics", topic, "messages", "schemas"), result)
