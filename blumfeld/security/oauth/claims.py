"""Validate the claims of a bearer token.

This module does no I/O. Signatures are verified in `key_sets.py`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

MAX_LOGGED_CHARS = 100
"""The maximum number of characters of a token claim that a log message includes."""


class ValidatedToken(NamedTuple):
    """The principal name of a valid token and its expiry time in epoch milliseconds."""

    name: str
    expires_at_ms: int


class InvalidTokenError(Exception):
    """A bearer token was rejected. The message is for the broker log and never contains the token.

    `status` and `scope` are sent to the client (RFC 7628).
    """

    def __init__(self, reason: str, status: str = "invalid_token", scope: str | None = None) -> None:
        super().__init__(reason)
        self.status = status
        self.scope = scope


class ClaimRules(NamedTuple):
    """The requirements for a token's claims."""

    audiences: Sequence[str] = ()
    issuer: str | None = None
    scope_claim: str = "scope"
    name_claim: str = "sub"
    skew_s: int = 30
    allows_any_audience: bool = False
    """Whether the audience is ignored if `audiences` is empty. Otherwise the token must then have no audience."""

    @classmethod
    def from_config(cls, config: Config) -> ClaimRules:
        issuer = config.optional_str("sasl.oauthbearer.expected.issuer")
        return cls(
            config.list("sasl.oauthbearer.expected.audience"),
            None if not issuer and config.bool("sasl.oauthbearer.allow.unverified.issuer") else issuer,
            config.str("sasl.oauthbearer.scope.claim.name"),
            config.str("sasl.oauthbearer.sub.claim.name"),
            config.int("sasl.oauthbearer.clock.skew.seconds"),
            config.bool("sasl.oauthbearer.allow.unverified.audience"),
        )


def validate_claims(claims: Mapping[str, Any], rules: ClaimRules, now_ms: int) -> ValidatedToken:
    """Validate a token's claims and return its principal and expiry. Raise InvalidTokenError if they are invalid."""
    expires_at, issued_at = _time(claims, "exp"), _time(claims, "iat")
    not_before = _time(claims, "nbf") if claims.get("nbf") is not None else issued_at
    now = now_ms / 1000
    if now - rules.skew_s >= expires_at:
        raise InvalidTokenError(
            f"the token expired {now - expires_at:.0f} s ago; request a new token, or check that the clocks of the "
            "issuer and the broker agree"
        )
    if claims.get("nbf") is not None and now + rules.skew_s < not_before:
        raise InvalidTokenError(
            f"the token is not valid for another {not_before - now:.0f} s; check that the clocks of the issuer and "
            "the broker agree"
        )
    if expires_at < max(issued_at, not_before):
        raise InvalidTokenError("the token expires before it becomes valid")
    if rules.audiences or not rules.allows_any_audience:
        _check_audience(claims, rules.audiences)
    issuer = claims.get("iss")
    if rules.issuer is not None and issuer != rules.issuer:
        raise InvalidTokenError(
            f"the token's issuer is {_format_claim(issuer)}, but sasl.oauthbearer.expected.issuer is {rules.issuer!r}"
        )
    _check_scopes(claims.get(rules.scope_claim), rules.scope_claim)
    name = claims.get(rules.name_claim)
    if not isinstance(name, str) or not name.strip():
        raise InvalidTokenError(
            f"the token has no string claim {rules.name_claim!r} for the principal (sasl.oauthbearer.sub.claim.name)"
        )
    return ValidatedToken(name.strip(), int(expires_at * 1000))


def _time(claims: Mapping[str, Any], name: str) -> float:
    value = claims.get(name)
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < 1 << 53:
        raise InvalidTokenError(f"the token's {name!r} claim is missing or is not a timestamp")
    return value


def _check_audience(claims: Mapping[str, Any], expected: Sequence[str]) -> None:
    option = "sasl.oauthbearer.expected.audience"
    value = claims.get("aud")
    if value is None:
        if expected:
            raise InvalidTokenError(f"the token has no audience, but {option} is {','.join(expected)}")
        return
    audiences = value if isinstance(value, list) else [value]
    if not any(audience in expected for audience in audiences if isinstance(audience, str)):
        expected_text = ",".join(expected) or "not set; set that property to the token's audience"
        raise InvalidTokenError(f"the token's audience is {_format_claim(value)}, but {option} is {expected_text}")


def _check_scopes(value: Any, claim: str) -> None:
    scopes = value if isinstance(value, list) else [value] if isinstance(value, str) else []
    texts = [scope.strip() for scope in scopes if isinstance(scope, str)]
    if len(texts) < len(scopes) or "" in texts or len(set(texts)) < len(texts):
        raise InvalidTokenError(f"the token's {claim!r} claim contains an empty or duplicate scope")


def _format_claim(claim: Any) -> str:
    return "missing" if claim is None else repr(claim)[:MAX_LOGGED_CHARS]
