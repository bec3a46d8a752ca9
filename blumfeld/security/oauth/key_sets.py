"""Load a token issuer's JSON Web Key Set (RFC 7517) from a file or URL, and verify token signatures.

As in Apache Kafka, the previously loaded keys stay in use if a reload fails. A file is reloaded when it changes. A URL
is fetched once at startup. It is fetched again only while a client authenticates, and only if
`sasl.oauthbearer.jwks.endpoint.refresh.ms` has elapsed or the token names an unknown key.

Invariants:
- At most one request to the URL is in flight, and failures are retried with exponential backoff.
- Each of the last `MAX_MISSING_KEYS` unknown key IDs triggers at most one fetch per minute. After a successful fetch,
  no key ID triggers another one for `sasl.oauthbearer.jwks.endpoint.retry.backoff.ms`.
- Only public-key signatures are accepted, never `none` or shared secrets.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from blumfeld.concurrency.backoff import Backoff
from blumfeld.env import key_files, web
from blumfeld.env.shielding import shield
from blumfeld.security.oauth.claims import MAX_LOGGED_CHARS, InvalidTokenError

if TYPE_CHECKING:
    from ssl import SSLContext

    from jwt import PyJWK

    from blumfeld.config.kafka_config import Config
    from blumfeld.env.clock import Clock

_log = logging.getLogger(__name__)

KEY_TYPES: Final[Mapping[str, str]] = {
    **dict.fromkeys(("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"), "RSA"),
    **dict.fromkeys(("ES256", "ES384", "ES512", "ES256K"), "EC"),
    "EdDSA": "OKP",
}
"""The accepted signature algorithms and their key types."""

FETCH_TIMEOUT_S: Final = 10.0
MISSING_KEY_BACKOFF_S: Final = 60.0
MAX_MISSING_KEYS: Final = 16
MAX_KEY_ID_LENGTH: Final = 1_000
MAX_TOKEN_LENGTH: Final = 64 << 10
"""The token size limit, which keeps verification fast enough to run on the event loop."""
OK: Final = 200


class KeySelector(NamedTuple):
    """The algorithm and key ID from a token's header."""

    algorithm: str
    key_id: str | None


class KeySet(Protocol):
    """A source of public keys for verifying token signatures."""

    async def find(self, selector: KeySelector) -> PyJWK:
        """Return the public key for a token's algorithm and key ID. Raise InvalidTokenError if there is none."""
        ...


def check_installed() -> None:
    """Raise ImportError if PyJWT or cryptography is not installed."""
    import cryptography
    import jwt

    del cryptography, jwt


def parse_keys(document: bytes) -> list[PyJWK]:
    """Return the usable keys of a JWKS document. Raise ValueError if it is invalid or has none."""
    import jwt

    try:
        keys: list[PyJWK] = jwt.PyJWKSet(json.loads(document)["keys"]).keys
        return keys
    except (ValueError, LookupError, TypeError, RecursionError) as error:
        raise ValueError("the document is not a JSON Web Key Set") from error
    except jwt.PyJWTError as error:
        raise ValueError(f"the key set has no usable signing key ({type(error).__name__})") from error


def _select(keys: Sequence[PyJWK], selector: KeySelector) -> PyJWK | None:
    kind = KEY_TYPES[selector.algorithm]
    for key in keys:
        if key.key_type != kind or key.public_key_use not in (None, "sig"):
            continue
        if selector.key_id in (None, key.key_id):
            return key
    return None


def _unknown_key_error(selector: KeySelector, source: str) -> InvalidTokenError:
    named = "no key ID" if selector.key_id is None else repr(selector.key_id[:MAX_LOGGED_CHARS])
    return InvalidTokenError(f"the token is signed with a key ({named}, {selector.algorithm}) that is not in {source}")


