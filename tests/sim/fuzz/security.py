"""Fuzzes SASL authentication and TLS handshakes by corrupting one message per connection.

In addition to the checks of `run.py`, these invariants apply:
- A client without valid credentials is never served, whichever message was corrupted.
- A TLS listener sends only TLS records.
- A client with valid credentials and no corruption authenticates.
- Established connections are still served after each attempt.
"""

from __future__ import annotations

import asyncio
import ssl
import struct
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from blumfeld.env.environment import Env
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.frame import SIZE, decode_request_header, decode_response
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.protocol.messages.sasl_authenticate import SaslAuthenticateRequest
from blumfeld.protocol.messages.sasl_handshake import SaslHandshakeRequest
from blumfeld.protocol.schema import Request
from blumfeld.security.client_security import client_security_from_properties
from blumfeld.security.sasl.exchange import AuthenticationError, ClientLogin
from blumfeld.security.sasl.oauthbearer import OAuthBearerClient
from tests.helpers.secured_broker import PASSWORD, PASSWORD_MECHANISMS, USER, SecuredBroker, jaas
from tests.sim.fuzz.mutate import Mutant
from tests.sim.fuzz.run import (
    PIPELINED_TIMEOUT_S,
    RESPONSE_TIMEOUT_S,
    Channel,
    ControllerFuzzer,
    Defect,
    FuzzStats,
    check_reply,
    check_valid_response,
    drive,
    framed,
)

LAST_ID = 0x3FFFFFFF
"""The correlation ID of the request that tests whether authentication succeeded."""
RECORD_HEADER = struct.Struct(">BHH")
RECORD_KINDS = range(20, 25)
ALERT = 21
LARGEST_RECORD = (16 << 10) + 2048
SOFTWARE = ApiVersionsRequest(client_software_name="fuzz", client_software_version="1")


class SecuredListenerFuzzer(ControllerFuzzer):
    """The base class of the fuzzers of one secured listener."""

    def __init__(self, seed: int, guarded: SecuredBroker, listener: str) -> None:
        super().__init__(seed, _split(guarded.addresses[listener]), guarded.cluster.broker.pid)
        self._context = ssl.create_default_context(cafile=guarded.certificates.ca)

    async def _connect(self) -> Channel:
        """Open a valid, authenticated connection."""
        raise NotImplementedError

    async def _attempt(self) -> None:
        """Make one connection attempt with a mutated message. Raise Defect on a failure."""
        raise NotImplementedError

    async def _work(self) -> None:
        established = await self._connect()
        while self._left > 0:
            self._left -= 1
            self.tally.sent += 1
            try:
                async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                    await self._attempt()
                    await self._is_answered(established)
            except (Defect, ProtocolError, OSError) as error:
                raise Defect(f"{error!r} after\n{self.history()}") from error
        established.abort()

    async def _is_answered(self, channel: Channel) -> None:
        good = self._valid_request()
        channel.write(framed(good[1], good[2], good[0]))
        reply = await channel.read()
        if reply is None:
            raise Defect("the broker closed an established connection")
        check_valid_response(reply, good)

    def _damage(self, frame: bytes, body_at: int, *, is_looked_at: bool = True) -> Mutant:
        mutant = self._mutator.mutate(frame, body_at)
        self._recent.append(mutant)
        self.tally.mutations[mutant.mutation] += 1
        self.tally.reached += mutant.framed and is_looked_at
        return mutant


