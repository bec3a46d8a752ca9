"""Pages that list, create, renew and expire delegation tokens."""

from __future__ import annotations

from base64 import b64encode

from starlette.responses import Response

from blumfeld.client.admin.tokens import BROKER_MAXIMUM, Token, create_token, expire_token, list_tokens, renew_token
from blumfeld.config.durations import duration
from blumfeld.console import texts
from blumfeld.console.page import Page
from blumfeld.console.pages.access import Unavailable, load_if_available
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
    found = await load_if_available(visit, "tokens", lambda: list_tokens(visit.cluster))
    reason, known = (found.reason, []) if isinstance(found, Unavailable) else ("", found)
    table = Table(columns, known, visit.query, text=lambda token: f"{token.id} {token.owner}")
    return visit.render("tokens.html", reason=reason, tokens=table)


@page.post("/access/tokens", on=tokens)
async def create(visit: Visit) -> Response:
    """Create a delegation token for the console's user, and show its HMAC.

    The console never shows the HMAC again.
    """
    lifetime = visit.form["lifetime"].strip()
    lifetime_ms = duration(lifetime) if lifetime else BROKER_MAXIMUM
    created = await create_token(visit.cluster, visit.form["renewers"].split(), lifetime_ms)
    return visit.render("new_token.html", created=created, hmac=b64encode(created.hmac).decode())


async def _requested_token(visit: Visit) -> Token:
    token_id = visit.query.get("id", "")
    found = await visit.cached("tokens", lambda: list_tokens(visit.cluster))
    token = next((token for token in found if token.id == token_id), None)
    if token is None:
        raise ValueError(f"token {token_id} does not exist or has expired")
    return token


@page.get("/access/tokens/token")
async def token(visit: Visit) -> Response:
    """Show one delegation token."""
    return visit.render("token.html", delegation_token=await _requested_token(visit))


@page.post("/access/tokens/renew", on=token)
async def renew(visit: Visit) -> Response:
    """Renew a delegation token."""
    requested = await _requested_token(visit)
    ends_ms = await renew_token(visit.cluster, requested)
    return visit.redirect("/access/tokens", f"Renewed token {requested.id} until {texts.timestamp(ends_ms)}.")


@page.post("/access/tokens/end", on=token)
async def expire(visit: Visit) -> Response:
    """Expire a delegation token immediately."""
    requested = await _requested_token(visit)
    await expire_token(visit.cluster, requested)
    return visit.redirect("/access/tokens", f"Expired token {requested.id}.")
