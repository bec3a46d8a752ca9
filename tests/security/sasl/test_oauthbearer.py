"""Tests for SASL/OAUTHBEARER token validation, key sets and error messages."""

from __future__ import annotations

import asyncio
import json
from base64 import urlsafe_b64encode
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.cluster.metadata.security import SecurityImage
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.config.values import ConfigError
from blumfeld.env.clock import ManualClock
from blumfeld.env.environment import Env
from blumfeld.protocol.errors import ErrorCode
from blumfeld.rpc.errors import LoginFailed
from blumfeld.rpc.sasl_client import authenticate
from blumfeld.security.principal import Principal
from blumfeld.security.sasl.exchange import AuthenticationError, ClientLogin, Step
from blumfeld.security.sasl.mechanisms import serve_mechanisms
from blumfeld.security.sasl.oauthbearer import OAuthBearerClient
from tests.security.oauth.tokens import NOW, key_set, token

URL = "sasl.oauthbearer.jwks.endpoint.url"
JAAS = "listener.name.in.oauthbearer.sasl.jaas.config"
MODULE = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"
PACKAGE = "org.apache.kafka.common.security.oauthbearer"
EXPECTED = {"sasl.oauthbearer.expected.audience": "kafka,spark", "sasl.oauthbearer.expected.issuer": "https://issuer"}


class Listener:
    """The OAUTHBEARER mechanism of a listener, with a manual clock."""

    def __init__(self, properties: dict[str, str]) -> None:
        self.clock = ManualClock(NOW * 1000)
        real = Env.real()
        env = Env(self.clock, real.entropy, real.disk, real.network)
        config = Config([Layer("a file", {"sasl.enabled.mechanisms": "OAUTHBEARER", **properties})])
        self.begin = serve_mechanisms("IN", config, env, SecurityImage)["OAUTHBEARER"]

    async def authenticate(self, text: str) -> Step | tuple[str, str]:
        """Authenticate and return the final step, or on failure the logged reason and the error sent to the client."""

        async def get() -> str:
            return text

        exchange, client = self.begin(), OAuthBearerClient(get)
        first: Any = exchange.step(await client.first())
        step = await first
        if step.principal is not None:
            return step
        last = client.step(step.reply)
        assert last is not None
        with pytest.raises(AuthenticationError) as raised:
            exchange.step(last)
        assert raised.value.client_message == step.reply.decode()
        assert raised.value.reason == step.failure_reason
        return raised.value.reason, step.reply.decode()


@pytest.fixture
def keys(tmp_path: Path) -> Path:
    path = tmp_path / "keys.json"
    path.write_text(key_set("rsa", "ec", "ed"))
    return path


def unsigned(algorithm: str = "none", **claims: Any) -> str:
    parts = {"alg": algorithm}, {"sub": "alice", "exp": NOW + 60, **claims}
    return ".".join(urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in parts) + "."


