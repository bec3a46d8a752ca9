"""The SASL/OAUTHBEARER mechanism (RFC 7628, KIP-255, KIP-768).

The client sends one message that contains a bearer token, in which ^A is the byte 0x01:

    n,[a=authzid],^Aauth=Bearer TOKEN^A[name=value^A …]^A

The server answers an invalid token with a JSON error, and authentication fails once the client replies with ^A.

A listener needs either a key set (`sasl.oauthbearer.jwks.endpoint.url`) or explicit configuration for unsecured tokens.
Kafka's Java class names, including older ones, are recognized but never loaded.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.config.values import HIDDEN, ConfigError
from blumfeld.env.key_files import path_of
from blumfeld.security.oauth.claims import Bearer, Rules, TokenRefused, bearer
from blumfeld.security.oauth.trust import context_by
from blumfeld.security.principal import Principal
from blumfeld.security.sasl.exchange import LoginRefused, Step
from blumfeld.security.sasl.jaas import login_module

if TYPE_CHECKING:
    from blumfeld.security.oauth.key_sets import KeySet
    from blumfeld.security.oauth.sources import TokenSource
    from blumfeld.security.sasl.exchange import ClientExchange, ClientGround, Ground, ServerExchange

MODULE: Final = "OAuthBearerLoginModule"
KEYS_URL: Final = "sasl.oauthbearer.jwks.endpoint.url"
HANDLER: Final = "sasl.server.callback.handler.class"
VALIDATOR: Final = "sasl.oauthbearer.jwt.validator.class"
SECURED: Final = "OAuthBearerValidatorCallbackHandler"
UNSECURED: Final = "OAuthBearerUnsecuredValidatorCallbackHandler"
VALIDATORS: Final = ("DefaultJwtValidator", "BrokerJwtValidator")
_END: Final = b"\x01"
_FIRST = re.compile(r"n,(?:a=((?:[^=,\0]|=2C|=3D)+))?,\x01((?:[A-Za-z]+=[!-~ \t\r\n]+\x01)*)\x01")
_BEARER = re.compile(r"bearer +([-_~+/.a-zA-Z0-9]+=*)", re.IGNORECASE)

Judge = Callable[[str], Awaitable[Bearer]]
"""A function that validates a token and returns its principal, or raises InvalidTokenError."""


def serve(ground: Ground) -> Callable[[], ServerExchange]:
    """Return a factory for server exchanges that verify tokens with the key set, or accept unsecured tokens."""
    config = ground.config
    module = login_module(config, MODULE, ground.jaas_property)
    handler = config.optional_str(HANDLER) or ""
    short = handler.rpartition(".")[2]
    if short not in ("", SECURED, UNSECURED):
        allowed = f"{SECURED} or unset, because other Java classes cannot be loaded"
        raise ConfigError(HANDLER, handler, config.origin(HANDLER), allowed)
    validator = config.str(VALIDATOR)
    if validator.rpartition(".")[2] not in VALIDATORS:
        allowed = f"{' or '.join(VALIDATORS)}, because other Java classes cannot be loaded"
        raise ConfigError(VALIDATOR, validator, config.origin(VALIDATOR), allowed)
    options = module.options if module is not None else {}
    is_secured = short == SECURED or (not short and config.is_given(KEYS_URL))
    if is_secured:
        judge = _by_keys(ground, options)
    elif short == UNSECURED or any(name.startswith("unsecured") for name in options):
        judge = _unsecured(ground, options)
    else:
        raise ConfigError(KEYS_URL, None, "default", f"{_KEYS_WANTED}, for listener {ground.listener}")
    return lambda: OAuthBearerServer(judge)


_KEYS_WANTED = "file:///path/to/keys.json or the URL (https://…) of the token issuer's key set (JWKS)"


def _by_keys(ground: Ground, options: Mapping[str, str]) -> Judge:
    config, clock = ground.config, ground.env.clock
    try:
        from blumfeld.security.oauth.key_sets import FileKeys, WebKeys, check_installed, verified

        check_installed()
    except ImportError as error:
        raise ConfigError(
            "sasl.enabled.mechanisms",
            "OAUTHBEARER",
            config.origin("sasl.enabled.mechanisms"),
            "a list without OAUTHBEARER, unless its dependencies are installed: pip install 'pyjwt[crypto]>=2.12'",
        ) from error
    url = (config.optional_str(KEYS_URL) or "").strip()
    keys: KeySet
    path = path_of(url)
    if path is not None:
        try:
            keys = FileKeys(path)
        except (OSError, ValueError) as error:
            raise ConfigError(KEYS_URL, url, config.origin(KEYS_URL), f"a readable key set: {error}") from error
    elif url.lower().startswith(("https://", "http://")):
        keys = WebKeys(url, clock, config, context_by(options))
    else:
        raise ConfigError(KEYS_URL, url or None, config.origin(KEYS_URL), _KEYS_WANTED)
    rules = Rules.from_config(config)

    async def judge(token: str) -> Bearer:
        return bearer(await verified(token, keys), rules, clock.time_ms())

    return judge


def _unsecured(ground: Ground, options: dict[str, str]) -> Judge:
    from blumfeld.security.oauth.unsecured import UnsecuredRules, unsecured_bearer

    try:
        rules = UnsecuredRules.from_options(options)
    except ValueError as error:
        allowed = "an entry in which unsecuredValidatorAllowableClockSkewMs is a non-negative integer"
        raise ConfigError(ground.jaas_property, HIDDEN, "sasl.jaas.config", allowed) from error

    async def judge(token: str) -> Bearer:
        return unsecured_bearer(token, rules, ground.env.clock.time_ms())

    return judge


class OAuthBearerServer:
    """The server side of an OAUTHBEARER exchange."""

    def __init__(self, judge: Judge) -> None:
        self._judge = judge
        self._refused: tuple[str, str] | None = None  # (reason to log, message sent to the client)

    def step(self, token: bytes) -> Awaitable[Step]:
        if self._refused is not None and token == _END:
            raise LoginRefused(*self._refused)
        self._refused = None
        first = _FIRST.fullmatch(token.decode("utf-8", "replace"))
        if first is None:
            raise LoginRefused("the client's first message is not a valid OAUTHBEARER message")
        wanted, pairs = first.groups()
        extensions = dict(pair.split("=", 1) for pair in pairs.split("\x01")[:-1])
        found = _BEARER.fullmatch(extensions.get("auth", ""))
        if found is None:
            raise LoginRefused("the client's first message has no bearer token (auth=Bearer …)")
        return self._look_at(found[1], wanted)

    async def _look_at(self, token: str, wanted: str | None) -> Step:
        try:
            found = await self._judge(token)
        except TokenRefused as refused:
            scope = f', "scope":"{refused.scope}"' if refused.scope else ""
            told = f'{{"status":"{refused.status}"{scope}}}'
            self._refused = (str(refused), told)
            return Step(told.encode(), trouble=str(refused))
        if wanted not in (None, found.name):
            told = (
                f"Authentication failed: Client requested an authorization id ({wanted}) that is different from the"
                f" token's principal name ({found.name})"
            )
            raise LoginRefused(f"user {found.name!r} requested a different authorization ID", told)
        return Step(b"", Principal("User", found.name), found.ends_at_ms)


def connect(ground: ClientGround) -> Callable[[], ClientExchange]:
    """Return a factory for client exchanges that use the configured token source."""
    from blumfeld.security.oauth.sources import token_source

    module = login_module(ground.config, MODULE, ground.jaas_property)
    get = token_source(ground, module.options if module else {})
    return lambda: OAuthBearerClient(get)


class OAuthBearerClient:
    """The client side of an OAUTHBEARER exchange. `get_token` returns the bearer token."""

    def __init__(self, get: TokenSource) -> None:
        self._get = get

    async def first(self) -> bytes:
        return f"n,,\x01auth=Bearer {await self._get()}\x01\x01".encode()

    def step(self, token: bytes) -> bytes | None:
        """Finish on an empty reply. Acknowledge an error reply, after which the server fails the authentication."""
        return _END if token else None
