"""Pages that list, create, renew and expire delegation tokens."""

from __future__ import annotations

from base64 import b64encode

from starlette.responses import Response

from blumfeld.client.admin.tokens import AS_LONG_AS_POSSIBLE, Token, end_token, list_tokens, make_token, renew_token
from blumfeld.config.durations import duration
from blumfeld.console import texts
from blumfeld.console.page import Page
from blumfeld.console.pages.access import Told, told
from blumfeld.console.tables import Column, Table
from blumfeld.console.templating import url
from blumfeld.console.visit import Visit

page = Page("Tokens", "/access/tokens", menu="access", order=40)


@page.get("/access/tokens")
async def tokens(visit: Visit) -> Response:
    """Show the tokens that the console's user may describe, without their HMACs."""
    now_ms = visit.cluster.env.clock.time_ms()
    columns: tuple[Column[Token], ...] = (
        Column("token", lambda token: token.id, link=lambda token: url("access", "tokens", "token", id=token.id)),
        Column("owner", lambda token: token.owner),
        Column("renewers", lambda token: ", ".join(token.renewers)),
        Column("expires in", lambda token: max(token.ends_ms - now_ms, 0) / 1000, texts.duration),
        Column("renewable for", lambda token: max(token.latest_ms - now_ms, 0) / 1000, texts.duration),
    )
    found = await told(visit, "tokens", lambda: list_tokens(visit.cluster))
    reason, known = (found.reason, []) if isinstance(found, Told) else ("", found)
    table = Table(columns, known, visit.query, text=lambda token: f"{token.id} {token.owner}")
    return visit.render("tokens.html", reason=reason, tokens=table)


@page.post("/access/tokens", on=tokens)
async def make(visit: Visit) -> Response:
    """Create a token for the console's user. This response is the only one that shows the token's HMAC."""
    typed = visit.form["lifetime"].strip()
    lifetime_ms = duration(typed) if typed else AS_LONG_AS_POSSIBLE
    made = await make_token(visit.cluster, visit.form["renewers"].split(), lifetime_ms)
    return visit.render("new_token.html", created=made, hmac=b64encode(made.hmac).decode())


async def _asked(visit: Visit) -> Token:
    wanted = visit.query.get("id", "")
    found = await visit.cached("tokens", lambda: list_tokens(visit.cluster))
    token = next((token for token in found if token.id == wanted), None)
    if token is None:
        raise ValueError(f"token {wanted} does not exist or has expired")
    return token


@page.get("/access/tokens/token")
async def token(visit: Visit) -> Response:
    """Show one delegation token."""
    return visit.render("token.html", delegation_token=await _asked(visit))


@page.post("/access/tokens/renew", on=token)
async def renew(visit: Visit) -> Response:
    """Renew a delegation token."""
    asked = await _asked(visit)
    ends_ms = await renew_token(visit.cluster, asked)
    return visit.redirect("/access/tokens", f"Renewed token {asked.id} until {texts.timestamp(ends_ms)}.")


@page.post("/access/tokens/end", on=token)
async def end(visit: Visit) -> Response:
    """Expire a delegation token immediately."""
    asked = await _asked(visit)
    await end_token(visit.cluster, asked)
    return visit.redirect("/access/tokens", f"Token {asked.id} has been expired.")
