"""Pages that list a schema registry's subjects, show and compare versions, and check and register new ones."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from http import HTTPStatus
from typing import Any, Final, TypeVar

from starlette.responses import Response

from blumfeld.console import texts
from blumfeld.console.failures import Failure
from blumfeld.console.page import Handler, Page
from blumfeld.console.schema_text import diff, readable_text, reference_lines
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit
from blumfeld.env.threads import run_in_daemon_thread
from blumfeld.schemas.codecs.codec import FORMAT_NAMES
from blumfeld.schemas.registry_client import RegisteredSchema, RegistryClient, RegistryError
from blumfeld.schemas.serde import guess_schema_type

T = TypeVar("T")

page = Page("Schemas", "/schemas", order=22, needs_registry=True)

MAX_LISTED_VERSIONS: Final = 200
"""The maximum number of schema versions that a subject's page lists. The newest are kept."""
_NO_REGISTRY: Final = Failure(
    HTTPStatus.OK,
    "No schema registry",
    "The console is not connected to a schema registry.",
    "Start the console with `blumfeld console --registry URL`, or run `blumfeld up --console --registry`.",
)


def with_registry(handler: Handler) -> Handler:
    """Wrap a page handler that needs the schema registry.

    The wrapper renders an error page if the registry is missing or a request to it fails.
    """

    @wraps(handler)
    async def wrapper(visit: Visit) -> Response:
        if visit.console.schemas.serde is None:
            return visit.fail(_NO_REGISTRY)
        try:
            return await handler(visit)
        except RegistryError as error:
            if error.is_not_found:
                return visit.fail(Failure(HTTPStatus.NOT_FOUND, "Not found", str(error)))
            return visit.fail(Failure(HTTPStatus.BAD_GATEWAY, "The schema registry request failed", str(error)))

    return wrapper


def _client(visit: Visit) -> RegistryClient:
    if visit.console.schemas.serde is None:
        raise ValueError(_NO_REGISTRY.reason)
    return visit.console.schemas.serde.client


async def call(visit: Visit, request: Callable[[RegistryClient], T]) -> T:
    """Run blocking registry requests in a thread."""
    client = _client(visit)
    return await run_in_daemon_thread(lambda: request(client), "registry")


def subject_url(name: str, **query: object) -> str:
    """Return the URL of a subject's page."""
    return url("schemas", "subject", name=name, **query)


def stored_versions(client: RegistryClient, name: str) -> tuple[list[int], list[int]]:
    """Return all version numbers of a subject, and those that are not soft-deleted. Raises `RegistryError`."""
    stored = client.versions(name, deleted=True)
    try:
        return stored, client.versions(name)
    except RegistryError as error:
        if not error.is_not_found:
            raise
        return stored, []


def _topic_of(visit: Visit, subject: str) -> str | None:
    """Return the topic of a subject named `TOPIC-key` or `TOPIC-value`.

    Return None if the subject's name has another form or the topic does not exist.
    """
    topic, _, part = subject.rpartition("-")
    return topic if part in ("key", "value") and topic in visit.overview.topics else None


def _latest_versions(client: RegistryClient) -> dict[str, tuple[str | None, int]]:
    """Return the format and latest version of each subject, or nothing if the registry cannot list its schemas."""
    try:
        return {
            found["subject"]: (FORMAT_NAMES.get(found.get("schemaType") or "AVRO"), int(found["version"]))
            for found in client.request("GET", "schemas", latestOnly=True, subjectPrefix=":*:")
        }
    except (ValueError, KeyError, TypeError):  # the request was rejected, or the response is too large or malformed
        return {}


@page.get("/schemas")
@with_registry
async def subjects(visit: Visit) -> Response:
    """Show all subjects."""
    live, stored, level = await call(
        visit, lambda client: (set(client.subjects()), client.subjects(deleted=True), _level(client, ""))
    )
    latest = await visit.cached("latest schemas", lambda: call(visit, _latest_versions))
    columns: tuple[Column[str], ...] = (
        Column("subject", str, link=subject_url),
        Column("format", lambda name: latest[name][0] if name in latest else None),
        Column("version", lambda name: latest[name][1] if name in latest else None, texts.count),
        Column(
            "topic",
            lambda name: _topic_of(visit, name),
            link=lambda name: url("topics", topic, "messages") if (topic := _topic_of(visit, name)) else "",
        ),
    )
    if "deleted" in visit.query:
        columns += (Column("state", lambda name: "live" if name in live else "soft-deleted"),)
    table = Table(columns, stored if "deleted" in visit.query else sorted(live), visit.query, text=str)
    has_deleted = len(stored) > len(live)
    return visit.render(
        "subjects.html", subjects=table, registry=_client(visit).url, level=level, has_deleted=has_deleted
    )


