"""Validate unsigned tokens (`alg` is `none`) like Apache Kafka's unsecured validator, for testing only.

Anyone can forge these tokens. The `unsecuredValidator*` options of OAuthBearerLoginModule configure the validation.
"""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, TypeGuard

from blumfeld.security.oauth.claims import InvalidTokenError, ValidatedToken

_VALIDATOR = "unsecuredValidator"


class UnsecuredRules(NamedTuple):
    """The requirements for an unsecured token's claims."""

    name_claim: str = "sub"
    scope_claim: str = "scope"
    scopes: Sequence[str] = ()
    skew_ms: int = 0

    @classmethod
    def from_options(cls, options: Mapping[str, str]) -> UnsecuredRules:
        """Parse the login module's options. Raise ValueError if the clock skew is invalid."""
        given = {name.removeprefix(_VALIDATOR): value.strip() for name, value in options.items()}
        skew_ms = int(given.get("AllowableClockSkewMs") or 0)
        if skew_ms < 0:
            raise ValueError
        return cls(
            given.get("PrincipalClaimName") or "sub",
            given.get("ScopeClaimName") or "scope",
            tuple(given.get("RequiredScope", "").split()),
            skew_ms,
        )


def validate_unsecured_token(token: str, rules: UnsecuredRules, now_ms: int) -> ValidatedToken:
    """Validate an unsecured token and return its principal and expiry. Raise InvalidTokenError if it is invalid."""
    claims = _claims(token)
    name = claims.get(rules.name_claim)
    if not isinstance(name, str) or not name.strip():
        raise InvalidTokenError(f"the token has no string claim {rules.name_claim!r} to use as the principal name")
    issued_at, expires_at = claims.get("iat"), claims.get("exp")
    if issued_at is not None and (not _is_number(issued_at) or issued_at * 1000 > now_ms + rules.skew_ms):
        raise InvalidTokenError("the token's 'iat' claim (issue time) is in the future or is not a timestamp")
    if not _is_number(expires_at) or now_ms - rules.skew_ms >= expires_at * 1000:
        raise InvalidTokenError("the token has expired or has no valid 'exp' claim; the client needs a new token")
    if issued_at is not None and expires_at <= issued_at:
        raise InvalidTokenError("the token expires before it becomes valid")
    scope = claims.get(rules.scope_claim) or []
    scopes = scope.split() if isinstance(scope, str) else scope
    if not isinstance(scopes, list) or not all(required in scopes for required in rules.scopes):
        required = ", ".join(rules.scopes)
        raise InvalidTokenError(f"the token lacks the required scope {required}", "insufficient_scope", f"[{required}]")
    return ValidatedToken(name, int(expires_at * 1000))


def unverified_expiry_s(token: str) -> float | None:
    """Return the `exp` claim of a signed or unsigned token, if it has one. Use it only for messages."""
    try:
        _, claims = _decode(token)
    except InvalidTokenError:
        return None
    expires_at = claims.get("exp")
    return expires_at if _is_number(expires_at) else None


def _decode(token: str) -> tuple[Mapping[str, Any], Mapping[str, Any]]:
    """Return a token's header and claims. Raises InvalidTokenError."""
    parts = token.replace("-", "+").replace("_", "/").split(".")  # `urlsafe_b64decode` warns of + and /
    try:
        header, claims = (json.loads(b64decode(part + "=" * (-len(part) % 4))) for part in parts[:2])
    except (ValueError, RecursionError) as error:
        raise InvalidTokenError("the token is not a JSON Web Token") from error
    if not isinstance(header, dict) or not isinstance(claims, dict):
        raise InvalidTokenError("the token is not a JSON Web Token")
    return header, claims


def _claims(token: str) -> Mapping[str, Any]:
    header, claims = _decode(token)
    if header.get("alg") != "none" or token.split(".")[2:] != [""]:
        raise InvalidTokenError("the token is signed, but this listener accepts only unsecured tokens")
    return claims


def _is_number(value: object) -> TypeGuard[float]:
    return isinstance(value, int | float) and not isinstance(value, bool) and abs(value) < 1 << 53
