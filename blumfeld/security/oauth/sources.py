"""Client-side sources of OAuth bearer tokens.

A token comes from a fixed value, a file or an OAuth token endpoint, or is generated locally without a signature. A
client reuses a token from an endpoint for all connections, until most of the token's lifetime has passed. Both Apache
Kafka's properties and the older OAuthBearerLoginModule options are supported.
"""

from __future__ import annotations

import json
from base64 import b64encode, urlsafe_b64encode
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

from blumfeld.config.properties import decode
from blumfeld.config.values import ConfigError
from blumfeld.env import key_files, web
from blumfeld.security.oauth.trust import issuer_tls_context
from blumfeld.security.sasl.exchange import AuthenticationError

if TYPE_CHECKING:
    from blumfeld.security.sasl.exchange import SaslClientContext

TokenSource = Callable[[], Awaitable[str]]
"""A function that returns a token for one authentication, or raises AuthenticationError."""

STATIC_TOKEN: Final = "blumfeld.oauth.token"  # noqa: S105  a property name
URL: Final = "sasl.oauthbearer.token.endpoint.url"
CLIENT_ID: Final = "sasl.oauthbearer.client.credentials.client.id"
CLIENT_SECRET: Final = "sasl.oauthbearer.client.credentials.client.secret"  # noqa: S105  a property name, not a secret
REUSE_FRACTION: Final = 0.8
"""The fraction of a token's lifetime during which it is reused."""
READ_TIMEOUT_MS: Final = 10_000
OK: Final = (200, 201)
_UNSECURED: Final = "unsecuredLogin"


def token_source(context: SaslClientContext, options: Mapping[str, str]) -> TokenSource:
    """Return the token source selected by the client's properties and login module `options`, or raise ConfigError."""
    config = context.config
    given, url = config.optional_str(STATIC_TOKEN), (config.optional_str(URL) or "").strip()
    if given:
        return _static_source(given.strip())
    path = key_files.file_url_path(url)
    if path is not None:
        return _file_source(path)
    if url.lower().startswith(("http://", "https://")):
        return ClientCredentialsSource(context, url, options).token
    if not url and any(name.startswith(_UNSECURED) for name in options):
        return _unsecured(context, options)
    allowed = "the URL of a token endpoint (https://…), or file:///path/to/a/token"
    raise ConfigError(URL, url or None, config.origin(URL), allowed)


def _static_source(token: str) -> TokenSource:
    async def get() -> str:
        return token

    return get


def _file_source(path: str) -> TokenSource:
    async def get() -> str:
        try:
            return decode(key_files.read_key_file(path)).strip()
        except (OSError, ValueError) as error:
            raise AuthenticationError(f"cannot read the token file ({URL}): {error}") from error

    return get


class ClientCredentialsSource:
    """A token source that uses the OAuth client credentials grant (RFC 6749)."""

    def __init__(self, context: SaslClientContext, url: str, options: Mapping[str, str]) -> None:
        config = context.config
        self._url = url
        self._clock = context.env.clock
        client = config.optional_str(CLIENT_ID) or options.get("clientId")
        secret = config.optional_str(CLIENT_SECRET) or options.get("clientSecret")
        if not client or not secret:
            raise ConfigError(
                CLIENT_SECRET if client else CLIENT_ID,
                None,
                "default",
                reason=f"A client ID and a client secret are required when {URL} is an HTTP(S) URL",
            )
        scope = config.optional_str("sasl.oauthbearer.scope") or options.get("scope")
        self._form = {"grant_type": "client_credentials", **({"scope": scope} if scope else {})}
        self._headers = {"Authorization": "Basic " + b64encode(f"{client}:{secret}".encode()).decode()}
        self._tls = issuer_tls_context(options)
        self._timeout_s = (config.optional_int("sasl.login.read.timeout.ms") or READ_TIMEOUT_MS) / 1000
        self._token = ""
        self._refresh_at = 0.0

    async def token(self) -> str:
        if self._clock.monotonic() >= self._refresh_at:
            self._token, lifetime_s = await self._request_token()
            self._refresh_at = self._clock.monotonic() + REUSE_FRACTION * lifetime_s
        return self._token

    async def _request_token(self) -> tuple[str, float]:
        try:
            status, body = await web.http_request(
                self._url, form=self._form, headers=self._headers, timeout_s=self._timeout_s, tls=self._tls
            )
            payload: dict[str, Any] = json.loads(body)
            token = payload.get("access_token") or payload.get("id_token")
            if status not in OK or not isinstance(token, str):
                reason = f"{payload.get('error', 'no token')} {payload.get('error_description', '')}".strip()
                raise AuthenticationError(f"failed to get a token from {self._url}: HTTP {status}, {reason}")
            return token, float(payload.get("expires_in") or 0)
        except (OSError, ValueError, TypeError, AttributeError) as error:
            raise AuthenticationError(f"failed to get a token from {self._url}: {error}") from error


def _unsecured(context: SaslClientContext, options: Mapping[str, str]) -> TokenSource:
    """Return a source of unsigned tokens whose claims come from the login module's options."""
    given = {name.removeprefix(_UNSECURED): value for name, value in options.items()}
    claims: dict[str, Any] = {}
    for name, value in given.items():
        kind, claim, key = name.partition("Claim_")
        if claim and kind == "String":
            claims[key] = value
        elif claim and kind == "Number":
            claims[key] = float(value)
        elif claim and kind == "List":
            claims[key] = value[1:].split(value[0]) if value else []
    lifetime_s = float(given.get("LifetimeSeconds") or 3600)

    async def get() -> str:
        now = context.env.clock.time_ms() / 1000
        payload = {"iat": now, "exp": now + lifetime_s, **claims}
        parts = (
            urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in ({"alg": "none"}, payload)
        )
        return ".".join((*parts, ""))

    return get
