"""Tests for the sources from which clients obtain OAuth tokens."""

from __future__ import annotations

import asyncio
import json
import ssl
from base64 import b64encode
from pathlib import Path
from typing import Any

import pytest

from blumfeld.config.kafka_config import Config, Layer
from blumfeld.config.values import ConfigError
from blumfeld.env.environment import Env
from blumfeld.security.oauth.sources import token_source
from blumfeld.security.oauth.unsecured import UnsecuredRules, validate_unsecured_token
from blumfeld.security.sasl.exchange import AuthenticationError, SaslClientContext
from tests.helpers.certificates import Certificates

ENV = Env.real()
URL = "sasl.oauthbearer.token.endpoint.url"
SECRET = {"clientId": "me", "clientSecret": "secret"}


def source(properties: dict[str, str], options: dict[str, str] | None = None) -> Any:
    return token_source(SaslClientContext("OAUTHBEARER", Config([Layer("a file", properties)]), ENV), options or {})


class Issuer(asyncio.Protocol):
    """A fake token endpoint that records requests and returns a fixed response."""

    def __init__(self, status: str, said: object) -> None:
        body = json.dumps(said)
        self.answer = f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        self.forms: list[bytes] = []

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        self.form = b""

    def data_received(self, data: bytes) -> None:
        self.form += data
        if self.form.endswith(b"grant_type=client_credentials&scope=a+b"):
            self.forms.append(self.form)
            self.transport.write(self.answer)


@pytest.mark.parametrize(
    ("status", "said", "result"),
    [
        ("200 OK", {"access_token": "a.b.c", "expires_in": 100}, "a.b.c"),
        ("401 No", {"error": "invalid_client", "error_description": "who?"}, "401, invalid_client who?"),
        ("200 OK", {}, "200, no token"),
        ("200 OK", [], "failed to get a token"),
    ],
)
async def test_client_credentials_grant_returns_a_cached_token_or_an_error(
    status: str, said: object, result: str
) -> None:
    issuer = Issuer(status, said)
    server = await asyncio.get_running_loop().create_server(lambda: issuer, "127.0.0.1", 0)
    get = source(
        {URL: f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/", "sasl.oauthbearer.scope": "a b"}, SECRET
    )
    if "b.c" in result:
        assert {await get(), await get()} == {result}
        assert len(issuer.forms) == 1
        assert b"Authorization: Basic " + b64encode(b"me:secret") in issuer.forms[0]
    else:
        with pytest.raises(AuthenticationError) as refused:
            await get()
        assert result in refused.value.reason
        assert "secret" not in refused.value.reason
    server.close()
    issuer.transport.close()


async def test_token_endpoint_is_verified_with_the_configured_trust_store(tmp_path: Path) -> None:
    here = Certificates(tmp_path)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(here.server)
    issuer = Issuer("200 OK", {"access_token": "a.b.c"})
    server = await asyncio.get_running_loop().create_server(lambda: issuer, "127.0.0.1", 0, ssl=context)
    url = {URL: f"https://localhost:{server.sockets[0].getsockname()[1]}/", "sasl.oauthbearer.scope": "a b"}
    trusted = {"ssl.truststore.type": "PEM", "ssl.truststore.location": here.ca}
    assert await source(url, {**SECRET, **trusted})() == "a.b.c"
    with pytest.raises(AuthenticationError, match="CERTIFICATE_VERIFY_FAILED"):
        await source(url, SECRET)()
    server.close()


async def test_token_is_read_from_a_file_or_a_property(tmp_path: Path) -> None:
    path = tmp_path / "token"
    get = source({URL: path.as_uri()})
    with pytest.raises(AuthenticationError, match="cannot read the token file"):
        await get()
    path.write_text("a.b.c\n")
    assert await get() == "a.b.c"
    assert await source({"blumfeld.oauth.token": " x.y.z "})() == "x.y.z"


async def test_generated_unsecured_token_passes_unsecured_validation() -> None:
    options = {"unsecuredLoginStringClaim_sub": "alice", "unsecuredLoginListClaim_scope": "|a|b"}
    rules = UnsecuredRules(scopes=("a", "b"))
    assert validate_unsecured_token(await source({}, options)(), rules, ENV.clock.time_ms()).name == "alice"


@pytest.mark.parametrize(
    ("properties", "says"),
    [
        ({}, f"{URL} has no value"),
        ({URL: "ftp://x"}, "the URL of a token endpoint"),
        ({URL: "https://127.0.0.1/"}, "client.credentials.client.id has no value"),
    ],
)
def test_incomplete_token_source_config_is_rejected(properties: dict[str, str], says: str) -> None:
    with pytest.raises(ConfigError) as error:
        source(properties)
    assert says in str(error.value)
