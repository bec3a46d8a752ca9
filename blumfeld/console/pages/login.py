"""The login and logout pages, used when the console has a password."""

from __future__ import annotations

from http import HTTPStatus

from starlette.responses import Response

from blumfeld.console.auth import SESSION_S, TooManyAttempts
from blumfeld.console.failures import Failure
from blumfeld.console.page import Page
from blumfeld.console.visit import Visit

page = Page("", "/login")


@page.get("/login")
async def login(visit: Visit) -> Response:
    """Show the login form, or redirect if the user is already logged in."""
    if visit.is_authenticated:
        return visit.redirect(_redirect_target(visit))
    return visit.render("login.html", HTTPStatus.OK, to=_redirect_target(visit))


@page.post("/login", on=login, changes=False)
async def log_in(visit: Visit) -> Response:
    """Check the password, set the session cookie and redirect to the requested page."""
    auth = visit.console.auth
    try:
        is_correct = await auth.check_password(visit.form["password"])
    except TooManyAttempts as busy:
        return visit.fail(Failure(HTTPStatus.TOO_MANY_REQUESTS, "Too many login attempts", str(busy)))
    if not is_correct:
        raise ValueError("Incorrect password.")
    response = visit.redirect(_redirect_target(visit))
    response.set_cookie(auth.cookie, auth.create_session(), max_age=SESSION_S, httponly=True, samesite="lax")
    return response


@page.post("/logout", on=login, changes=False)
async def log_out(visit: Visit) -> Response:
    """Log out by deleting the session cookie."""
    response = visit.redirect("/login")
    response.delete_cookie(visit.console.auth.cookie)
    return response


def _redirect_target(visit: Visit) -> str:
    """Return the path to redirect to after login. Targets outside the console are replaced with `/`."""
    to = visit.form["to"] or visit.query.get("to", "/")
    return to if to.startswith("/") and not to.startswith(("//", "/\\")) and to.isprintable() else "/"
