"""Create, list, renew and expire delegation tokens (KIP-48)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

from blumfeld.client.errors import check
from blumfeld.protocol.messages.create_delegation_token import (
    CreateDelegationTokenRequest,
    CreateDelegationTokenResponse,
)
from blumfeld.protocol.messages.describe_delegation_token import (
    DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse,
)
from blumfeld.protocol.messages.expire_delegation_token import (
    ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse,
)
from blumfeld.protocol.messages.renew_delegation_token import RenewDelegationTokenRequest, RenewDelegationTokenResponse

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.schema import Request

R = TypeVar(
    "R",
    bound=CreateDelegationTokenResponse
    | DescribeDelegationTokenResponse
    | ExpireDelegationTokenResponse
    | RenewDelegationTokenResponse,
)

BROKER_MAXIMUM: Final = -1
"""The special value of a token's lifetime or renewal period that means "use the broker's configured maximum"."""


class Token(NamedTuple):
    """A delegation token. Any client that has the HMAC can authenticate as the token's owner."""

    id: str
    owner: str
    renewers: tuple[str, ...]
    issued_ms: int
    ends_ms: int
    """The time at which the token expires unless it is renewed (Unix ms)."""
    latest_ms: int
    """The time beyond which the token cannot be renewed (Unix ms)."""
    hmac: bytes

    def __repr__(self) -> str:
        return f"Token({self.id!r}, {self.owner!r})"


async def list_tokens(cluster: ClusterClient) -> list[Token]:
    """Return the tokens that the authenticated principal may describe, sorted by ID."""
    response = await _send(cluster, DescribeDelegationTokenRequest(owners=None))
    return sorted(
        Token(
            token.token_id,
            f"{token.principal_type}:{token.principal_name}",
            tuple(f"{renewer.principal_type}:{renewer.principal_name}" for renewer in token.renewers),
            token.issue_timestamp,
            token.expiry_timestamp,
            token.max_timestamp,
            bytes(token.hmac),
        )
        for token in response.tokens
    )


async def create_token(cluster: ClusterClient, renewers: Sequence[str], lifetime_ms: int = BROKER_MAXIMUM) -> Token:
    """Create a token owned by the authenticated principal. `renewers` are principals such as `User:alice`."""
    renewer_type = CreateDelegationTokenRequest.Renewer
    pairs = [renewer.partition(":") for renewer in renewers]
    if invalid := [renewer for renewer, (_, colon, name) in zip(renewers, pairs, strict=True) if not colon or not name]:
        raise ValueError(f"invalid renewer {invalid[0]!r}: expected User:NAME")
    request = CreateDelegationTokenRequest(
        renewers=[
            renewer_type(principal_type=principal_type, principal_name=name) for principal_type, _, name in pairs
        ],
        max_lifetime_ms=lifetime_ms,
    )
    response = await _send(cluster, request)
    return Token(
        response.token_id,
        f"{response.principal_type}:{response.principal_name}",
        tuple(renewers),
        response.issue_timestamp_ms,
        response.expiry_timestamp_ms,
        response.max_timestamp_ms,
        bytes(response.hmac),
    )


async def renew_token(cluster: ClusterClient, token: Token) -> int:
    """Renew a token and return its new expiry time (Unix ms)."""
    request = RenewDelegationTokenRequest(hmac=token.hmac, renew_period_ms=BROKER_MAXIMUM)
    return int((await _send(cluster, request)).expiry_timestamp_ms)


async def expire_token(cluster: ClusterClient, token: Token) -> None:
    """Expire a token immediately."""
    await _send(cluster, ExpireDelegationTokenRequest(hmac=token.hmac, expiry_time_period_ms=-1))


async def _send(cluster: ClusterClient, request: Request[R]) -> R:
    async def attempt() -> R:
        response = await cluster.any_broker(request)
        check(response.error_code, "delegation tokens")
        return response

    return await cluster.retry(attempt)