class SaslFuzzer(SecuredListenerFuzzer):
    """A fuzzer of SASL handshakes and tokens, both in SaslAuthenticate and raw. One connection in 16 uses TLS."""

    def __init__(self, seed: int, guarded: SecuredBroker) -> None:
        super().__init__(seed, guarded, "SASL_PLAINTEXT")
        self._encrypted = _split(guarded.addresses["SASL_SSL"])
        right = [_by_password(mechanism, username=USER, password=PASSWORD) for mechanism in PASSWORD_MECHANISMS]
        wrong = [_by_password(mechanism, username=USER, password="guess") for mechanism in PASSWORD_MECHANISMS]
        wrong += [_by_password(mechanism, username="mallory", password=PASSWORD) for mechanism in PASSWORD_MECHANISMS]
        wrong.append(_by_password(PASSWORD_MECHANISMS[-1], username="an-id", password="aG1hYw==", tokenauth="true"))
        right.append(_by_token(guarded.token))
        wrong.append(_by_token(guarded.token[:-8] + "AAAAAAAA"))
        self._right, self._wrong = right, wrong

    async def _connect(self) -> Channel:
        channel = await Channel.open(self._address)
        token = f"\0{USER}\0{PASSWORD}".encode()
        for request in (SaslHandshakeRequest(mechanism="PLAIN"), SaslAuthenticateRequest(auth_bytes=token)):
            channel.write(framed(request, 1, 1))
            reply = await channel.read()
            if reply is None or decode_response(reply, type(request).KEY, 1)[1].error_code:  # type: ignore[attr-defined]
                raise Defect(f"authentication with valid credentials failed: {reply!r}")
        return channel

    async def _attempt(self) -> None:
        is_right = self._rng.random() < 0.5
        login: ClientLogin = self._rng.choice(self._right if is_right else self._wrong)
        if self._rng.random() < 1 / 16:
            channel = await Channel.open(self._encrypted, self._context)
        else:
            channel = await Channel.open(self._address)
        mutation = await self._authenticate(channel, login)
        if mutation == "broken off":
            channel.abort()
            return
        is_in = await self._is_authenticated(channel)
        channel.abort()
        if is_in and not is_right:
            raise Defect(f"{login.mechanism} accepted invalid credentials")
        if not is_in and is_right and mutation == "unchanged":
            raise Defect(f"{login.mechanism} rejected valid credentials")
        self._count("authenticated" if is_in else "rejected")

    async def _authenticate(self, channel: Channel, login: ClientLogin) -> str:
        """Authenticate with one mutated message, and return the name of the mutation."""
        mutation, damaged = "unchanged", self._rng.randrange(3 if login.mechanism == "PLAIN" else 4)
        exchange, version = login.begin(), self._rng.randrange(2)
        token: bytes | None = b""
        step = 0
        while True:
            is_bare = step > 1 and version == 0
            try:
                if step > 1:
                    token = await _waited_for(exchange.first() if step == 2 else exchange.step(token or b""))
            except AuthenticationError:
                return mutation
            if token is None:
                return mutation
            frame = token if is_bare else self._request(step, login.mechanism, version, token)
            data = SIZE.pack(len(frame)) + frame
            if step == damaged:
                body_at = 0 if is_bare else len(frame) - len(decode_request_header(frame)[1])
                mutant = self._damage(frame, body_at)
                mutation, data = mutant.mutation, mutant.data
                if not mutant.framed:
                    channel.write(data)
                    await asyncio.sleep(0)
                    return "broken off"
            channel.write(data)
            reply = await channel.read()
            if reply is None:
                return mutation
            if is_bare:
                token = reply
            else:
                response = check_reply(reply, data[4:])
                if getattr(response, "error_code", 0):
                    return mutation
                token = bytes(getattr(response, "auth_bytes", b""))
            step += 1

    def _request(self, step: int, mechanism: str, version: int, token: bytes) -> bytes:
        requests: tuple[tuple[Request, int], ...] = (
            (SOFTWARE, self._rng.randrange(5)),
            (SaslHandshakeRequest(mechanism=mechanism), version),
            (SaslAuthenticateRequest(auth_bytes=token), self._rng.randrange(3)),
        )
        request, version = requests[min(step, 2)]
        return framed(request, version, self._rng.randrange(LAST_ID))[4:]

    async def _is_authenticated(self, channel: Channel) -> bool:
        """Return whether the broker serves a Metadata request on this connection."""
        channel.write(framed(MetadataRequest(topics=None), 9, LAST_ID))
        reply = await channel.read()
        if reply is None or reply[:4] != LAST_ID.to_bytes(4):
            return False
        response: Any = decode_response(reply, ApiKey.METADATA, 9)[1]
        return bool(response.brokers)


