"""The SCRAM-SHA-256 and SCRAM-SHA-512 mechanisms (RFC 5802, RFC 7677).

    client  n,,n=alice,r=<nonce>            server  r=<nonce><more>,s=<salt>,i=<iterations>
    client  c=biws,r=<nonce>,p=<proof>      server  v=<signature>

Both sides prove that they know the password without sending it. The server stores only a salt, an iteration count and
two derived keys. As in Apache Kafka, there is no channel binding, and names are ASCII with `,` and `=` escaped as `=2C`
and `=3D`.

Invariant: an unknown user is rejected only in the last step, so that the failure looks like a wrong password. The
server sends a fake salt for such a user, and that salt stays the same until the listener restarts. The fake
iteration count is that of a stored credential, which the user's name selects.
"""

from __future__ import annotations

import hmac
import re
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from hashlib import new as digest_by
from hashlib import pbkdf2_hmac
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.concurrency.executor import run_in_thread
from blumfeld.protocol.messages.metadata_log import UserScramCredentialRecord
from blumfeld.security.principal import Principal
from blumfeld.security.sasl.exchange import AuthenticationError, ScramIdentity, Step
from blumfeld.security.sasl.jaas import client_credentials

if TYPE_CHECKING:
    from blumfeld.env.entropy import Entropy
    from blumfeld.security.sasl.exchange import (
        ClientExchange,
        CredentialStore,
        SaslClientContext,
        SaslServerContext,
        ServerExchange,
    )

MODULE: Final = "ScramLoginModule"
MODULE_CLASS: Final = "org.apache.kafka.common.security.scram.ScramLoginModule"
MIN_ITERATIONS: Final = 4_096
MAX_ITERATIONS: Final = 16_384
"""The maximum iteration count of a new credential. The client accepts up to `MAX_ACCEPTED_ITERATIONS`."""
MAX_ACCEPTED_ITERATIONS: Final = 1 << 20
SALT_LENGTH: Final = 26
"""The length of a salt, chosen to resemble the salts that Apache Kafka's tools generate."""

_SAFE = r"[\x01-\x2b\x2d-\x3c\x3e-\x7f]"
_VALUE = r"[\x01-\x2b\x2d-\x7f]+"
_PRINTABLE = r"[\x21-\x2b\x2d-\x7e]+"
_NAME = rf"(?:{_SAFE}|=2C|=3D)+"
_EXTENSIONS = rf"(?:,[A-Za-z]+={_VALUE})*"
_BASE64 = r"[a-zA-Z0-9/+]*={0,2}"
_CLIENT_FIRST = re.compile(
    rf"n,(?:a=(?P<other>{_NAME}))?,(?P<bare>(?:m={_VALUE},)?n=(?P<name>{_NAME}),r=(?P<nonce>{_PRINTABLE})(?P<more>{_EXTENSIONS}))"
)
_SERVER_FIRST = re.compile(
    rf"(?:m={_VALUE},)?r=(?P<nonce>{_PRINTABLE}),s=(?P<salt>{_BASE64}),i=(?P<iterations>[0-9]{{1,9}}){_EXTENSIONS}"
)
_CLIENT_LAST = re.compile(rf"(?P<unproven>c={_BASE64},r=(?P<nonce>{_PRINTABLE}){_EXTENSIONS}),p=(?P<proof>{_BASE64})")
_SERVER_LAST = re.compile(rf"v=(?P<signature>{_BASE64}){_EXTENSIONS}")
_NO_BINDING: Final = b64encode(b"n,,").decode()


class ScramMechanism(NamedTuple):
    """A SCRAM mechanism. `number` is its code in requests and metadata records."""

    name: str
    number: int
    digest: str

    def salted(self, password: str, salt: bytes, iterations: int) -> bytes:
        """Derive the salted password with PBKDF2, which takes milliseconds."""
        return pbkdf2_hmac(self.digest, password.encode(), salt, iterations)

    def mac(self, key: bytes, message: bytes) -> bytes:
        return hmac.digest(key, message, self.digest)

    def hashed(self, data: bytes) -> bytes:
        return digest_by(self.digest, data).digest()


