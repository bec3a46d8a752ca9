"""SCRAM credentials for delegation tokens (KIP-48).

The token ID is the username and the base64-encoded HMAC is the password. A credential is derived on first use and is
cached while its token exists. The derivation takes milliseconds, so it runs in a worker thread.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable
from typing import TYPE_CHECKING

from blumfeld.concurrency.executor import run_in_thread
from blumfeld.security.delegation_tokens import parse_principal, token_hmac
from blumfeld.security.sasl.exchange import ScramIdentity

if TYPE_CHECKING:
    from blumfeld.env.entropy import Entropy
    from blumfeld.protocol.messages.metadata_log import UserScramCredentialRecord
    from blumfeld.security.sasl.exchange import SaslServerContext


class TokenCredentials:
    """The credential cache of one SCRAM mechanism, for clients that authenticate with `tokenauth=true`."""

    def __init__(
        self, context: SaslServerContext, new_credential: Callable[[str, str, Entropy], UserScramCredentialRecord]
    ) -> None:
        self._context = context
        self._new_credential = new_credential
        self._credentials: dict[str, UserScramCredentialRecord] = {}

    async def find(self, token_id: str) -> ScramIdentity | str:
        """Return the token's credential and owner, or a string that explains why the token cannot be used."""
        secret = self._context.config.optional_str("delegation.token.secret.key")
        token = self._context.credential_store().tokens.get(token_id)
        if not secret:
            return "the client uses a delegation token, but delegation.token.secret.key is not set"
        if token is None:
            return f"delegation token {token_id[:100]!r} does not exist or has expired; its owner can create a new one"
        credential = self._credentials.get(token_id)
        if credential is None:
            password = b64encode(token_hmac(secret, token_id)).decode()
            credential = await run_in_thread(self._new_credential, token_id, password, self._context.env.entropy)
            tokens = self._context.credential_store().tokens
            self._credentials = {
                cached_id: cached for cached_id, cached in self._credentials.items() if cached_id in tokens
            }
            self._credentials[token_id] = credential
        owner = parse_principal(token.owner)._replace(by_token=True)
        return ScramIdentity(credential, owner, token.expiration_timestamp)
