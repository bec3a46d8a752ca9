"""The interfaces shared by all SASL mechanisms: a token exchange that ends in a principal or an error.

    client                 server
    first()      ──token──▶ step(token) → Step(reply)
    step(reply)  ──token──▶ step(token) → Step(reply, principal), or AuthenticationError at any point

Invariants:
- An exchange object is used only once.
- A failure reveals only `client_message` to the peer; the detailed `reason` is logged. Neither contains a secret.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeAlias, runtime_checkable

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config
    from blumfeld.env.environment import Env
    from blumfeld.protocol.messages.metadata_log import DelegationTokenRecord, UserScramCredentialRecord
    from blumfeld.security.principal import Principal


class Step(NamedTuple):
    """The server's reply to one SASL token.

    Attributes:
        principal: The authenticated principal, set when the exchange is complete.
        expires_at_ms: The time at which the credential expires and the session ends, in epoch milliseconds, if any.
        failure_reason: The reason to log if the reply is a rejection. Some mechanisms send an error reply first and
            fail on the next token.
    """

    reply: bytes
    principal: Principal | None = None
    expires_at_ms: int | None = None
    failure_reason: str | None = None


class ScramIdentity(NamedTuple):
    """A SCRAM credential, the principal that it authenticates, and its expiry time if it has one."""

    credential: UserScramCredentialRecord
    principal: Principal
    expires_at_ms: int | None = None


class AuthenticationError(Exception):
    """SASL authentication failed.

    Attributes:
        reason: The cause and the fix, for the broker log.
        client_message: The message for the client, or None for the generic invalid-credentials message.
    """

    def __init__(self, reason: str, client_message: str | None = None) -> None:
        super().__init__(reason)
        self.reason = reason
        self.client_message = client_message


class ServerExchange(Protocol):
    """The server side of one SASL authentication."""

    def step(self, token: bytes) -> Step | Awaitable[Step]:
        """Process the client's next SASL token and return the server's reply.

        The reply may be returned as an awaitable. Raise AuthenticationError if authentication fails.
        """
        ...


class ClientExchange(Protocol):
    """The client side of one SASL authentication."""

    def first(self) -> bytes | Awaitable[bytes]:
        """Return the first SASL token that the client sends."""
        ...

    def step(self, token: bytes) -> bytes | Awaitable[bytes | None] | None:
        """Return the reply to a server token, or None if the exchange is complete. May raise AuthenticationError."""
        ...


@runtime_checkable
class ExplainsRejection(Protocol):
    """A client exchange that can know more about a rejection than the server reveals."""

    def explain_rejection(self) -> str | None:
        """Return a likely cause and its fix, or None."""
        ...


class CredentialStore(Protocol):
    """The cluster's stored credentials, implemented by `SecurityImage`."""

    @property
    def scram(self) -> Mapping[tuple[str, int], UserScramCredentialRecord]:
        """The SCRAM credentials by user and mechanism."""
        ...

    @property
    def tokens(self) -> Mapping[str, DelegationTokenRecord]:
        """The delegation tokens by ID."""
        ...


@dataclass(frozen=True, slots=True)
class SaslServerContext:
    """The dependencies of a server-side SASL mechanism.

    `config` is resolved for the listener and mechanism. `credential_store` returns the cluster's current credentials.
    """

    mechanism: str
    listener: str
    config: Config
    env: Env
    credential_store: Callable[[], CredentialStore]

    @property
    def jaas_property(self) -> str:
        """The name of the property that holds the login module for this listener and mechanism."""
        return f"listener.name.{self.listener.lower()}.{self.mechanism.lower()}.sasl.jaas.config"


@dataclass(frozen=True, slots=True)
class SaslClientContext:
    """The dependencies of a client-side SASL mechanism.

    `config` contains `sasl.jaas.config` and the mechanism's properties. `jaas_property` is the name that error messages
    use for the JAAS property.
    """

    mechanism: str
    config: Config
    env: Env
    jaas_property: str = "sasl.jaas.config"


class ClientLogin(NamedTuple):
    """A SASL mechanism name and a factory for its client exchanges."""

    mechanism: str
    begin: Callable[[], ClientExchange]


Serve: TypeAlias = Callable[[SaslServerContext], Callable[[], ServerExchange]]
"""The type of the function that sets up the server side of a SASL mechanism.

The function validates the configuration and returns a factory that creates one exchange per authentication.
"""

Connect: TypeAlias = Callable[[SaslClientContext], Callable[[], ClientExchange]]
"""The type of the function that sets up the client side of a SASL mechanism.

The function validates the configuration and returns a factory that creates one exchange per authentication.
"""