async def test_tokens_signed_with_every_key_type_are_accepted(keys: Path) -> None:
    listener = Listener({URL: f"file://{keys}", **EXPECTED})
    for name in ("rsa", "ec", "ed"):
        assert await listener.authenticate(token(name)) == Step(b"", Principal("User", "alice"), (NOW + 3600) * 1000)
    assert (await listener.authenticate(token(headers={}))).principal
    assert (await listener.authenticate(token(scope=5))).principal, (
        "like Apache Kafka, ignore a scope claim of another type"
    )


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (token(exp=NOW - 31), "expired 31 s ago"),
        (token(nbf=NOW + 31), "not valid for another 31 s"),
        (token(exp=None), "'exp' claim is missing"),
        (token(exp="soon"), "'exp' claim is missing"),
        (token(iat=None), "'iat' claim is missing"),
        (token(iat=NOW + 4000), "expires before it becomes valid"),
        (token(aud="hadoop"), "audience is 'hadoop', but sasl.oauthbearer.expected.audience is kafka,spark"),
        (token(aud=None), "has no audience"),
        (token(iss="https://else"), "issuer is 'https://else', but sasl.oauthbearer.expected.issuer is"),
        (token(iss=None), "issuer is missing"),
        (token(sub=None), "no string claim 'sub'"),
        (token(sub=" "), "no string claim 'sub'"),
        (token(scope=["a", "a"]), "an empty or duplicate scope"),
        (token("other"), "a key ('other', PS384) that is not in"),
        (token("other", headers={"kid": "rsa"}), "signature does not match key 'rsa'"),
        (token()[:-20] + "A" * 20, "signature does not match key 'rsa'"),
        (unsigned(), "algorithm 'none' is not supported"),
        (unsigned("HS256"), "algorithm 'HS256' is not supported"),
        ("eyJhbGciOltdfQ" + token()[token().index(".") :], "is not supported"),
        ("a.b.c", "not a JSON Web Token"),
        ("x", "not a JSON Web Token"),
        ("a" * 70_000, "70000 characters"),
    ],
)
async def test_invalid_token_is_rejected_without_being_logged(keys: Path, text: str, why: str) -> None:
    said, told = await Listener({URL: f"file://{keys}", **EXPECTED}).authenticate(text)
    assert why in said
    assert told == '{"status":"invalid_token"}'
    assert not any(part in said for part in text.split(".") if len(part) > 20)