class FileKeySet:
    """A key set loaded from a file. The constructor raises OSError or ValueError if the file cannot be loaded."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._fingerprint = key_files.file_fingerprint(path)
        self._keys = parse_keys(key_files.read_key_file(path))

    async def find(self, selector: KeySelector) -> PyJWK:
        fingerprint = key_files.file_fingerprint(self._path)
        if fingerprint != self._fingerprint:
            self._fingerprint = fingerprint
            try:
                self._keys = parse_keys(key_files.read_key_file(self._path))
            except (OSError, ValueError) as error:
                _log.warning("Failed to reload the key set from %s; keeping the previous keys: %s", self._path, error)
        key = _select(self._keys, selector)
        if key is None:
            raise _unknown_key_error(selector, self._path)
        return key


class HttpKeySet:
    """A key set fetched from a URL. The first fetch starts on construction."""

    def __init__(self, url: str, clock: Clock, config: Config, tls: SSLContext | None = None) -> None:
        self._url = url
        self._tls = tls
        self._clock = clock
        self._refresh_s = config.int("sasl.oauthbearer.jwks.endpoint.refresh.ms") / 1000
        self._initial_backoff_s = config.int("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms") / 1000
        max_backoff_s = config.int("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms") / 1000
        self._backoff = Backoff(self._initial_backoff_s, max_backoff_s)
        self._keys: list[PyJWK] = []
        self._refresh_at = self._next_fetch_at = clock.monotonic()
        self._missing: dict[str, float] = {}  # unknown key ID -> earliest time of the next fetch for it
        self._fetch_task: asyncio.Task[None] | None = None
        self._last_error = "the key set has not been fetched yet"
        self._start_fetch()

    async def find(self, selector: KeySelector) -> PyJWK:
        key = _select(self._keys, selector)
        if key is None or self._clock.monotonic() >= self._refresh_at:
            if self._fetch_task is None and self._may_fetch(selector, is_known=key is not None):
                self._start_fetch()
            if self._fetch_task is not None:
                await shield(self._fetch_task)
            key = _select(self._keys, selector)
        if key is None:
            if self._last_error and not self._keys:
                raise InvalidTokenError(
                    f"cannot verify the token, because fetching the keys from {self._url} failed: {self._last_error}"
                )
            raise _unknown_key_error(selector, self._url)
        return key

    def _may_fetch(self, selector: KeySelector, *, is_known: bool) -> bool:
        now = self._clock.monotonic()
        if now < self._next_fetch_at:
            return False
        if is_known or now >= self._refresh_at:
            return True
        key_id = selector.key_id or ""
        if len(key_id) > MAX_KEY_ID_LENGTH or now < self._missing.get(key_id, now):
            return False
        self._missing.pop(key_id, None)
        while len(self._missing) >= MAX_MISSING_KEYS:
            del self._missing[next(iter(self._missing))]
        self._missing[key_id] = now + MISSING_KEY_BACKOFF_S
        return True

    def _start_fetch(self) -> None:
        self._fetch_task = asyncio.ensure_future(self._fetch())

    async def _fetch(self) -> None:
        try:
            status, body = await web.http_request(self._url, timeout_s=FETCH_TIMEOUT_S, tls=self._tls)
            if status != OK:
                raise ValueError(f"the server returned HTTP status {status}")
            self._keys = parse_keys(body)
        except (OSError, ValueError) as error:
            if not self._last_error or not self._keys:
                _log.warning(
                    "Failed to fetch the key set from sasl.oauthbearer.jwks.endpoint.url=%s: %s", self._url, error
                )
            self._last_error = str(error)
            self._next_fetch_at = self._clock.monotonic() + self._backoff.next_delay_s()
        else:
            self._last_error = ""
            self._backoff.reset()
            now = self._clock.monotonic()
            self._refresh_at, self._next_fetch_at = now + self._refresh_s, now + self._initial_backoff_s
            for key in self._keys:
                self._missing.pop(key.key_id or "", None)
        finally:
            self._fetch_task = None


async def verify_token(token: str, keys: KeySet) -> Mapping[str, Any]:
    """Verify a token's signature and return its claims. Raise InvalidTokenError if verification fails."""
    import jwt

    if len(token) > MAX_TOKEN_LENGTH:
        raise InvalidTokenError(f"the token has {len(token)} characters, but the limit is {MAX_TOKEN_LENGTH}")
    try:
        header = jwt.get_unverified_header(token)
    except jwt.PyJWTError as error:
        raise InvalidTokenError("the token is not a JSON Web Token") from error
    if header.get("crit", ["b64"]) != ["b64"]:  # RFC 7515, section 4.1.11; PyJWT checks this only from version 2.12
        raise InvalidTokenError("the token's 'crit' header requires an extension that is not supported")
    algorithm, key_id = header.get("alg"), header.get("kid")
    if not isinstance(algorithm, str) or algorithm not in KEY_TYPES:
        raise InvalidTokenError(
            f"the token's signature algorithm {str(algorithm)[:MAX_LOGGED_CHARS]!r} is not supported; use one of "
            f"{', '.join(KEY_TYPES)}"
        )
    key = await keys.find(KeySelector(algorithm, key_id))
    try:
        payload = jwt.PyJWS().decode_complete(token, key.key, [algorithm])["payload"]
        claims = json.loads(payload)
    except jwt.PyJWTError as error:
        raise InvalidTokenError(
            f"the token's signature does not match key {key.key_id!r} ({type(error).__name__})"
        ) from error
    except (ValueError, RecursionError) as error:
        raise InvalidTokenError("the token's payload is not a JSON object") from error
    if not isinstance(claims, dict):
        raise InvalidTokenError("the token's payload is not a JSON object")
    return claims
