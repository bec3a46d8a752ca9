"""Pages that delete a schema registry's subjects and versions, and change its compatibility levels."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any, Final, NamedTuple

from starlette.responses import Response

from blumfeld.console.page import Page
from blumfeld.console.pages.subjects import MAX_LISTED_VERSIONS, call, stored_versions, subject_url, with_registry
from blumfeld.console.visit import Visit
from blumfeld.schemas.registry_client import RegistryClient, RegistryError

page = Page("", "/schemas/delete")

MAX_REFERRERS: Final = 10
LEVELS: Final = {
    "BACKWARD": "A new schema can read data of the latest version.",
    "BACKWARD_TRANSITIVE": "A new schema can read data of all versions.",
    "FORWARD": "The latest version can read data of a new schema.",
    "FORWARD_TRANSITIVE": "All versions can read data of a new schema.",
    "FULL": "Both BACKWARD and FORWARD.",
    "FULL_TRANSITIVE": "Both BACKWARD_TRANSITIVE and FORWARD_TRANSITIVE.",
    "NONE": "Any schema is accepted.",
}
INHERIT: Final = "inherit"


class Target(NamedTuple):
    """A subject, or one of its versions."""

    subject: str
    version: int | None

    @classmethod
    def of(cls, visit: Visit) -> Target:
        """Read the target from the query string. `latest` is rejected, because it can change before the delete."""
        subject, version = visit.query.get("name", ""), visit.query.get("version")
        if not subject or not (version is None or (version.isascii() and version.isdecimal() and len(version) < 11)):
            raise ValueError("This link must name a subject and, optionally, a version number.")
        return cls(subject, None if version is None else int(version))

    def __str__(self) -> str:
        return f"subject {self.subject}" if self.version is None else f"version {self.version} of {self.subject}"

    def versions(self, client: RegistryClient) -> tuple[list[int], bool]:
        """Return the target's stored versions, and whether any of them is live. Raises `RegistryError`."""
        stored, live = stored_versions(client, self.subject)
        if self.version is None:
            return stored, bool(live)
        client.version(self.subject, self.version, deleted=True)
        return [self.version], self.version in live

    def referrers(self, client: RegistryClient, versions: Sequence[int], *, deleted: bool) -> list[Target]:
        """Return some of the versions that reference the target. With `deleted`, soft-deleted ones are included."""
        flag = deleted or None

        def find() -> Iterator[Target]:
            seen = set()
            for version in versions[-MAX_LISTED_VERSIONS:]:
                path = "subjects", self.subject, "versions", version, "referencedby"
                for schema_id in client.request("GET", *path, deleted=flag):
                    users = "schemas", "ids", schema_id, "versions"
                    for user in client.request("GET", *users, subject=self.subject, deleted=flag):
                        found = Target(user["subject"], user["version"])
                        if found not in seen and (self.version is not None or found.subject != self.subject):
                            seen.add(found)
                            yield found

        try:
            return list(islice(find(), MAX_REFERRERS))
        except RegistryError as error:
            if not error.is_not_found:
                raise
            return []  # some registries cannot look up a soft-deleted version; they still refuse the delete


@page.get("/schemas/delete")
@with_registry
async def confirm_delete(visit: Visit) -> Response:
    """Ask for confirmation before deleting a subject or a version, and list the schemas that reference it."""
    target = Target.of(visit)

    def load(client: RegistryClient) -> dict[str, Any]:
        versions, is_live = target.versions(client)
        referrers = target.referrers(client, versions, deleted=not is_live)
        return {"versions": versions, "is_live": is_live, "referrers": referrers}

    return visit.render("delete_schema.html", target=target, **await call(visit, load))


@page.post("/schemas/delete", on=confirm_delete)
async def delete(visit: Visit) -> Response:
    """Delete a subject or a version if the user has confirmed by typing the subject's name."""
    target, is_permanent = Target.of(visit), visit.form["mode"] == "permanent"
    if visit.form["name"].strip() != target.subject.strip():
        raise ValueError(f"Nothing was deleted. Type {target.subject} to confirm.")

    def run(client: RegistryClient) -> bool:
        """Delete the target, and return whether its subject still has a page."""
        versions, is_live = target.versions(client)
        if referrers := target.referrers(client, versions, deleted=is_permanent):
            raise ValueError(
                f"Nothing was deleted, because {target} is referenced by {', '.join(map(str, referrers))}. Delete the "
                f"referencing versions{' permanently' if is_permanent else ''} first."
            )
        path = ("subjects", target.subject, *(() if target.version is None else ("versions", target.version)))
        is_last = target.version is None or stored_versions(client, target.subject)[0] == versions
        if is_live:  # a registry deletes permanently only what is soft-deleted
            client.request("DELETE", *path)
        if is_permanent:
            try:
                client.request("DELETE", *path, permanent=True)
            except RegistryError as error:
                raise ValueError(f"The permanent delete failed, so {target} is only soft-deleted. {error}") from error
        return target.version is not None and not (is_permanent and is_last)

    has_page = await call(visit, run)
    message = f"{'Permanently deleted' if is_permanent else 'Soft-deleted'} {target}."
    return visit.redirect(subject_url(target.subject) if has_page else "/schemas", message)


def _own_config(client: RegistryClient, subject: str) -> dict[str, Any]:
    """Return the config that is set on a subject itself."""
    try:
        return dict(client.request("GET", "config", subject))
    except RegistryError as error:
        if not error.is_not_found:
            raise
        return {}


@page.get("/schemas/compatibility")
@with_registry
async def compatibility(visit: Visit) -> Response:
    """Show the form for the compatibility level of a subject or, without a subject, the global level."""
    name = visit.query.get("name", "")

    def load(client: RegistryClient) -> dict[str, Any]:
        default = client.request("GET", "config").get("compatibilityLevel", "")
        level = _own_config(client, name).get("compatibilityLevel") or INHERIT if name else default
        return {"default": default, "level": level}

    return visit.render("compatibility.html", name=name, levels=LEVELS, **await call(visit, load))


@page.post("/schemas/compatibility", on=compatibility)
async def set_compatibility(visit: Visit) -> Response:
    """Set a compatibility level, or let a subject use the global one."""
    name, level = visit.query.get("name", ""), visit.form["level"]
    if level not in LEVELS and not (name and level == INHERIT):
        raise ValueError(f"Choose one of the compatibility levels {', '.join(LEVELS)}.")

    def run(client: RegistryClient) -> None:
        if level != INHERIT:
            client.request("PUT", "config", *filter(None, (name,)), body={"compatibility": level})
        elif (own := _own_config(client, name)).pop("compatibilityLevel", None):
            client.request("DELETE", "config", name)
            if own:  # the API cannot remove a single setting
                client.request("PUT", "config", name, body=own)

    await call(visit, run)
    if not name:
        return visit.redirect("/schemas", f"The global compatibility level is now {level}.")
    now = "the global compatibility level" if level == INHERIT else f"the compatibility level {level}"
    return visit.redirect(subject_url(name), f"{name} now uses {now}.")
