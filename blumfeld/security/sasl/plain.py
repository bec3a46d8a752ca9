"""The SASL/PLAIN mechanism (RFC 4616): one message with an optional authorization ID, a username and a password.

As in Apache Kafka, the server's users are the `user_<name>="<password>"` options of PlainLoginModule.

Invariant: passwords are compared as fixed-size digests, even for unknown users, to prevent timing attacks.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from hashlib import sha256
from hmac import compare_digest
from typing import TYPE_CHECKING

from blumfeld.config.values import ConfigError
from blumfeld.security.principal import Principal
from blumfeld.security.sasl.exchange import AuthenticationError, Step
from blumfeld.security.sasl.jaas import client_credentials, login_module

if TYPE_CHECKING:
    from blumfeld.security.sasl.exchange import ClientExchange, SaslClientContext, SaslServerContext, ServerExchange

MODULE = "PlainLoginModule"
MODULE_CLASS = "org.apache.kafka.common.security.plain.PlainLoginModule"
USER_PREFIX = "user_"
_UNKNOWN_USER_DIGEST = bytes(32)
_PARTS = 3
_WRAPPING = " \t\r\n\"'"
"""The characters that often surround a password by mistake when it comes from a file or variable."""


def serve(context: SaslServerContext) -> Callable[[], ServerExchange]:
    """Return a factory for server exchanges that authenticate the users in the listener's `sasl.jaas.config`."""
    name = context.jaas_property
    module = login_module(context.config, MODULE, name)
    if module is None:
        example = f'{MODULE_CLASS} required {USER_PREFIX}alice="…";'
        raise ConfigError(
            name,
            None,
            context.config.origin("sasl.jaas.config"),
            reason=f"The PLAIN mechanism needs a JAAS entry with a password for each user, for example: {example}",
        )
    users = {
        option.removeprefix(USER_PREFIX): _digest(password)
        for option, password in module.options.items()
        if option.startswith(USER_PREFIX)
    }
    return lambda: PlainServer(users, name)


def _digest(password: str) -> bytes:
    return sha256(password.encode("utf-8", "surrogatepass")).digest()


class PlainServer:
    """The server side of a SASL/PLAIN exchange.

    `users` maps usernames to password digests. `source` is the name of the property that defines the users.
    """

    def __init__(self, users: Mapping[str, bytes], source: str) -> None:
        self._users = users
        self._source = source

    def step(self, token: bytes) -> Step:
        parts = token.decode("utf-8", "replace").split("\0")
        if len(parts) != _PARTS:
            client_message = f"Invalid SASL/PLAIN response: expected 3 tokens, got {min(len(parts), _PARTS + 1)}"
            raise AuthenticationError("the client's message is not a valid PLAIN message", client_message)
        authorization_id, user, password = parts
        for field, text in (("username", user), ("password", password)):
            if not text:
                raise AuthenticationError(
                    f"the client sent no {field}", f"Authentication failed: {field} not specified"
                )
        expected_digest = self._users.get(user)
        matches = compare_digest(_digest(password), expected_digest or _UNKNOWN_USER_DIGEST)
        matches_stripped = compare_digest(_digest(password.strip(_WRAPPING)), expected_digest or _UNKNOWN_USER_DIGEST)
        if expected_digest is None or not matches:
            reason = (
                f"user {user[:100]!r} is not defined in"
                if expected_digest is None
                else f"the password of user {user!r} does not match the one in"
            )
            reason += f" {self._source}"
            if matches_stripped:
                reason += "; the client's password would match without the surrounding quotes, spaces or line breaks"
            raise AuthenticationError(reason, "Authentication failed: Invalid username or password")
        if authorization_id not in ("", user):
            client_message = (
                "Authentication failed: Client requested an authorization id that is different from username"
            )
            raise AuthenticationError(
                f"user {user!r} requested an authorization ID that differs from the username", client_message
            )
        return Step(b"", Principal("User", user))


def connect(context: SaslClientContext) -> Callable[[], ClientExchange]:
    """Return a factory for client exchanges that authenticate as the user in `sasl.jaas.config`."""
    user, password, _ = client_credentials(context, MODULE)
    return lambda: PlainClient(user, password)


class PlainClient:
    """The client side of a PLAIN exchange."""

    def __init__(self, user: str, password: str) -> None:
        self._token = f"\0{user}\0{password}".encode()

    def first(self) -> bytes:
        return self._token

    def step(self, token: bytes) -> bytes | None:
        return None
