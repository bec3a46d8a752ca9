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
from blumfeld.security.sasl.exchange import LoginRefused, Step
from blumfeld.security.sasl.jaas import credentials_of, login_module

if TYPE_CHECKING:
    from blumfeld.security.sasl.exchange import ClientExchange, ClientGround, Ground, ServerExchange

MODULE = "PlainLoginModule"
MODULE_CLASS = "org.apache.kafka.common.security.plain.PlainLoginModule"
USER_PREFIX = "user_"
_NOBODYS = bytes(32)
_PARTS = 3
_WRAPPING = " \t\r\n\"'"
"""The characters that often surround a password by mistake when it comes from a file or variable."""


def serve(ground: Ground) -> Callable[[], ServerExchange]:
    """Return a factory for server exchanges that authenticate the users in the listener's `sasl.jaas.config`."""
    name = ground.jaas_property
    module = login_module(ground.config, MODULE, name)
    if module is None:
        example = f'{MODULE_CLASS} required {USER_PREFIX}alice="…";'
        raise ConfigError(
            name,
            None,
            ground.config.origin("sasl.jaas.config"),
            f"set when PLAIN is enabled, with a password for each user: {example}",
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
    """The server side of a PLAIN exchange. `users` maps names to password digests; `source` names their property."""

    def __init__(self, users: Mapping[str, bytes], source: str) -> None:
        self._users = users
        self._source = source

    def step(self, token: bytes) -> Step:
        parts = token.decode("utf-8", "replace").split("\0")
        if len(parts) != _PARTS:
            told = f"Invalid SASL/PLAIN response: expected 3 tokens, got {min(len(parts), _PARTS + 1)}"
            raise LoginRefused("the client's message is not a valid PLAIN message", told)
        authorized, user, password = parts
        for what, text in (("username", user), ("password", password)):
            if not text:
                raise LoginRefused(f"the client sent no {what}", f"Authentication failed: {what} not specified")
        known = self._users.get(user)
        is_right = compare_digest(_digest(password), known or _NOBODYS)
        is_wrapped = compare_digest(_digest(password.strip(_WRAPPING)), known or _NOBODYS)
        if known is None or not is_right:
            why = (
                f"user {user[:100]!r} is not defined in"
                if known is None
                else f"the password of user {user!r} does not match the one in"
            )
            why += f" {self._source}"
            if is_wrapped:
                why += "; it would match without the surrounding quotes, spaces or line breaks"
            raise LoginRefused(why, "Authentication failed: Invalid username or password")
        if authorized not in ("", user):
            told = "Authentication failed: Client requested an authorization id that is different from username"
            raise LoginRefused(f"user {user!r} requested a different authorization ID", told)
        return Step(b"", Principal("User", user))


def connect(ground: ClientGround) -> Callable[[], ClientExchange]:
    """Return a factory for client exchanges that authenticate as the user in `sasl.jaas.config`."""
    user, password, _ = credentials_of(ground, MODULE)
    return lambda: PlainClient(user, password)


class PlainClient:
    """The client side of a PLAIN exchange."""

    def __init__(self, user: str, password: str) -> None:
        self._token = f"\0{user}\0{password}".encode()

    def first(self) -> bytes:
        return self._token

    def step(self, token: bytes) -> bytes | None:
        return None
