"""Create, list, renew and expire delegation tokens (KIP-48)."""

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
"""The lifetime or renewal period that selects the maximum that the broker is configured with."""


class Token(NamedTuple):
    """A delegation token. Any client that has the HMAC can authenticate as the token's owner."""

    id: str
    owner: str
    renewers: tuple[str, ...]
    made_ms: int
    ends_ms: int
    """The time at which the token expires unless it is renewed (Unix ms)."""
    latest_ms: int
    """The time beyond which the token cannot be renewed (Unix ms)."""
    hmac: bytes

    def __repr__(self) -> str:
        return f"Token({self.id!r}, {self.owner!r})"


async def list_tokens(cluster: ClusterClient) -> list[Token]:
    """Return the tokens that the authenticated principal may describe, sorted by ID."""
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
    """Create a token owned by the authenticated principal. `renewers` are principals such as `User:alice`."""
    kind = CreateDelegationTokenRequest.Renewer
    pairs = [renewer.partition(":") for renewer in renewers]
    if wrong := [renewer for renewer, (_, colon, name) in zip(renewers, pairs, strict=True) if not colon or not name]:
        raise ValueError(f"invalid renewer {wrong[0]!r}: expected User:NAME")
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
    """Renew a token and return its new expiry time (Unix ms)."""
    request = RenewDelegationTokenRequest(hmac=token.hmac, renew_period_ms=AS_LONG_AS_POSSIBLE)
    return int((await _ask(cluster, request)).expiry_timestamp_ms)


async def end_token(cluster: ClusterClient, token: Token) -> None:
    """Expire a token immediately."""
    await _ask(cluster, ExpireDelegationTokenRequest(hmac=token.hmac, expiry_time_period_ms=-1))


async def _ask(cluster: ClusterClient, request: Request) -> Any:
    async def attempt() -> Any:
        answer = await cluster.any_broker(request)
        check(answer.error_code, "delegation tokens")
        return answer

    return await cluster.retry(attempt)
