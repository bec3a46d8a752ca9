"""Creates, renews and expires delegation tokens (API keys 38 to 40; KIP-48, KIP-373).

Metadata records do not contain a token's HMAC, which is computed from the token ID.

Invariants:
- Only a token's owner and renewers can renew or expire it. They cannot do so on a connection that was authenticated
  with a delegation token.
- A token is never valid beyond its maximum lifetime.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.decision import ControllerState, Decision
from blumfeld.concurrency import budgets
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_delegation_token import (
    CreateDelegationTokenRequest,
    CreateDelegationTokenResponse,
)
from blumfeld.protocol.messages.expire_delegation_token import (
    ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse,
)
from blumfeld.protocol.messages.metadata_log import DelegationTokenRecord, RemoveDelegationTokenRecord
from blumfeld.protocol.messages.renew_delegation_token import (
    RenewDelegationTokenRequest,
    RenewDelegationTokenResponse,
)
from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.security.principal import ANONYMOUS, Principal

if TYPE_CHECKING:
    from blumfeld.cluster.controller.context import ControllerContext
    from blumfeld.protocol.schema import Record
    from blumfeld.security.delegation_tokens import DelegationTokens

_log = logging.getLogger("blumfeld.cluster.controller.delegation_tokens")

FIRST_VERSION_WITH_REQUESTER: Final = 3
"""The first CreateDelegationToken version whose response includes the token's requester."""
NO_TIMESTAMP: Final = -1
_MAX_TIMESTAMP_MS: Final = 2**63 - 1


def create_delegation_token(
    state: ControllerState, request: CreateDelegationTokenRequest
) -> Decision[CreateDelegationTokenResponse]:
    """Create a delegation token for the owner named in the request, or else for the requester."""
    requester = state.context.principal
    owner = requester
    if request.owner_principal_name:
        owner = Principal(request.owner_principal_type or "", request.owner_principal_name)
    response = CreateDelegationTokenResponse(
        error_code=ErrorCode.NONE,
        principal_type=owner.kind,
        principal_name=owner.name,
        issue_timestamp_ms=0,
        expiry_timestamp_ms=0,
        max_timestamp_ms=0,
        token_id="",
        hmac=b"",
    )
    if state.context.api_version >= FIRST_VERSION_WITH_REQUESTER:
        response.token_requester_principal_type, response.token_requester_principal_name = (
            requester.kind,
            requester.name,
        )
    tokens = state.settings.tokens
    error = _check_allowed(state.context, tokens)
    if not error and any(renewer.principal_type != "User" for renewer in request.renewers):
        error = ErrorCode.INVALID_PRINCIPAL_TYPE
    if error or tokens is None:
        response.error_code = error
        if error != ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED:
            response.issue_timestamp_ms = response.expiry_timestamp_ms = response.max_timestamp_ms = NO_TIMESTAMP
        return Decision([], response)
    rules, now = tokens.rules, state.time_ms
    lifetime = min(request.max_lifetime_ms, rules.max_lifetime_ms)
    response.issue_timestamp_ms = now
    response.max_timestamp_ms = _saturating_add(now, lifetime if lifetime > 0 else rules.max_lifetime_ms)
    response.expiry_timestamp_ms = min(response.max_timestamp_ms, _saturating_add(now, rules.expiry_ms))
    response.token_id = uuid_to_text(state.entropy.uuid())
    response.hmac = tokens.token_hmac(response.token_id)
    record = DelegationTokenRecord(
        owner=str(owner),
        requester=str(requester),
        renewers=[f"{renewer.principal_type}:{renewer.principal_name}" for renewer in request.renewers],
        issue_timestamp=now,
        max_timestamp=response.max_timestamp_ms,
        expiration_timestamp=response.expiry_timestamp_ms,
        token_id=response.token_id,
    )
    return Decision([record], response)


