"""Tests for a listener's SASL mechanism configuration and for SASL/PLAIN."""

from __future__ import annotations

import pytest

from blumfeld.cluster.metadata.security import SecurityImage
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.config.values import ConfigError
from blumfeld.env.environment import Env
from blumfeld.security.principal import Principal
from blumfeld.security.sasl.exchange import AuthenticationError, Step
from blumfeld.security.sasl.mechanisms import serve_mechanisms
from blumfeld.security.sasl.plain import PlainClient

USERS = 'a.PlainLoginModule required username="admin" user_alice="secret" user_zoë="ü";'
PLAIN = {"sasl.enabled.mechanisms": "PLAIN", "listener.name.in.plain.sasl.jaas.config": USERS}


def served(properties: dict[str, str]):
    return serve_mechanisms("IN", Config([Layer("a file", properties)]), Env.real(), SecurityImage)


@pytest.mark.parametrize(
    ("properties", "says"),
    [
        ({}, "GSSAPI (Kerberos) is not supported, but it is the default for a SASL listener"),
        ({"sasl.enabled.mechanisms": ""}, "No client can authenticate on listener IN"),
        ({"sasl.enabled.mechanisms": "PLAIN,GSSAPI"}, "listener.name.in.plain.sasl.jaas.config has no value"),
        ({**PLAIN, "listener.name.in.sasl.enabled.mechanisms": "DIGEST-MD5"}, "supported mechanisms: PLAIN"),
        (
            {**PLAIN, "listener.name.in.plain.sasl.server.callback.handler.class": "a.B"},
            "Java classes cannot be loaded",
        ),
        ({**PLAIN, "listener.name.in.plain.sasl.jaas.config": "a.PlainLoginModule required"}, "`;` is missing"),
    ],
)
def test_invalid_mechanism_config_is_rejected_with_the_cause(properties: dict[str, str], says: str) -> None:
    with pytest.raises(ConfigError) as error:
        served(properties)
    assert says in str(error.value)


@pytest.mark.parametrize(
    ("token", "told"),
    [
        (b"\0alice\0secret", None),
        (b"alice\0alice\0secret", None),
        ("\0zoë\0ü".encode(), None),
        (b"\0alice\0wrong", "Authentication failed: Invalid username or password"),
        (b"\0admin\0secret", "Authentication failed: Invalid username or password"),
        (b"bob\0alice\0secret", "Authentication failed: Client requested an authorization id that is different from"),
        (b"\0\0secret", "Authentication failed: username not specified"),
        (b"\0alice\0", "Authentication failed: password not specified"),
        (b"alice", "Invalid SASL/PLAIN response: expected 3 tokens, got 1"),
        (b"\0alice\0secret\0", "Invalid SASL/PLAIN response: expected 3 tokens, got 4"),
        (b"\xff" * 1000, "Invalid SASL/PLAIN response: expected 3 tokens, got 1"),
    ],
)
def test_plain_accepts_valid_credentials_and_rejects_the_rest(token: bytes, told: str | None) -> None:
    exchange = served(PLAIN)["PLAIN"]()
    if told is None:
        step = exchange.step(token)
        assert step == Step(b"", Principal("User", token.split(b"\0")[1].decode()))
        return
    with pytest.raises(AuthenticationError) as raised:
        exchange.step(token)
    assert raised.value.client_message.startswith(told)
    assert "secret" not in raised.value.reason


def test_quoted_password_is_diagnosed_for_the_log() -> None:
    with pytest.raises(AuthenticationError, match="without the surrounding quotes, spaces or line breaks"):
        served(PLAIN)["PLAIN"]().step(b'\0alice\0"secret"\n')


def test_plain_client_authenticates() -> None:
    client = PlainClient("alice", "secret")
    assert served(PLAIN)["PLAIN"]().step(client.first()).principal == Principal("User", "alice")
    assert client.step(b"") is None
