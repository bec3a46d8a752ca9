"""Tests for the SCRAM client and server."""

from __future__ import annotations

import base64
from typing import Any

import pytest

from blumfeld.cluster.metadata.security import SecurityImage
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.env.environment import Env
from blumfeld.security.principal import Principal
from blumfeld.security.sasl.exchange import AuthenticationError, SaslClientContext, SaslServerContext
from blumfeld.security.sasl.scram import SCRAM_MECHANISMS, connect, credential, new_credential, serve

ENV = Env.real()
SHA_256 = SCRAM_MECHANISMS["SCRAM-SHA-256"]


def known(*users: tuple[str, str], mechanism: str = "SCRAM-SHA-256") -> SecurityImage:
    kind = SCRAM_MECHANISMS[mechanism]
    return SecurityImage({(u, kind.number): new_credential(kind, u, password, ENV.entropy) for u, password in users})


def server(image: SecurityImage, mechanism: str = "SCRAM-SHA-256") -> Any:
    return serve(SaslServerContext(mechanism, "IN", Config(), ENV, lambda: image))()


def client(user: str, password: str, mechanism: str = "SCRAM-SHA-256") -> Any:
    text = f'a.ScramLoginModule required username="{user}" password="{password}";'
    return connect(SaslClientContext(mechanism, Config([Layer("f", {"sasl.jaas.config": text})]), ENV))()


async def run_exchange(ours: Any, theirs: Any) -> Principal | None:
    """Run a complete exchange, check that the client accepts it, and return the authenticated principal."""
    first = theirs.step(ours.first())
    assert first.principal is None
    last = theirs.step(await ours.step(first.reply))
    assert ours.step(last.reply) is None
    return last.principal


@pytest.mark.parametrize("mechanism", SCRAM_MECHANISMS)
@pytest.mark.parametrize(("user", "password"), [("alice", "secret"), ("a,b=c", "ü=, ")])
async def test_correct_password_authenticates(mechanism: str, user: str, password: str) -> None:
    image = known((user, password), mechanism=mechanism)
    assert await run_exchange(client(user, password, mechanism), server(image, mechanism)) == Principal("User", user)


@pytest.mark.parametrize(
    ("user", "password", "why"),
    [
        ("alice", "wrong", "wrong password for user 'alice'"),
        ("bob", "secret", r"user 'bob' has no SCRAM-SHA-256 credential \(create one with kafka-configs"),
        ("carol", "secret", "'carol' has no SCRAM-SHA-256 credential, only one for SCRAM-SHA-512"),
    ],
)
async def test_unknown_user_and_wrong_password_are_indistinguishable(user: str, password: str, why: str) -> None:
    other = known(("carol", "secret"), mechanism="SCRAM-SHA-512")
    image = SecurityImage({**known(("alice", "secret")).scram, **other.scram})
    begin = serve(SaslServerContext("SCRAM-SHA-256", "IN", Config(), ENV, lambda: image))
    salts = {begin().step(client(user, password).first()).reply.split(b",")[1] for _ in range(2)}
    assert len(salts) == 1
    assert len(salts.pop()) == len("s=") + 36
    with pytest.raises(AuthenticationError, match=why) as raised:
        await run_exchange(client(user, password), begin())
    assert raised.value.client_message is None


async def test_client_rejects_an_invalid_server_signature() -> None:
    ours, theirs = client("alice", "secret"), server(known(("alice", "secret")))
    await ours.step(theirs.step(ours.first()).reply)
    with pytest.raises(AuthenticationError, match="the server's signature is invalid"):
        ours.step(b"v=" + base64.b64encode(bytes(32)))


def test_server_matches_the_rfc_7677_example() -> None:
    salt = base64.b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
    kept = credential(SHA_256, "user", SHA_256.salted("pencil", salt, 4096), salt, 4096)
    theirs = server(SecurityImage({("user", 1): kept}))
    theirs.step(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO")
    theirs._nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    theirs._auth_message = f"n=user,r=rOprNGfwEbeRWgbNEkqO,r={theirs._nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
    last = theirs.step(f"c=biws,r={theirs._nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=".encode())
    assert last.reply == b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="


@pytest.mark.parametrize(
    "first",
    [b"", b"p=x,,n=a,r=b", b"n,,n=zo\xc3\xab,r=x", b"n,,n=a=b,r=x", b"n,,r=x", b"n,a=bob,n=alice,r=x", b"\xff" * 9999],
)
def test_malformed_client_first_message_is_rejected(first: bytes) -> None:
    with pytest.raises(AuthenticationError):
        server(known(("alice", "x"))).step(first)


@pytest.mark.parametrize("last", [b"", b"c=biws,r=other,p=AAAA", b"c=biws,r={nonce},p=AAAA", b"c=biws,r={nonce},p=A"])
def test_invalid_client_final_message_is_rejected(last: bytes) -> None:
    theirs = server(known(("alice", "x")))
    nonce = theirs.step(b"n,,n=alice,r=x").reply.split(b",")[0].removeprefix(b"r=")
    with pytest.raises(AuthenticationError):
        theirs.step(last.replace(b"{nonce}", nonce))


@pytest.mark.parametrize(
    "first", [b"r=other,s=AAAA,i=4096", b"r={nonce}x,s=AAAA,i=99999999", b"r={nonce}x,s=AAAA,i=4095", b"nonsense"]
)
async def test_client_rejects_an_invalid_server_first_message(first: bytes) -> None:
    ours = client("alice", "x")
    with pytest.raises(AuthenticationError):
        await ours.step(first.replace(b"{nonce}", ours._nonce.encode()))