def renew_delegation_token(
    state: ControllerState, request: RenewDelegationTokenRequest
) -> Decision[RenewDelegationTokenResponse]:
    """Extend a delegation token's expiry time, up to its maximum lifetime."""
    token = _find_token(state, request.hmac)
    if isinstance(token, DelegationTokenRecord) and _has_expired(token, state.time_ms):
        token = ErrorCode.DELEGATION_TOKEN_EXPIRED
    if isinstance(token, DelegationTokenRecord) and not _may_change(token, state.context.principal):
        token = ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH
    if not isinstance(token, DelegationTokenRecord):
        return Decision([], RenewDelegationTokenResponse(error_code=token, expiry_timestamp_ms=_error_timestamp(token)))
    assert state.settings.tokens is not None
    max_period_ms = state.settings.tokens.rules.expiry_ms
    period = min(request.renew_period_ms, max_period_ms)
    renewed = _with_expiry(token, _saturating_add(state.time_ms, period if period > 0 else max_period_ms))
    response = RenewDelegationTokenResponse(error_code=ErrorCode.NONE, expiry_timestamp_ms=renewed.expiration_timestamp)
    return Decision([renewed], response)


def expire_delegation_token(
    state: ControllerState, request: ExpireDelegationTokenRequest
) -> Decision[ExpireDelegationTokenResponse]:
    """Expire a delegation token after the requested period, or immediately if the period is negative."""
    token = _find_token(state, request.hmac)
    if isinstance(token, DelegationTokenRecord) and not _may_change(token, state.context.principal):
        token = ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH
    ends_now = request.expiry_time_period_ms < 0
    if isinstance(token, DelegationTokenRecord) and not ends_now and _has_expired(token, state.time_ms):
        token = ErrorCode.DELEGATION_TOKEN_EXPIRED
    if not isinstance(token, DelegationTokenRecord):
        return Decision(
            [], ExpireDelegationTokenResponse(error_code=token, expiry_timestamp_ms=_error_timestamp(token))
        )
    record: Record
    if ends_now:
        expires_at, record = state.time_ms, RemoveDelegationTokenRecord(token_id=token.token_id)
    else:
        record = _with_expiry(token, _saturating_add(state.time_ms, request.expiry_time_period_ms))
        expires_at = record.expiration_timestamp
    return Decision([record], ExpireDelegationTokenResponse(error_code=ErrorCode.NONE, expiry_timestamp_ms=expires_at))


def sweep_expired_tokens(state: ControllerState) -> Decision[bool]:
    """Remove a batch of expired delegation tokens.

    The result's `response` field is True if more expired tokens remain.
    """
    expired = [token for token in state.image.security.tokens.values() if _has_expired(token, state.time_ms)]
    records: list[Record] = []
    for token in expired[: budgets.EXPIRED_TOKENS]:
        _log.info("Delegation token %s of %s has expired", token.token_id, token.owner)
        records.append(RemoveDelegationTokenRecord(token_id=token.token_id))
    return Decision(records, len(expired) > budgets.EXPIRED_TOKENS, atomic=False)


def _check_allowed(context: ControllerContext, tokens: DelegationTokens | None) -> ErrorCode:
    """Return an error code if the client may not manage delegation tokens, and NONE otherwise.

    A request is rejected if the client is anonymous or authenticated with a token, or if tokens are disabled.
    """
    if context.principal.by_token or context.principal == ANONYMOUS:
        return ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
    return ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED if tokens is None else ErrorCode.NONE


def _error_timestamp(error: ErrorCode) -> int:
    """Return the value that Apache Kafka puts in the timestamp fields of a failed delegation token response."""
    return NO_TIMESTAMP if error == ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED else 0


def _find_token(state: ControllerState, hmac: bytes) -> DelegationTokenRecord | ErrorCode:
    tokens, known = state.settings.tokens, state.image.security.tokens
    error = _check_allowed(state.context, tokens)
    if error or tokens is None:
        return error
    token_id = tokens.find(bytes(hmac), known.keys())
    return ErrorCode.DELEGATION_TOKEN_NOT_FOUND if token_id is None else known[token_id]


def _may_change(token: DelegationTokenRecord, principal: Principal) -> bool:
    return str(principal) in (token.owner, *token.renewers)


def _has_expired(token: DelegationTokenRecord, now_ms: int) -> bool:
    return min(token.max_timestamp, token.expiration_timestamp) < now_ms


def _with_expiry(token: DelegationTokenRecord, at_ms: int) -> DelegationTokenRecord:
    return DelegationTokenRecord(
        owner=token.owner,
        requester=token.requester,
        renewers=token.renewers,
        issue_timestamp=token.issue_timestamp,
        max_timestamp=token.max_timestamp,
        expiration_timestamp=min(token.max_timestamp, at_ms),
        token_id=token.token_id,
    )


def _saturating_add(now_ms: int, period_ms: int) -> int:
    return min(now_ms + period_ms, _MAX_TIMESTAMP_MS)
