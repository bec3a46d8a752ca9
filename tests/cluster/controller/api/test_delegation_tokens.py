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
from blumfeld.security.delegation_tokens import token_hmac
from blumfeld.security.principal import ANONYMOUS, Principal
from tests.cluster.controller.harness import Controller

ALICE, BOB, CAROL = (Principal("User", name) for name in ("alice", "bob", "carol"))
BY_TOKEN = Principal("User", "alice", by_token=True)
PROPERTIES = {
    "delegation.token.secret.key": "s3cret",
    "delegation.token.max.lifetime.ms": "10000",
    "delegation.token.expiry.time.ms": "4000",
    "delegation.token.expiry.check.interval.ms": "1000",
}


def controller(**properties: str) -> Controller:
    harness = Controller({**PROPERTIES, **properties})
    harness.principal = ALICE
    return harness


def create(
    harness: Controller, *renewers: str, lifetime_ms: int = -1, owner: str | None = None
) -> CreateDelegationTokenResponse:
    Renewer = CreateDelegationTokenRequest.Renewer  # noqa: N806
    request = CreateDelegationTokenRequest(
        owner_principal_type="User" if owner else None,
        owner_principal_name=owner,
        renewers=[Renewer(principal_type=kind, principal_name=name) for kind, name in (r.split(":") for r in renewers)],
        max_lifetime_ms=lifetime_ms,
    )
    response: CreateDelegationTokenResponse = harness.send(request)
    return response


def renew(harness: Controller, hmac: bytes, period_ms: int = -1) -> tuple[int, int]:
    response: RenewDelegationTokenResponse = harness.send(
        RenewDelegationTokenRequest(hmac=hmac, renew_period_ms=period_ms)
    )
    return response.error_code, response.expiry_timestamp_ms


def expire(harness: Controller, hmac: bytes, period_ms: int = -1) -> tuple[int, int]:
    request = ExpireDelegationTokenRequest(hmac=hmac, expiry_time_period_ms=period_ms)
    response: ExpireDelegationTokenResponse = harness.send(request)
    return response.error_code, response.expiry_timestamp_ms


def test_token_can_be_renewed_up_to_its_max_lifetime() -> None:
    harness = controller()
    token = create(harness, "User:bob")
    assert (token.error_code, token.principal_name, token.token_requester_principal_name) == (0, "alice", "alice")
    assert (token.issue_timestamp_ms, token.expiry_timestamp_ms, token.max_timestamp_ms) == (100_000, 104_000, 110_000)
    assert bytes(token.hmac) == token_hmac("s3cret", token.token_id)
    kept = harness.image.security.tokens[token.token_id]
    assert (kept.owner, kept.requester, kept.renewers) == ("User:alice", "User:alice", ["User:bob"])
    harness.now, harness.principal = 103.0, BOB
    assert renew(harness, token.hmac) == (0, 107_000)
    assert renew(harness, token.hmac, 500) == (0, 103_500)
    assert expire(harness, token.hmac, 60_000) == (0, 110_000)
    harness.now = 109.0
    assert renew(harness, token.hmac) == (0, 110_000)
    harness.now = 110.001
    assert renew(harness, token.hmac) == (ErrorCode.DELEGATION_TOKEN_EXPIRED, 0)
    assert expire(harness, token.hmac, 1) == (ErrorCode.DELEGATION_TOKEN_EXPIRED, 0)
    assert expire(harness, token.hmac) == (0, 110_001)
    assert not harness.image.security.tokens
    assert renew(harness, token.hmac) == (ErrorCode.DELEGATION_TOKEN_NOT_FOUND, 0)


@pytest.mark.parametrize(
    ("principal", "code", "time"),
    [
        (CAROL, ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH, 0),
        (ANONYMOUS, ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, -1),
        (BY_TOKEN, ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, -1),
    ],
)
def test_unauthorized_principals_cannot_manage_tokens(principal: Principal, code: ErrorCode, time: int) -> None:
    harness = controller()
    token = create(harness)
    harness.principal = principal
    assert renew(harness, token.hmac) == expire(harness, token.hmac) == (code, time)
    if time:
        rejected = create(harness)
        assert (rejected.error_code, rejected.expiry_timestamp_ms, rejected.hmac) == (code, time, b"")


def test_token_requests_are_validated_and_lifetimes_are_capped() -> None:
    harness = controller()
    short = create(harness, lifetime_ms=1_500)
    assert (short.expiry_timestamp_ms, short.max_timestamp_ms) == (101_500, 101_500)
    assert create(harness, lifetime_ms=99_000).max_timestamp_ms == 110_000
    older = CreateDelegationTokenRequest(renewers=[], max_lifetime_ms=-1)
    assert harness.send(older, 1).principal_name == "alice"
    for_bob = create(harness, owner="bob")
    assert (for_bob.principal_name, for_bob.token_requester_principal_name) == ("bob", "alice")
    assert renew(harness, for_bob.hmac)[0] == ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH
    assert create(harness, "Group:staff").error_code == ErrorCode.INVALID_PRINCIPAL_TYPE
    off = controller(**{"delegation.token.secret.key": ""})
    assert create(off).error_code == ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED
    assert renew(off, short.hmac) == (ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED, 0)


def test_expired_tokens_are_removed_and_no_timer_runs_without_tokens() -> None:
    harness = controller()
    assert harness.periodic.next_deadline(harness.image) is None
    old, new = create(harness, lifetime_ms=100), create(harness)
    deadline = harness.periodic.next_deadline(harness.image)
    assert deadline == 101.0
    for now in (deadline, deadline + 10):
        harness.now = now
        for decide in harness.periodic.due_tasks(harness.image, now, now):
            decision = decide(harness.turn())
            assert not decision.response
            harness.apply(decision)
        assert old.token_id not in harness.image.security.tokens
        assert (new.token_id in harness.image.security.tokens) is (now == deadline)


def test_every_renewer_is_validated_and_may_renew() -> None:
    harness = controller()
    assert create(harness, "User:bob", "Group:staff").error_code == ErrorCode.INVALID_PRINCIPAL_TYPE
    token = create(harness, "User:bob", "User:carol")
    for renewer in (BOB, CAROL):
        harness.principal = renewer
        assert renew(harness, token.hmac)[0] == ErrorCode.NONE


def test_one_sweep_removes_all_tokens_that_were_not_renewed() -> None:
    harness = controller()
    renewed, *_ = [create(harness) for _ in range(3)]
    harness.advance_time(3)
    renew(harness, renewed.hmac)
    harness.advance_time(2)
    assert list(harness.image.security.tokens) == [renewed.token_id]
