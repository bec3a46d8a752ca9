"""Creation, renewal, expiry and authorization of delegation tokens."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_delegation_token import (
    CreateDelegationTokenRequest,
    CreateDelegationTokenResponse,
)
from blumfeld.protocol.messages.expire_delegation_token import (
    ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse,
)
from blumfeld.protocol.messages.renew_delegation_token import (
    RenewDelegationTokenRequest,
    RenewDelegationTokenResponse,
)
from blumfeld.security.delegation_tokens import hmac_of
from blumfeld.security.principal import ANONYMOUS, Principal
from tests.cluster.controller.story import Controller

ALICE, BOB, CAROL = (Principal("User", name) for name in ("alice", "bob", "carol"))
BY_TOKEN = Principal("User", "alice", by_token=True)
PROPERTIES = {
    "delegation.token.secret.key": "s3cret",
    "delegation.token.max.lifetime.ms": "10000",
    "delegation.token.expiry.time.ms": "4000",
    "delegation.token.expiry.check.interval.ms": "1000",
}


def controller(**properties: str) -> Controller:
    made = Controller({**PROPERTIES, **properties})
    made.principal = ALICE
    return made


def create(
    made: Controller, *renewers: str, lifetime_ms: int = -1, owner: str | None = None
) -> CreateDelegationTokenResponse:
    Renewer = CreateDelegationTokenRequest.Renewer  # noqa: N806
    request = CreateDelegationTokenRequest(
        owner_principal_type="User" if owner else None,
        owner_principal_name=owner,
        renewers=[Renewer(principal_type=kind, principal_name=name) for kind, name in (r.split(":") for r in renewers)],
        max_lifetime_ms=lifetime_ms,
    )
    answer: CreateDelegationTokenResponse = made.send(request)
    return answer


def renew(made: Controller, proof: bytes, period_ms: int = -1) -> tuple[int, int]:
    answer: RenewDelegationTokenResponse = made.send(RenewDelegationTokenRequest(hmac=proof, renew_period_ms=period_ms))
    return answer.error_code, answer.expiry_timestamp_ms


def expire(made: Controller, proof: bytes, period_ms: int = -1) -> tuple[int, int]:
    request = ExpireDelegationTokenRequest(hmac=proof, expiry_time_period_ms=period_ms)
    answer: ExpireDelegationTokenResponse = made.send(request)
    return answer.error_code, answer.expiry_timestamp_ms


def test_token_can_be_renewed_up_to_its_max_lifetime() -> None:
    made = controller()
    token = create(made, "User:bob")
    assert (token.error_code, token.principal_name, token.token_requester_principal_name) == (0, "alice", "alice")
    assert (token.issue_timestamp_ms, token.expiry_timestamp_ms, token.max_timestamp_ms) == (100_000, 104_000, 110_000)
    assert bytes(token.hmac) == hmac_of("s3cret", token.token_id)
    kept = made.image.security.tokens[token.token_id]
    assert (kept.owner, kept.requester, kept.renewers) == ("User:alice", "User:alice", ["User:bob"])
    made.now, made.principal = 103.0, BOB
    assert renew(made, token.hmac) == (0, 107_000)
    assert renew(made, token.hmac, 500) == (0, 103_500)
    assert expire(made, token.hmac, 60_000) == (0, 110_000)
    made.now = 109.0
    assert renew(made, token.hmac) == (0, 110_000)
    made.now = 110.001
    assert renew(made, token.hmac) == (ErrorCode.DELEGATION_TOKEN_EXPIRED, 0)
    assert expire(made, token.hmac, 1) == (ErrorCode.DELEGATION_TOKEN_EXPIRED, 0)
    assert expire(made, token.hmac) == (0, 110_001)
    assert not made.image.security.tokens
    assert renew(made, token.hmac) == (ErrorCode.DELEGATION_TOKEN_NOT_FOUND, 0)


@pytest.mark.parametrize(
    ("principal", "code", "time"),
    [
        (CAROL, ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH, 0),
        (ANONYMOUS, ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, -1),
        (BY_TOKEN, ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, -1),
    ],
)
def test_unauthorized_principals_cannot_manage_tokens(principal: Principal, code: ErrorCode, time: int) -> None:
    made = controller()
    token = create(made)
    made.principal = principal
    assert renew(made, token.hmac) == expire(made, token.hmac) == (code, time)
    if time:
        refused = create(made)
        assert (refused.error_code, refused.expiry_timestamp_ms, refused.hmac) == (code, time, b"")


def test_token_requests_are_validated_and_lifetimes_are_capped() -> None:
    made = controller()
    short = create(made, lifetime_ms=1_500)
    assert (short.expiry_timestamp_ms, short.max_timestamp_ms) == (101_500, 101_500)
    assert create(made, lifetime_ms=99_000).max_timestamp_ms == 110_000
    older = CreateDelegationTokenRequest(renewers=[], max_lifetime_ms=-1)
    assert made.send(older, 1).principal_name == "alice"
    for_bob = create(made, owner="bob")
    assert (for_bob.principal_name, for_bob.token_requester_principal_name) == ("bob", "alice")
    assert renew(made, for_bob.hmac)[0] == ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH
    assert create(made, "Group:staff").error_code == ErrorCode.INVALID_PRINCIPAL_TYPE
    off = controller(**{"delegation.token.secret.key": ""})
    assert create(off).error_code == ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED
    assert renew(off, short.hmac) == (ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED, 0)


def test_expired_tokens_are_removed_and_no_timer_runs_without_tokens() -> None:
    made = controller()
    assert made.periodic.next_deadline(made.image) is None
    old, new = create(made, lifetime_ms=100), create(made)
    deadline = made.periodic.next_deadline(made.image)
    assert deadline == 101.0
    for now in (deadline, deadline + 10):
        made.now = now
        for decide in made.periodic.on_time(made.image, now, now):
            decision = decide(made.turn())
            assert not decision.response
            made.apply(decision)
        assert old.token_id not in made.image.security.tokens
        assert (new.token_id in made.image.security.tokens) is (now == deadline)