SCRAM_MECHANISMS: Final[Mapping[str, ScramMechanism]] = MappingProxyType(
    {
        kind.name: kind
        for kind in (ScramMechanism("SCRAM-SHA-256", 1, "sha256"), ScramMechanism("SCRAM-SHA-512", 2, "sha512"))
    }
)


def credential(
    kind: ScramMechanism, user: str, salted_password: bytes, salt: bytes, iterations: int
) -> UserScramCredentialRecord:
    """Build the stored credential record from a salted password."""
    return UserScramCredentialRecord(
        name=user,
        mechanism=kind.number,
        salt=salt,
        stored_key=kind.hashed(kind.mac(salted_password, b"Client Key")),
        server_key=kind.mac(salted_password, b"Server Key"),
        iterations=iterations,
    )


def new_credential(
    kind: ScramMechanism, user: str, password: str, entropy: Entropy, iterations: int = MIN_ITERATIONS
) -> UserScramCredentialRecord:
    """Create a credential for a password with a new random salt."""
    salt = _letters(entropy.token(SALT_LENGTH))
    return credential(kind, user, kind.salted(password, salt, iterations), salt, iterations)


def _letters(data: bytes) -> bytes:
    return bytes(b"0123456789abcdefghijklmnopqrstuvwxyz"[byte % 36] for byte in data[:SALT_LENGTH])


def _xor(one: bytes, other: bytes) -> bytes:
    return bytes(a ^ b for a, b in zip(one, other, strict=True))


# Server side.


def serve(context: SaslServerContext) -> Callable[[], ServerExchange]:
    """Return a factory for server exchanges that authenticate against the cluster's SCRAM credentials."""
    from blumfeld.security.sasl.token_credentials import TokenCredentials

    kind, secret = SCRAM_MECHANISMS[context.mechanism], context.env.entropy.token(32)
    by_token = TokenCredentials(context, partial(new_credential, kind)).find
    counts = IterationCounts(kind)
    return lambda: ScramServer(kind, context.credential_store(), context.env.entropy, secret, by_token, counts)


