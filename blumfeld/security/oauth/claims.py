"""Validate the claims of a bearer token.

This module does no I/O. Signatures are verified in `key_sets.py`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from blumfeld.config.sources import Config

SHOWN = 100
"""The maximum number of characters of a claim to include in a log message."""


class Bearer(NamedTuple):
    """The principal name of a valid token and its expiry time in epoch milliseconds."""

    name: str
    ends_at_ms: int


class TokenRefused(Exception):
    """A bearer token was rejected. The message is for the broker log and never contains the token.

    `status` and `scope` are sent to the client (RFC 7628).
    """

    def __init__(self, why: str, status: str = "invalid_token", scope: str | None = None) -> None:
        super().__init__(why)
        self.status = status
        self.scope = scope


class Rules(NamedTuple):
    """The requirements for a token's claims."""

    audiences: Sequence[str] = ()
    issuer: str | None = None
    scope_claim: str = "scope"
    name_claim: str = "sub"
    skew_s: int = 30

    @classmethod
    def from_config(cls, config: Config) -> Rules:
        return cls(
            config.list("sasl.oauthbearer.expected.audience"),
            config.optional_str("sasl.oauthbearer.expected.issuer"),
            config.str("sasl.oauthbearer.scope.claim.name"),
            config.str("sasl.oauthbearer.sub.claim.name"),
            config.int("sasl.oauthbearer.clock.skew.seconds"),
        )


def bearer(claims: Mapping[str, Any], rules: Rules, now_ms: int) -> Bearer:
    """Validate a token's claims and return its principal and expiry. Raise InvalidTokenError if they are invalid."""
    ends_at, issued_at = _time(claims, "exp"), _time(claims, "iat")
    begins_at = _time(claims, "nbf") if claims.get("nbf") is not None else issued_at
    now = now_ms / 1000
    if now - rules.skew_s >= ends_at:
        raise TokenRefused(
            f"the token expired {now - ends_at:.0f} s ago; the client needs a new token, or a clock is wrong"
        )
    if claims.get("nbf") is not None and now + rules.skew_s < begins_at:
        raise TokenRefused(
            f"the token is not valid for another {begins_at - now:.0f} s; check the clocks of the issuer and broker"
        )
    if ends_at < max(issued_at, begins_at):
        raise TokenRefused("the token expires before it becomes valid")
    _check_audience(claims, rules.audiences)
    issuer = claims.get("iss")
    if rules.issuer is not None and issuer != rules.issuer:
        raise TokenRefused(
            f"the token's issuer is {_shown(issuer)}, but sasl.oauthbearer.expected.issuer is {rules.issuer!r}"
        )
    _check_scopes(claims.get(rules.scope_claim), rules.scope_claim)
    name = claims.get(rules.name_claim)
    if not isinstance(name, str) or not name.strip():
        raise TokenRefused(
            f"the token has no string claim {rules.name_claim!r} for the principal (sasl.oauthbearer.sub.claim.name)"
        )
    return Bearer(name.strip(), int(ends_at * 1000))


def _time(claims: Mapping[str, Any], name: str) -> float:
    value = claims.get(name)
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < 1 << 53:
        raise TokenRefused(f"the token's {name!r} claim is missing or is not a timestamp")
    return value


def _check_audience(claims: Mapping[str, Any], expected: Sequence[str]) -> None:
    option = "sasl.oauthbearer.expected.audience"
    given = claims.get("aud")
    if given is None:
        if expected:
            raise TokenRefused(f"the token has no audience, but {option} is {','.join(expected)}")
        return
    audiences = given if isinstance(given, list) else [given]
    if not any(audience in expected for audience in audiences if isinstance(audience, str)):
        wanted = ",".join(expected) or "not set; set it to accept tokens with an audience"
        raise TokenRefused(f"the token's audience is {_shown(given)}, but {option} is {wanted}")


def _check_scopes(given: Any, claim: str) -> None:
    scopes = given if isinstance(given, list) else [given] if isinstance(given, str) else []
    texts = [scope.strip() for scope in scopes if isinstance(scope, str)]
    if len(texts) < len(scopes) or "" in texts or len(set(texts)) < len(texts):
        raise TokenRefused(f"the token's {claim!r} claim contains an empty or duplicate scope")


def _shown(claim: Any) -> str:
    return "missing" if claim is None else repr(claim)[:SHOWN]
