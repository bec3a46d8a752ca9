"""Tests for the SCRAM client and server."""

from __future__ import annotations

import base64
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from blumfeld.cluster.metadata.security import SecurityImage
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.env.entropy import SeededEntropy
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


@pytest.mark.quick_sample(one_in=4)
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


def with_iterations(*counts: int, mechanism: str = "SCRAM-SHA-256") -> SecurityImage:
    """Return an image that has one user for each iteration count."""
    kind = SCRAM_MECHANISMS[mechanism]
    records = [credential(kind, f"user-{n}", b"salted", b"salt", count) for n, count in enumerate(counts)]
    return SecurityImage({(record.name, kind.number): record for record in records})


def seeded_servers(image: Callable[[], SecurityImage]) -> Callable[[], Any]:
    return serve(SaslServerContext("SCRAM-SHA-256", "IN", Config(), replace(ENV, entropy=SeededEntropy(1)), image))


def iterations_of(begin: Callable[[], Any], name: str) -> int:
    return int(begin().step(f"n,,n={name},r=x".encode()).reply.rpartition(b",i=")[2])


def test_unknown_users_get_the_iteration_counts_of_stored_credentials() -> None:
    other = with_iterations(5000, 5000, mechanism="SCRAM-SHA-512")
    image = SecurityImage({**with_iterations(8192, 16384, 8192, 8192).scram, **other.scram})
    begin, names = seeded_servers(lambda: image), [f"unknown-{n}" for n in range(400)]
    counts = [iterations_of(begin, name) for name in names]
    assert set(counts) == {8192, 16384}
    assert 250 < Counter(counts)[8192] < 350
    assert [iterations_of(begin, name) for name in names] == counts


def test_fake_iteration_count_follows_credential_changes() -> None:
    images = [SecurityImage()]
    begin = seeded_servers(lambda: images[-1])
    assert iterations_of(begin, "unknown") == 4096
    images.append(with_iterations(8192))
    assert iterations_of(begin, "unknown") == 8192


def test_credentials_are_scanned_once_per_image() -> None:
    scans = []

    class Watched(dict[tuple[str, int], Any]):
        def items(self) -> Any:
            scans.append(self)
            return super().items()

    image = SecurityImage(Watched(with_iterations(8192).scram))
    begin = seeded_servers(lambda: image)
    assert [iterations_of(begin, name) for name in ("a", "user-0", "b")] == [8192] * 3
    assert len(scans) == 1


async def test_unknown_token_gets_the_iteration_count_of_real_tokens() -> None:
    begin = seeded_servers(lambda: with_iterations(8192))
    assert (await begin().step(b"n,,n=unknown,r=x,tokenauth=true")).reply.endswith(b",i=4096")


@pytest.mark.parametrize("name", ["user-0", "unknown"])
async def test_user_and_token_of_the_same_name_get_different_salts(name: str) -> None:
    begin = seeded_servers(lambda: with_iterations(4096))
    as_user = begin().step(f"n,,n={name},r=x".encode())
    as_token = await begin().step(f"n,,n={name},r=x,tokenauth=true".encode())
    assert as_user.reply.split(b",")[1] != as_token.reply.split(b",")[1]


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
