"""Delegation tokens (KIP-48): a public token ID plus an HMAC that lets its holder act as the token's owner.

HMACs are computed from the token ID and `delegation.token.secret.key`, and are never stored.
"""

from __future__ import annotations

import hmac
from collections.abc import Collection
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.security.principal import Principal

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config


def token_hmac(secret: str, token_id: str) -> bytes:
    """Compute a token's HMAC, which serves as its password."""
    return hmac.digest(secret.encode(), token_id.encode(), "sha512")


def parse_principal(text: str) -> Principal:
    """Parse a principal in the form used by metadata records, such as `User:alice`."""
    kind, _, name = text.partition(":")
    return Principal(kind, name)


class TokenLifetimes(NamedTuple):
    """The lifetime settings of delegation tokens, in milliseconds."""

    max_lifetime_ms: int
    expiry_ms: int
    sweep_interval_ms: int


class DelegationTokens:
    """The controller's index for finding delegation tokens by HMAC."""

    __slots__ = ("_by_hmac", "_hmacs", "_secret", "rules")

    def __init__(self, secret: str, rules: TokenLifetimes) -> None:
        self._secret = secret
        self.rules = rules
        self._hmacs: dict[str, bytes] = {}
        self._by_hmac: dict[bytes, str] = {}

    @classmethod
    def from_config(cls, config: Config) -> DelegationTokens:
        """Create the index from a configuration that sets `delegation.token.secret.key`."""
        return cls(
            config.str("delegation.token.secret.key"),
            TokenLifetimes(
                config.int("delegation.token.max.lifetime.ms"),
                config.int("delegation.token.expiry.time.ms"),
                config.int("delegation.token.expiry.check.interval.ms"),
            ),
        )

    def token_hmac(self, token_id: str) -> bytes:
        return token_hmac(self._secret, token_id)

    def find(self, proof: bytes, token_ids: Collection[str]) -> str | None:
        """Return the ID of the delegation token whose HMAC equals `proof`, or None.

        Only the tokens in `token_ids` are considered.
        """
        if self._hmacs.keys() != set(token_ids):
            known = self._hmacs
            self._hmacs = {token_id: known.get(token_id) or self.token_hmac(token_id) for token_id in token_ids}
            self._by_hmac = {digest: token_id for token_id, digest in self._hmacs.items()}
        return self._by_hmac.get(proof)
