"""Pages that list, create and remove SCRAM users and change their passwords. Passwords are never displayed."""

from __future__ import annotations

from starlette.responses import Response

from blumfeld.client.admin.users import MECHANISMS, User, change_password, list_users, remove_user
from blumfeld.console.commands import command
from blumfeld.console.page import Page
from blumfeld.console.pages.access import Unavailable, load_if_available
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Users", "/access/users", menu="access", order=20)

COLUMNS: tuple[Column[User], ...] = (
    Column("user", lambda user: user.name, link=lambda user: url("access", "users", "user", name=user.name)),
    Column("mechanisms", lambda user: ", ".join(user.mechanisms)),
    Column(
        "iterations",
        lambda user: ", ".join(map(str, user.mechanisms.values())),
        hint="iteration count of the password hash",
    ),
)


@page.get("/access/users")
async def users(visit: Visit) -> Response:
    """Show all SCRAM users."""
    found = await load_if_available(visit, "users", lambda: list_users(visit.cluster))
    reason, known = (found.reason, []) if isinstance(found, Unavailable) else ("", found)
    table = Table(COLUMNS, known, visit.query, text=lambda user: user.name)
    return visit.render("users.html", reason=reason, users=table, command=command(visit, "users"))


@page.get("/access/users/user")
async def user(visit: Visit) -> Response:
    """Show one user, or the form for a new user."""
    name = visit.query.get("name", "")
    known = {user.name: user for user in await visit.cached("users", lambda: list_users(visit.cluster))}
    return visit.render(
        "user.html",
        name=name,
        user=known.get(name),
        mechanisms=[("", "Those of the user and the cluster"), *((each, f"Only {each}") for each in MECHANISMS)],
        remove_command=command(visit, "users remove", name),
    )


@page.post("/access/users/user", on=user)
async def save(visit: Visit) -> Response:
    """Create a user, or set the SCRAM password of the user in the query string."""
    form = visit.form
    name = visit.query.get("name") or form["name"].strip()
    if not visit.query.get("name") and any(user.name == name for user in await list_users(visit.cluster)):
        raise ValueError(f"User {name} already exists. To change the password, open that user from the list.")
    chosen = [form["mechanism"]] if form["mechanism"] else []
    warnings = await change_password(visit.cluster, name, form["password"], chosen)
    return visit.redirect("/access/users", " ".join([f"Set the password of {name}.", *warnings]))


@page.post("/access/users/remove", on=user)
async def remove(visit: Visit) -> Response:
    """Remove all SCRAM credentials of a user."""
    name = visit.query.get("name", "")
    found = next((user for user in await list_users(visit.cluster) if user.name == name), None)
    if found is None:
        raise ValueError(f"user {name} does not exist")
    await remove_user(visit.cluster, name, found.mechanisms)
    return visit.redirect("/access/users", f"Removed user {name}.")