@page.get("/schemas/subject")
@with_registry
async def subject(visit: Visit) -> Response:
    """Show one version of a subject and a diff against another version.

    By default, the diff is against the previous version.
    """
    name = visit.query.get("name", "")
    if not name:
        return visit.redirect("/schemas")

    def load(client: RegistryClient) -> dict[str, Any]:
        versions, live = stored_versions(client, name)
        schema = client.version(
            name, visit.query.get("version") or max(live or versions, default="latest"), deleted=True
        )
        previous = max((version for version in versions if version < schema.version), default=None)
        base_version = visit.query.get("base") or previous
        base = None if base_version is None else client.version(name, base_version, deleted=True)
        listed = {*versions[-MAX_LISTED_VERSIONS:], schema.version, (base or schema).version}
        return {
            "schema": schema,
            "text": readable_text(schema),
            "versions": sorted(listed, reverse=True),
            "live": live,
            "base": base,
            "changes": [] if base is None else diff(base, schema),
            "level": _level(client, name),
        }

    context = await call(visit, load)
    return visit.render("subject.html", name=name, topic=_topic_of(visit, name), formats=FORMAT_NAMES, **context)


def _level(client: RegistryClient, name: str) -> str:
    """Return the level of a subject or, for no name, the global one. It is empty if the request is rejected."""
    try:
        return (
            client.compatibility_level(name) if name else client.request("GET", "config").get("compatibilityLevel", "")
        )
    except RegistryError as error:
        if not error.status:
            raise
        return ""


def _latest(client: RegistryClient, name: str) -> RegisteredSchema | None:
    try:
        return client.version(name)
    except RegistryError as error:
        if not error.is_not_found:
            raise
        return None


@page.get("/schemas/new")
@with_registry
async def new(visit: Visit) -> Response:
    """Show the form for registering a schema.

    For an existing subject, the form is prefilled with the latest version.
    """
    name = visit.query.get("name", "")
    values = {"subject": name, "schema": "", "type": "", "references": ""}
    if name and not visit.form and (latest := await call(visit, lambda client: _latest(client, name))):
        references = "\n".join(reference_lines(latest))
        values |= {"schema": readable_text(latest), "type": latest.schema_type, "references": references}
    return _render_form(visit, values | dict(visit.form))


def _render_form(visit: Visit, values: dict[str, str], result: dict[str, Any] | None = None) -> Response:
    types = [("", "auto-detect"), *FORMAT_NAMES.items()]
    return visit.render("new_schema.html", name=visit.query.get("name", ""), values=values, types=types, result=result)


def _submitted(visit: Visit) -> RegisteredSchema:
    """Read the schema from the form. Raises ValueError."""
    form = visit.form
    if not form["subject"].strip() or not form["schema"].strip():
        raise ValueError("Enter a subject and a schema.")
    references = []
    for name, target in form.pairs("references").items():
        referenced, _, version = target.rpartition(":")
        if not (referenced and version.isascii() and version.isdecimal() and len(version) < 10):
            raise ValueError(f"references: expected NAME=SUBJECT:VERSION, got {f'{name}={target}'!r}")
        references.append({"name": name, "subject": referenced, "version": int(version)})
    schema_type = form["type"] or guess_schema_type(form["schema"])
    return RegisteredSchema(form["schema"], schema_type, references, subject=form["subject"].strip())


@page.post("/schemas/check", on=new, changes=False)
async def check(visit: Visit) -> Response:
    """Check a schema's compatibility without registering it, and show its differences from the latest version."""
    schema = _submitted(visit)

    def run(client: RegistryClient) -> dict[str, Any]:
        latest = _latest(client, schema.subject)
        return {
            "problems": client.incompatibilities(schema.subject, schema.text, schema.schema_type, schema.references),
            "latest": latest,
            "level": _level(client, schema.subject),
            "changes": [] if latest is None else diff(latest, schema),
        }

    values = {name: visit.form[name] for name in ("subject", "schema", "type", "references")}
    return _render_form(visit, values, await call(visit, run))


@page.post("/schemas/new", on=new)
async def register(visit: Visit) -> Response:
    """Register a schema. The registry rejects it if it is invalid or incompatible."""
    schema = _submitted(visit)
    schema_id = await call(
        visit, lambda client: client.register(schema.subject, schema.text, schema.schema_type, schema.references)
    )
    return visit.redirect(subject_url(schema.subject), f"Registered the schema with ID {schema_id}.")