class IterationCounts:
    """A source of realistic iteration counts for the fake SCRAM credentials of unknown users.

    It caches the iteration counts of one mechanism's stored credentials until those credentials change.
    """

    def __init__(self, kind: ScramMechanism) -> None:
        self._number = kind.number
        self._source: Mapping[tuple[str, int], UserScramCredentialRecord] | None = None
        self._counts: list[int] = []

    def select(self, credential_store: CredentialStore, seed: bytes) -> int:
        """Use `seed` to pick the iteration count of a stored credential, or return `MIN_ITERATIONS` if there is none.

        The seed is read as a number between 0 and 1, which gives a position in the sorted list of counts. Most seeds
        therefore still select the same count after a credential is added or removed.
        """
        stored = credential_store.scram
        if stored is not self._source:
            counts = sorted(record.iterations for (_, number), record in stored.items() if number == self._number)
            self._source, self._counts = stored, counts or [MIN_ITERATIONS]
        return self._counts[int.from_bytes(seed, "big") * len(self._counts) // (1 << 8 * len(seed))]


class ScramServer:
    """The server side of a SCRAM exchange.

    `secret` seeds the fake credentials of unknown users, and `counts` supplies their iteration counts. `by_token`
    returns a delegation token's credential, or a string that explains why the token cannot be used.
    """

    def __init__(
        self,
        kind: ScramMechanism,
        credential_store: CredentialStore,
        entropy: Entropy,
        secret: bytes,
        by_token: Callable[[str], Awaitable[ScramIdentity | str]],
        counts: IterationCounts,
    ) -> None:
        self._by_token = by_token
        self._counts = counts
        self._kind = kind
        self._credential_store = credential_store
        self._entropy = entropy
        self._secret = secret
        self._resolved: ScramIdentity | None = None
        self._credential: UserScramCredentialRecord | None = None
        self._failure_reason = ""
        self._nonce = ""
        self._auth_message = ""

    def step(self, token: bytes) -> Step | Awaitable[Step]:
        return self._begin(token) if self._credential is None else self._end(token, self._credential)

    def _begin(self, token: bytes) -> Step | Awaitable[Step]:
        message = _CLIENT_FIRST.fullmatch(token.decode("utf-8", "replace"))
        if message is None:
            raise AuthenticationError(
                "the client's first message is not valid SCRAM (usernames must be ASCII; channel binding is not "
                "supported)"
            )
        name = message["name"].replace("=2C", ",").replace("=3D", "=")
        if message["other"] is not None and message["other"] != name:
            client_message = (
                "Authentication failed: Client requested an authorization id that is different from username"
            )
            raise AuthenticationError(
                f"user {name[:100]!r} requested an authorization ID that differs from the username", client_message
            )
        self._nonce = message["nonce"]
        self._auth_message = message["bare"]
        extensions = dict(part.split("=", 1) for part in message["more"].split(",")[1:])
        if extensions.get("tokenauth", "").lower() == "true":
            return self._begin_by_token(name)
        self._resolved = self._find(name)
        return self._server_first(name, is_token=False)

    async def _begin_by_token(self, token_id: str) -> Step:
        found = await self._by_token(token_id)
        if isinstance(found, ScramIdentity):
            self._resolved, self._failure_reason = found, f"wrong HMAC for delegation token {token_id!r}"
        else:
            self._failure_reason = found
        return self._server_first(token_id, is_token=True)

    def _server_first(self, name: str, *, is_token: bool) -> Step:
        fake = self._fake_credential(name, is_token=is_token)  # computed for known users too, to prevent timing attacks
        self._credential = stored = self._resolved.credential if self._resolved else fake
        self._nonce += _letters(self._entropy.token(SALT_LENGTH)).decode()
        first = f"r={self._nonce},s={b64encode(stored.salt).decode()},i={stored.iterations}"
        self._auth_message += f",{first}"
        return Step(first.encode())

    def _find(self, name: str) -> ScramIdentity | None:
        """Return a user's SCRAM credential and principal, or None if the user has no credential.

        The method also prepares the log message for a later authentication failure, such as "wrong password".
        """
        found = self._credential_store.scram.get((name, self._kind.number))
        if found is not None:
            self._failure_reason = f"wrong password for user {name[:100]!r}"
            return ScramIdentity(found, Principal("User", name))
        others = [
            kind.name for kind in SCRAM_MECHANISMS.values() if (name, kind.number) in self._credential_store.scram
        ]
        self._failure_reason = f"user {name[:100]!r} has no {self._kind.name} credential"
        self._failure_reason += (
            f", only one for {others[0]}" if others else " (create one with kafka-configs --entity-type users)"
        )
        return None

    def _fake_credential(self, name: str, *, is_token: bool) -> UserScramCredentialRecord:
        # If a user and a token of the same name shared a fake salt, equal salts would show that the user is unknown.
        digest = self._kind.mac(self._secret, f"{'token' if is_token else 'user'}:{name}".encode())
        salt, seed = _letters(digest), digest[SALT_LENGTH:]
        # The credentials of real tokens always have the minimum count.
        iterations = MIN_ITERATIONS if is_token else self._counts.select(self._credential_store, seed)
        return credential(self._kind, name, self._secret, salt, iterations)

    def _end(self, token: bytes, stored: UserScramCredentialRecord) -> Step:
        message = _CLIENT_LAST.fullmatch(token.decode("utf-8", "replace"))
        if message is not None and message["nonce"] != self._nonce and message["nonce"].endswith(self._nonce):
            raise AuthenticationError(
                "the client is too old: it repeats its SCRAM nonce, which Apache Kafka 4 rejects too. Upgrade"
                " librdkafka (confluent-kafka, kcat, node-rdkafka) to 2.6.1 or newer"
            )
        if message is None or message["nonce"] != self._nonce:
            raise AuthenticationError("the client's final message is malformed or has the wrong nonce")
        auth_message = f"{self._auth_message},{message['unproven']}".encode()
        kind, proof = self._kind, _decoded(message["proof"])
        signature = kind.mac(stored.stored_key, auth_message)
        is_proven = len(proof) == len(signature) and hmac.compare_digest(
            kind.hashed(_xor(proof, signature)), stored.stored_key
        )
        if self._resolved is None or not is_proven:
            raise AuthenticationError(self._failure_reason)
        last = b"v=" + b64encode(kind.mac(stored.server_key, auth_message))
        return Step(last, self._resolved.principal, self._resolved.expires_at_ms)


def _decoded(text: str) -> bytes:
    try:
        return b64decode(text, validate=True)
    except ValueError:
        return b""


# Client side.


def connect(context: SaslClientContext) -> Callable[[], ClientExchange]:
    """Return a factory of SCRAM client exchanges that authenticate as the user in `sasl.jaas.config`.

    The exchanges share one cache of the salted password.
    """
    user, password, options = client_credentials(context, MODULE)
    kind, salted = SCRAM_MECHANISMS[context.mechanism], dict[tuple[bytes, int], bytes]()
    extensions = {"tokenauth": "true"} if options.get("tokenauth", "").lower() == "true" else {}
    return lambda: ScramClient(kind, user, password, context.env.entropy, salted, extensions)


class ScramClient:
    """The client side of a SCRAM exchange.

    `salted` caches the salted password by salt and iteration count.
    """

    def __init__(
        self,
        kind: ScramMechanism,
        user: str,
        password: str,
        entropy: Entropy,
        salted: dict[tuple[bytes, int], bytes],
        extensions: Mapping[str, str] = MappingProxyType({}),
    ) -> None:
        self._kind = kind
        self._password = password
        self._salted = salted
        self._nonce = _letters(entropy.token(SALT_LENGTH)).decode()
        name = user.replace("=", "=3D").replace(",", "=2C")
        self._bare = ",".join([f"n={name},r={self._nonce}", *(f"{key}={text}" for key, text in extensions.items())])
        self._expected: bytes | None = None

    def first(self) -> bytes:
        return f"n,,{self._bare}".encode()

    def step(self, token: bytes) -> Awaitable[bytes] | None:
        if self._expected is None:
            return self._prove(token.decode("utf-8", "replace"))
        message = _SERVER_LAST.fullmatch(token.decode("utf-8", "replace"))
        if message is None or not hmac.compare_digest(_decoded(message["signature"]), self._expected):
            raise AuthenticationError("the server's signature is invalid, so the server may be an impostor")
        return None

    async def _prove(self, first: str) -> bytes:
        message, kind = _SERVER_FIRST.fullmatch(first), self._kind
        iterations = int(message["iterations"]) if message else 0
        if message is None or not message["nonce"].startswith(self._nonce):
            raise AuthenticationError("the server's first message is not valid SCRAM")
        if (
            not MIN_ITERATIONS <= iterations <= MAX_ACCEPTED_ITERATIONS
        ):  # few iterations would make the password easy to crack
            raise AuthenticationError(
                f"the server requested {iterations} SCRAM iterations; the allowed range is {MIN_ITERATIONS} to "
                f"{MAX_ACCEPTED_ITERATIONS}"
            )
        salt = _decoded(message["salt"])
        salted = self._salted.get((salt, iterations))
        if salted is None:
            salted = await run_in_thread(kind.salted, self._password, salt, iterations)
            self._salted.clear()
            self._salted[salt, iterations] = salted
        unproven = f"c={_NO_BINDING},r={message['nonce']}"
        auth_message = f"{self._bare},{first},{unproven}".encode()
        key = kind.mac(salted, b"Client Key")
        proof = _xor(key, kind.mac(kind.hashed(key), auth_message))
        self._expected = kind.mac(kind.mac(salted, b"Server Key"), auth_message)
        return f"{unproven},p={b64encode(proof).decode()}".encode()
