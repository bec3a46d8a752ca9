"""Delegation tokens: who has one made for them, for how long, and until when it counts (KIP-48)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.client.errors import check
from blumfeld.protocol.messages.create_delegation_token import CreateDelegationTokenRequest
from blumfeld.protocol.messages.describe_delegation_token import DescribeDelegationTokenRequest
from blumfeld.protocol.messages.expire_delegation_token import ExpireDelegationTokenRequest
from blumfeld.protocol.messages.renew_delegation_token import RenewDelegationTokenRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.schema import Request

AS_LONG_AS_POSSIBLE: Final = -1
"""By the cluster's properties."""


class Token(NamedTuple):
    """One token. Whoever has its HMAC can act for its owner."""

    id: str
    owner: str
    renewers: tuple[str, ...]
    made_ms: int
    ends_ms: int
    """Unless it is renewed, …"""
    latest_ms: int
    """… up to then."""
    hmac: bytes

    def __repr__(self) -> str:
        return f"Token({self.id!r}, {self.owner!r})"


async def list_tokens(cluster: ClusterClient) -> list[Token]:
    """Those that we may see, by id."""
    answer = await _ask(cluster, DescribeDelegationTokenRequest(owners=None))
    return sorted(
        Token(
            found.token_id,
            f"{found.principal_type}:{found.principal_name}",
            tuple(f"{renewer.principal_type}:{renewer.principal_name}" for renewer in found.renewers),
            found.issue_timestamp,
            found.expiry_timestamp,
            found.max_timestamp,
            bytes(found.hmac),
        )
        for found in answer.tokens
    )


async def make_token(cluster: ClusterClient, renewers: Sequence[str], lifetime_ms: int = AS_LONG_AS_POSSIBLE) -> Token:
    """One for whom we have logged in as. `renewers`: `User:alice`, who may renew it beside its owner."""
    kind = CreateDelegationTokenRequest.Renewer
    pairs = [renewer.partition(":") for renewer in renewers]
    if wrong := [renewer for renewer, (_, colon, name) in zip(renewers, pairs, strict=True) if not colon or not name]:
        raise ValueError(f"{wrong[0]!r} is not written as User:NAME")
    request = CreateDelegationTokenRequest(
        renewers=[kind(principal_type=each, principal_name=name) for each, _, name in pairs],
        max_lifetime_ms=lifetime_ms,
    )
    made = await _ask(cluster, request)
    return Token(
        made.token_id,
        f"{made.principal_type}:{made.principal_name}",
        tuple(renewers),
        made.issue_timestamp_ms,
        made.expiry_timestamp_ms,
        made.max_timestamp_ms,
        bytes(made.hmac),
    )


async def renew_token(cluster: ClusterClient, token: Token) -> int:
    """Have it count longer; until when (Unix ms)."""
    request = RenewDelegationTokenRequest(hmac=token.hmac, renew_period_ms=AS_LONG_AS_POSSIBLE)
    return int((await _ask(cluster, request)).expiry_timestamp_ms)


async def end_token(cluster: ClusterClient, token: Token) -> None:
    """Have it count no more."""
    await _ask(cluster, ExpireDelegationTokenRequest(hmac=token.hmac, expiry_time_period_ms=-1))


async def _ask(cluster: ClusterClient, request: Request) -> Any:
    async def attempt() -> Any:
        answer = await cluster.any_broker(request)
        check(answer.error_code, "delegation tokens")
        return answer

    return await cluster.retry(attempt)