@pytest.mark.parametrize("critical", [["policy"], ["b64", "policy"], [], "b64", None])
async def test_unknown_critical_header_is_rejected(
    keys: Path, critical: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PyJWT before 2.12 ignores the `crit` header."""
    monkeypatch.setattr("jwt.PyJWS._validate_headers", lambda *arguments, **options: None)
    text = token(headers={"kid": "rsa", "crit": critical, "policy": "strict"})
    said, told = await Listener({URL: f"file://{keys}", **EXPECTED}).authenticate(text)
    assert "'crit' header requires an extension" in said
    assert told == '{"status":"invalid_token"}'


async def test_subject_claim_name_and_clock_skew_are_configurable(keys: Path) -> None:
    names = {"sasl.oauthbearer.sub.claim.name": "client", "sasl.oauthbearer.clock.skew.seconds": "90"}
    listener = Listener({URL: f"file://{keys}", **names})
    assert (await listener.authenticate(token(aud=None, client=" bob ", at=NOW - 3680))).principal == Principal(
        "User", "bob"
    )
    assert "expected.audience is not set" in (await listener.authenticate(token(client="bob")))[0]


async def test_missing_audience_and_issuer_are_warnings(keys: Path, caplog: pytest.LogCaptureFixture) -> None:
    Listener({URL: f"file://{keys}", **EXPECTED})
    assert not caplog.records
    listener = Listener({URL: f"file://{keys}"})
    assert "only tokens without an audience, because sasl.oauthbearer.expected.audience is not set" in caplog.text
    assert "sasl.oauthbearer.expected.issuer is not set" in caplog.text
    assert (await listener.authenticate(token(aud=None, iss="anyone"))).principal
    assert "expected.audience is not set" in (await listener.authenticate(token()))[0]


async def test_empty_expected_issuer_is_still_checked(keys: Path, caplog: pytest.LogCaptureFixture) -> None:
    listener = Listener({URL: f"file://{keys}", **EXPECTED, "sasl.oauthbearer.expected.issuer": ""})
    assert "an issuer with an empty name only" in caplog.text
    assert "expected.issuer is ''" in (await listener.authenticate(token()))[0]


@pytest.mark.parametrize(("name", "claim"), [("audience", "aud"), ("issuer", "iss")])
async def test_allow_unverified_skips_only_a_check_without_an_expected_value(keys: Path, name: str, claim: str) -> None:
    properties = {URL: f"file://{keys}", f"sasl.oauthbearer.allow.unverified.{name}": "true", **EXPECTED}
    assert f"token's {name} is 'other'" in (await Listener(properties).authenticate(token(**{claim: "other"})))[0]
    del properties[f"sasl.oauthbearer.expected.{name}"]
    listener = Listener(properties)
    for value in ("other", None):
        assert (await listener.authenticate(token(**{claim: value}))).principal
    assert "is 'other'" in (await listener.authenticate(token(aud="other", iss="other")))[0]


@pytest.mark.parametrize("prefix", ["", "listener.name.in.", "listener.name.in.oauthbearer."])
@pytest.mark.parametrize("name", ["audience", "issuer"])
def test_explicit_false_requires_an_expected_value(keys: Path, name: str, prefix: str) -> None:
    properties = {URL: f"file://{keys}", f"{prefix}sasl.oauthbearer.allow.unverified.{name}": "false", **EXPECTED}
    Listener(properties)
    properties[f"sasl.oauthbearer.expected.{name}"] = ""
    with pytest.raises(ConfigError, match="cannot verify"):
        Listener(properties)
    del properties[f"sasl.oauthbearer.expected.{name}"]
    with pytest.raises(ConfigError, match=f"cannot verify the {name} .* Set sasl.oauthbearer.expected.{name}"):
        Listener(properties)


async def test_key_set_file_is_reloaded_when_replaced(keys: Path, caplog: pytest.LogCaptureFixture) -> None:
    listener = Listener({URL: f"file:{keys}".replace(".", "%2E"), **EXPECTED})
    keys.write_text("{")
    assert (await listener.authenticate(token())).principal
    assert "keeping the previous keys" in caplog.text
    keys.write_text(key_set("other"))
    assert (await listener.authenticate(token("other"))).principal
    assert "not in" in (await listener.authenticate(token()))[0]


class Issuer(asyncio.Protocol):
    """A fake JWKS endpoint that serves one document."""

    def __init__(self) -> None:
        self.document = ""
        self.request_count = 0
        self.status = "200 OK"

    def __call__(self) -> Issuer:
        return self

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.request_count += 1
        assert data.startswith(b"GET /keys?of=all HTTP/1.1\r\n")
        response = f"HTTP/1.1 {self.status}\r\nContent-Length: {len(self.document)}\r\n\r\n{self.document}"
        self.transport.write(response.encode())


async def test_key_set_is_fetched_over_http_and_refreshed(caplog: pytest.LogCaptureFixture) -> None:
    issuer = Issuer()
    server = await asyncio.get_running_loop().create_server(issuer, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    listener = Listener({URL: f"http://127.0.0.1:{port}/keys?of=all", **EXPECTED})
    assert "fetching the keys" in (await listener.authenticate(token()))[0]
    assert "the document is not a JSON Web Key Set" in caplog.text
    issuer.document = key_set("rsa")
    assert "fetching the keys" in (await listener.authenticate(token()))[0], "no retry during the backoff"
    listener.clock.advance(1)
    steps = await asyncio.gather(*(listener.authenticate(token()) for _ in range(5)))
    assert all(step.principal for step in steps)
    assert issuer.request_count == 2
    issuer.document = key_set("rsa", "ec")
    listener.clock.advance(1)
    assert (await listener.authenticate(token("ec"))).principal, "an unknown key ID triggers a refresh"
    for _ in range(3):
        listener.clock.advance(1)
        assert "not in http" in (await listener.authenticate(token("ed")))[0]
    assert issuer.request_count == 4, "a missing key triggers only one refresh"
    listener.clock.advance(3600)
    issuer.status = "503 Busy"
    assert (await listener.authenticate(token(at=NOW + 3600))).principal, "the previous keys stay in use"
    assert issuer.request_count == 5
    server.close()


@pytest.mark.parametrize(
    ("properties", "says"),
    [
        ({}, f"{URL} has no value"),
        ({JAAS: f"{MODULE};"}, f"{URL} has no value"),
        ({JAAS: "a.PlainLoginModule required;"}, "requires the login module OAuthBearerLoginModule"),
        ({URL: "ftp://host/keys"}, "file:///path/to/keys.json or the URL"),
        ({URL: "file:///no/such/keys.json"}, "Cannot read the key set: [Errno 2]"),
        ({"sasl.server.callback.handler.class": f"{PACKAGE}.secured.OAuthBearerValidatorCallbackHandler"}, "no value"),
        ({"sasl.server.callback.handler.class": "io.strimzi.X"}, "Custom Java classes cannot be loaded"),
        ({"sasl.oauthbearer.jwt.validator.class": "a.B"}, "Custom Java classes cannot be loaded"),
        ({JAAS: f'{MODULE} unsecuredValidatorAllowableClockSkewMs="x";'}, "a non-negative integer"),
    ],
)
def test_invalid_oauthbearer_config_is_rejected_with_the_cause(properties: dict[str, str], says: str) -> None:
    with pytest.raises(ConfigError) as error:
        Listener(properties)
    assert says in str(error.value)


@pytest.mark.parametrize(
    ("text", "told"),
    [
        (unsigned(), None),
        (unsigned(scope="a b"), None),
        (unsigned(scope="a"), '{"status":"insufficient_scope", "scope":"[a, b]"}'),
        (unsigned(exp=NOW), '{"status":"invalid_token"}'),
        (unsigned(iat=NOW + 1), '{"status":"invalid_token"}'),
        (unsigned("RS256"), '{"status":"invalid_token"}'),
        (token(), '{"status":"invalid_token"}'),
    ],
)
async def test_unsecured_tokens_are_validated_when_enabled(text: str, told: str | None) -> None:
    scope = "" if told is None and "c2NvcGU" not in text else 'unsecuredValidatorRequiredScope="a b"'
    listener = Listener({JAAS: f'{MODULE} unsecuredLoginStringClaim_sub="me" {scope};'})
    result = await listener.authenticate(text)
    assert isinstance(result, Step) if told is None else result[1] == told


@pytest.mark.parametrize(
    ("first", "told"),
    [
        (b"n,,\x01auth=Bearer %s\x01traceId=a b\x01\x01", None),
        (b"n,a=alice,\x01auth=bearer  %s\x01\x01", None),
        (b"n,a=bob,\x01auth=Bearer %s\x01\x01", "(bob) that is different from the token's principal name (alice)"),
        (b"n,,\x01auth=Basic %s\x01\x01", ""),
        (b"n,,\x01\x01", ""),
        (b"y,,\x01auth=Bearer %s\x01\x01", ""),
        (b"\x01", ""),
        (b"\xff" * 500_000, ""),
    ],
)
async def test_client_first_message_is_validated(keys: Path, first: bytes, told: str | None) -> None:
    exchange: Any = Listener({URL: f"file://{keys}", **EXPECTED}).begin()
    text = first.replace(b"%s", token().encode())
    if told is None:
        assert (await exchange.step(text)).principal
        return
    with pytest.raises(AuthenticationError) as raised:
        await exchange.step(text)
    assert told in (raised.value.client_message or "")


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (token(exp=90), ". The token expired at 1970-01-01T00:01:30.000Z; request a new one"),
        (unsigned(exp=NOW + 1), ""),
        (unsigned(exp="soon"), ""),
        (unsigned(exp=-(10**15)), ""),
        ("opaque", ""),
    ],
    ids=["expired", "valid", "text", "no date", "opaque"],
)
async def test_a_rejected_client_names_the_expiry_of_its_token(text: str, cause: str) -> None:
    rejection = Mock(error_code=ErrorCode.SASL_AUTHENTICATION_FAILED, error_message="invalid_token")
    connection = Mock(send_request=AsyncMock(side_effect=[Mock(error_code=ErrorCode.NONE), rejection]))
    login = ClientLogin("OAUTHBEARER", lambda: OAuthBearerClient(AsyncMock(return_value=text), ManualClock(NOW * 1000)))
    with pytest.raises(LoginFailed, match=f"invalid_token{cause}$"):
        await authenticate(connection, "broker", login, 1)