class TlsFuzzer(SecuredListenerFuzzer):
    """A fuzzer that sends corrupted TLS records and plaintext requests to a TLS listener."""

    def __init__(self, seed: int, guarded: SecuredBroker) -> None:
        super().__init__(seed, guarded, "SSL")
        older = ssl.create_default_context(cafile=guarded.certificates.ca)
        older.maximum_version = ssl.TLSVersion.TLSv1_2
        self._contexts = (self._context, older)

    async def _connect(self) -> Channel:
        return await Channel.open(self._address, self._context)

    async def _attempt(self) -> None:
        reader, writer = await asyncio.open_connection(*self._address)
        try:
            if self._rng.random() < 0.15:
                frame = framed(SOFTWARE, 3, 1)
                writer.write(self._damage(frame, 8, is_looked_at=False).frame)
                self._count("plain")
                check_records(await _read_to_eof(reader, writer))
            else:
                await self._handshake(reader, writer)
        finally:
            writer.transport.abort()

    async def _handshake(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Perform a TLS handshake and send a request, with one of the client's three flights mutated."""
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = self._rng.choice(self._contexts).wrap_bio(incoming, outgoing, server_hostname="localhost")
        damaged, mutation, flight = self._rng.randrange(3), "unchanged", 0
        good, received_bytes, response = self._valid_request(), b"", b""
        is_done = is_asked = False
        while True:
            try:
                if is_done:
                    response = tls.read(1 << 16)
                    break
                tls.do_handshake()
                is_done = True
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLError:
                break
            if is_done and not is_asked and not outgoing.pending:
                tls.write(framed(good[1], good[2], good[0]))
                is_asked = True
            data = outgoing.read()
            if data:
                if flight == damaged:
                    mutant = self._damage(data, RECORD_HEADER.size)
                    mutation, data = mutant.mutation, mutant.frame
                flight += 1
                writer.write(data)
                if is_done and not is_asked:
                    continue
            if mutation != "unchanged":
                received_bytes += await _read_to_eof(reader, writer)
                break
            received = await reader.read(1 << 16)
            if not received:
                break
            received_bytes += received
            incoming.write(received)
        check_records(received_bytes)
        if mutation == "unchanged":
            check_valid_response(response[SIZE.size :], good)
        self._count("answered" if response else "refused")


def check_records(received_bytes: bytes) -> None:
    """Raise Defect unless the received bytes are TLS records."""
    at = 0
    while at + RECORD_HEADER.size <= len(received_bytes):
        kind, version, size = RECORD_HEADER.unpack_from(received_bytes, at)
        is_version = version >> 8 == 3 or kind == ALERT  # An alert echoes the client's version, even an invalid one.
        if kind not in RECORD_KINDS or not is_version or size > LARGEST_RECORD:
            raise Defect(f"the TLS listener sent non-TLS bytes: {received_bytes[at : at + 100].hex()}")
        at += RECORD_HEADER.size + size


async def _read_to_eof(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bytes:
    """Read until the broker closes the connection. Send EOF if the broker is waiting for the rest of a record."""
    received_bytes = b""
    with suppress(OSError):
        while True:
            try:
                async with asyncio.timeout(PIPELINED_TIMEOUT_S / 10):
                    received = await reader.read(1 << 16)
            except TimeoutError:
                writer.write_eof()
                continue
            if not received:
                break
            received_bytes += received
    return received_bytes


async def _waited_for(what: Any) -> Any:
    return await what if isinstance(what, Awaitable) else what


def _split(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


def _by_password(mechanism: str, **options: str) -> ClientLogin:
    properties = {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": mechanism,
        "sasl.jaas.config": jaas(mechanism, **options),
    }
    login = client_security_from_properties(properties, "the fuzzer", Env.real()).login
    assert login is not None
    return login


def _by_token(token: str) -> ClientLogin:
    async def get() -> str:
        return token

    return ClientLogin("OAUTHBEARER", lambda: OAuthBearerClient(get))


def fuzz_sasl(frames: int, seed: int, directory: Path) -> FuzzStats:
    """Fuzz the SASL listeners of a new broker. Raise Defect on a failure."""
    return _fuzz(SaslFuzzer, frames, seed, directory)


def fuzz_tls(frames: int, seed: int, directory: Path) -> FuzzStats:
    """Fuzz the TLS listener of a new broker. Raise Defect on a failure."""
    return _fuzz(TlsFuzzer, frames, seed, directory)


def _fuzz(
    kind: Callable[[int, SecuredBroker], SecuredListenerFuzzer], frames: int, seed: int, directory: Path
) -> FuzzStats:
    guarded = SecuredBroker(directory)
    with guarded.cluster as cluster:
        fuzzer = kind(seed, guarded)
        drive(fuzzer, frames, seed, cluster.broker)
    return fuzzer.tally
