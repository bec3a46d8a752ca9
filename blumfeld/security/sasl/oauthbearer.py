"""The SASL/OAUTHBEARER mechanism (RFC 7628, KIP-255, KIP-768).

The client sends one message that contains a bearer token. Below, ^A stands for the byte 0x01:

    n,[a=authzid],^Aauth=Bearer TOKEN^A[name=value^A …]^A

The server answers an invalid token with a JSON error, and authentication fails once the client replies with ^A.

A listener needs either a key set (`sasl.oauthbearer.jwks.endpoint.url`) or explicit configuration for unsecured tokens.
The configuration may name Kafka's Java classes, by their current or older names. These names are recognized, but no
class is loaded.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.config.values import HIDDEN, ConfigError
from blumfeld.env.key_files import file_url_path
from blumfeld.security.oauth.claims import ClaimRules, InvalidTokenError, ValidatedToken, validate_claims
from blumfeld.security.oauth.trust import issuer_tls_context
from blumfeld.security.principal import Principal
from blumfeld.security.sasl.exchange import AuthenticationError, Step
from blumfeld.security.sasl.jaas import login_module

if TYPE_CHECKING:
    from blumfeld.env.clock import Clock
    from blumfeld.security.oauth.key_sets import KeySet
    from blumfeld.security.oauth.sources import TokenSource
    from blumfeld.security.sasl.exchange import ClientExchange, SaslClientContext, SaslServerContext, ServerExchange

_log = logging.getLogger(__name__)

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

TokenValidator = Callable[[str], Awaitable[ValidatedToken]]
"""A function that validates a token and returns its principal, or raises InvalidTokenError."""


def serve(context: SaslServerContext) -> Callable[[], ServerExchange]:
    """Set up the server side of OAUTHBEARER and return a factory for its exchanges.

    Depending on the configuration, the exchanges either verify token signatures with a JSON Web Key Set or accept
    unsigned tokens. Raise ConfigError if neither is configured.
    """
    config = context.config
    module = login_module(config, MODULE, context.jaas_property)
    handler = config.optional_str(HANDLER) or ""
    short = handler.rpartition(".")[2]
    if short not in ("", SECURED, UNSECURED):
        reason = f"Custom Java classes cannot be loaded. Use {SECURED}, or remove the property"
        raise ConfigError(HANDLER, handler, config.origin(HANDLER), reason=reason)
    validator = config.str(VALIDATOR)
    if validator.rpartition(".")[2] not in VALIDATORS:
        reason = f"Custom Java classes cannot be loaded. Use {' or '.join(VALIDATORS)}"
        raise ConfigError(VALIDATOR, validator, config.origin(VALIDATOR), reason=reason)
    options = module.options if module is not None else {}
    is_secured = short == SECURED or (not short and config.is_given(KEYS_URL))
    if is_secured:
        validate = _jwks_validator(context, options)
    elif short == UNSECURED or any(name.startswith("unsecured") for name in options):
        validate = _unsecured_validator(context, options)
    else:
        raise ConfigError(
            KEYS_URL,
            None,
            "default",
            reason=f"Listener {context.listener} needs keys to verify tokens. Set the property to {_KEYS_URL_HELP}",
        )
    return lambda: OAuthBearerServer(validate)


_KEYS_URL_HELP = "file:///path/to/keys.json or the URL (https://…) of the token issuer's key set (JWKS)"


def _jwks_validator(context: SaslServerContext, options: Mapping[str, str]) -> TokenValidator:
    config, clock = context.config, context.env.clock
    rules = _claim_rules(context)
    try:
        from blumfeld.security.oauth.key_sets import FileKeySet, HttpKeySet, check_installed, verify_token

        check_installed()
    except ImportError as error:
        raise ConfigError(
            "sasl.enabled.mechanisms",
            "OAUTHBEARER",
            config.origin("sasl.enabled.mechanisms"),
            reason="OAUTHBEARER needs the PyJWT package. Install it with: pip install 'pyjwt[crypto]>=2.7'",
        ) from error
    url = (config.optional_str(KEYS_URL) or "").strip()
    keys: KeySet
    path = file_url_path(url)
    if path is not None:
        try:
            keys = FileKeySet(path)
        except (OSError, ValueError) as error:
            raise ConfigError(
                KEYS_URL, url, config.origin(KEYS_URL), reason=f"Cannot read the key set: {error}"
            ) from error
    elif url.lower().startswith(("https://", "http://")):
        keys = HttpKeySet(url, clock, config, issuer_tls_context(options))
    else:
        raise ConfigError(KEYS_URL, url or None, config.origin(KEYS_URL), _KEYS_URL_HELP)

    async def validate(token: str) -> ValidatedToken:
        return validate_claims(await verify_token(token, keys), rules, clock.time_ms())

    return validate


def _claim_rules(context: SaslServerContext) -> ClaimRules:
    """Return a listener's rules for the claims of signed tokens, and warn if it expects no audience or no issuer.

    Apache Kafka 4.4 refuses to start in that case, unless `allow.unverified` is true. Here only an explicit false
    raises ConfigError, so that configurations for earlier releases still start.
    """
    config = context.config
    rules = ClaimRules.from_config(config)
    issuers = "any issuer that has the signing keys" if rules.issuer is None else "an issuer with an empty name only"
    for claim, is_expected, accepted in (
        ("audience", bool(rules.audiences), "only tokens without an audience"),
        ("issuer", bool(rules.issuer), f"tokens from {issuers}"),
    ):
        expected, allow = f"sasl.oauthbearer.expected.{claim}", f"sasl.oauthbearer.allow.unverified.{claim}"
        if is_expected:
            continue
        if config.bool(allow):
            _log.warning(
                "Listener %s does not verify the %s of tokens, because %s is true", context.listener, claim, allow
            )
        elif config.is_given(allow):
            reason = (
                f"Listener {context.listener} cannot verify the {claim} of tokens, because {expected} is not set. "
                f"Set {expected}, or set this property to true"
            )
            raise ConfigError(allow, config.text(allow), config.origin(allow), reason=reason)
        else:
            _log.warning(
                "Listener %s accepts %s, because %s is not set. Set it, or set %s=true; Apache Kafka 4.4 refuses to "
                "start otherwise",
                context.listener,
                accepted,
                expected,
                allow,
            )
    return rules


def _unsecured_validator(context: SaslServerContext, options: dict[str, str]) -> TokenValidator:
    from blumfeld.security.oauth.unsecured import UnsecuredRules, validate_unsecured_token

    try:
        rules = UnsecuredRules.from_options(options)
    except ValueError as error:
        allowed = "an entry in which unsecuredValidatorAllowableClockSkewMs is a non-negative integer"
        raise ConfigError(context.jaas_property, HIDDEN, "sasl.jaas.config", allowed) from error

    async def validate(token: str) -> ValidatedToken:
        return validate_unsecured_token(token, rules, context.env.clock.time_ms())

    return validate


class OAuthBearerServer:
    """The server side of an OAUTHBEARER exchange."""

    def __init__(self, validate: TokenValidator) -> None:
        self._validate = validate
        self._failure: tuple[str, str] | None = None  # (reason to log, message sent to the client)

    def step(self, token: bytes) -> Awaitable[Step]:
        if self._failure is not None and token == _END:
            raise AuthenticationError(*self._failure)
        self._failure = None
        first = _FIRST.fullmatch(token.decode("utf-8", "replace"))
        if first is None:
            raise AuthenticationError("the client's first message is not a valid OAUTHBEARER message")
        authorization_id, pairs = first.groups()
        extensions = dict(pair.split("=", 1) for pair in pairs.split("\x01")[:-1])
        found = _BEARER.fullmatch(extensions.get("auth", ""))
        if found is None:
            raise AuthenticationError("the client's first message has no bearer token (auth=Bearer …)")
        return self._authenticate(found[1], authorization_id)

    async def _authenticate(self, token: str, authorization_id: str | None) -> Step:
        try:
            found = await self._validate(token)
        except InvalidTokenError as error:
            scope = f', "scope":"{error.scope}"' if error.scope else ""
            client_message = f'{{"status":"{error.status}"{scope}}}'
            self._failure = (str(error), client_message)
            return Step(client_message.encode(), failure_reason=str(error))
        if authorization_id not in (None, found.name):
            client_message = (
                f"Authentication failed: Client requested an authorization id ({authorization_id}) that is "
                f"different from the token's principal name ({found.name})"
            )
            raise AuthenticationError(
                f"user {found.name!r} requested an authorization ID that differs from the token's principal name",
                client_message,
            )
        return Step(b"", Principal("User", found.name), found.expires_at_ms)


def connect(context: SaslClientContext) -> Callable[[], ClientExchange]:
    """Return a factory for client exchanges that use the configured token source."""
    from blumfeld.security.oauth.sources import token_source

    module = login_module(context.config, MODULE, context.jaas_property)
    get_token = token_source(context, module.options if module else {})
    return lambda: OAuthBearerClient(get_token, context.env.clock)


class OAuthBearerClient:
    """The client side of an OAUTHBEARER exchange. `get_token` returns the bearer token."""

    def __init__(self, get_token: TokenSource, clock: Clock | None = None) -> None:
        self._get_token = get_token
        self._clock = clock
        self._sent = ""

    async def first(self) -> bytes:
        self._sent = await self._get_token()
        return f"n,,\x01auth=Bearer {self._sent}\x01\x01".encode()

    def step(self, token: bytes) -> bytes | None:
        """Process the server's reply. Return None if the reply is empty, because an empty reply means success.

        Any other reply is an error message. In that case, return the byte 0x01 as an acknowledgement. The server then
        fails the authentication.
        """
        return _END if token else None

    def explain_rejection(self) -> str | None:
        """Name the token's expiry if it has passed on the client's clock. Servers answer only `invalid_token`."""
        from blumfeld.env.times import iso_utc
        from blumfeld.security.oauth.unsecured import unverified_expiry_s

        expiry_s = unverified_expiry_s(self._sent)
        if self._clock is None or expiry_s is None or not 0 <= expiry_s * 1000 <= self._clock.time_ms():
            return None
        return f"The token expired at {iso_utc(int(expiry_s * 1000))}; request a new one"
