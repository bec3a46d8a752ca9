"""SCRAM credentials for delegation tokens (KIP-48).

The token ID is the username and the base64-encoded HMAC is the password. A credential is derived on first use, in a
worker thread because that takes milliseconds, and is cached while its token exists.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable
from typing import TYPE_CHECKING

from blumfeld.concurrency.executor import run_in_thread
from blumfeld.security.delegation_tokens import hmac_of, parse_principal
from blumfeld.security.sasl.exchange import ScramIdentity

if TYPE_CHECKING:
    from blumfeld.env.entropy import Entropy
    from blumfeld.protocol.messages.metadata_log import UserScramCredentialRecord
    from blumfeld.security.sasl.exchange import Ground


class TokenCredentials:
    """The credential cache of one SCRAM mechanism, for clients that authenticate with `tokenauth=true`."""

    def __init__(
        self, ground: Ground, new_credential: Callable[[str, str, Entropy], UserScramCredentialRecord]
    ) -> None:
        self._ground = ground
        self._new_credential = new_credential
        self._made: dict[str, UserScramCredentialRecord] = {}

    async def find(self, token_id: str) -> ScramIdentity | str:
        """Return the token's credential and owner, or a string that explains why the token cannot be used."""
        secret = self._ground.config.optional_str("delegation.token.secret.key")
        token = self._ground.known().tokens.get(token_id)
        if not secret:
            return "the client uses a delegation token, but delegation.token.secret.key is not set"
        if token is None:
            return f"delegation token {token_id[:100]!r} does not exist or has expired; its owner can create a new one"
        made = self._made.get(token_id)
        if made is None:
            password = b64encode(hmac_of(secret, token_id)).decode()
            made = await run_in_thread(self._new_credential, token_id, password, self._ground.env.entropy)
            tokens = self._ground.known().tokens
            self._made = {known: kept for known, kept in self._made.items() if known in tokens}
            self._made[token_id] = made
        owner = parse_principal(token.owner)._replace(by_token=True)
        return ScramIdentity(made, owner, token.expiration_timestamp)
