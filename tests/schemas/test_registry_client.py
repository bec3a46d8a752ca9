"""Tests of the registry client's security and limits, against HTTP servers on the loopback interface."""

from __future__ import annotations

import ssl
import threading
import time
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from cryptography import x509

from blumfeld.launch.security import certificate_authority
from blumfeld.schemas import registry_client
from blumfeld.schemas.registry_client import RegistryClient, RegistryError
from tests.helpers.certificates import Certificates

Respond = Callable[[BaseHTTPRequestHandler], object]


def reply(body: bytes = b"[]", status: int = 200, location: str = "") -> Respond:
    return lambda request: request.wfile.write(f"HTTP/1.0 {status} X\r\nLocation: {location}\r\n\r\n".encode() + body)


@contextmanager
def server(respond: Respond, tls: ssl.SSLContext | None = None) -> Iterator[tuple[str, list[tuple[str, str | None]]]]:
    """Yield the server's address, and a list of the path and the credentials of each request."""
    requests = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requests.append((self.path, self.headers["Authorization"]))
            with suppress(OSError):
                respond(self)

    with HTTPServer(("127.0.0.1", 0), Handler) as http:
        if tls is not None:
            http.socket = tls.wrap_socket(http.socket, server_side=True)
        thread = threading.Thread(target=http.serve_forever, args=[0.01])
        thread.start()
        try:
            yield f"127.0.0.1:{http.server_port}", requests
        finally:
            http.shutdown()
            thread.join()


def test_credentials_are_sent_but_never_shown():
    with server(reply(status=401)) as (address, requests):
        client = RegistryClient(f"http://ada:s3cr%40t@{address}/base/")
        with pytest.raises(RegistryError, match="rejected the credentials") as error:
            client.versions("a/b")
    assert requests == [("/base/subjects/a%2Fb/versions", f"Basic {b64encode(b'ada:s3cr@t').decode()}")]
    assert "s3cr" not in f"{client.url} {error.value}"


@pytest.mark.parametrize("url", ["ada:s3cr@host", "http://ada:s3cr/et@host", "http://ada:1/s3cr@h", "file:///s3cr"])
def test_an_invalid_url_is_not_shown(url: str):
    with pytest.raises(ValueError, match="URL is invalid") as error:
        RegistryClient(url)
    assert "s3cr" not in str(error.value)


def test_redirects_stay_on_the_same_origin():
    with server(reply()) as (other, requests), server(reply(status=307, location=f"http://{other}/")) as (address, _):
        with pytest.raises(RegistryError, match="redirects to another"):
            RegistryClient(f"http://{address}", user_info="a:b").subjects()
        assert requests == []
    with server(reply(status=307, location="/again")) as (address, requests):
        with pytest.raises(RegistryError, match="more than 3 times"):
            RegistryClient(f"http://{address}").subjects()
        assert [path for path, _ in requests] == ["/subjects", *["/again"] * 3]


def test_only_other_hosts_use_the_proxy(monkeypatch: pytest.MonkeyPatch):
    with server(reply(b'["proxy"]')) as (proxy, requests), server(reply(b'["direct"]')) as (address, _):
        monkeypatch.setenv("http_proxy", f"http://{proxy}")
        monkeypatch.setenv("no_proxy", "")
        assert RegistryClient(f"http://{address}").subjects() == ["direct"]
        assert RegistryClient("http://registry.invalid").subjects() == ["proxy"]
    assert requests == [("http://registry.invalid/subjects", None)]


def test_the_next_url_is_tried_after_a_server_error():
    with server(reply(status=503)) as (first, _), server(reply(b'["a"]')) as (second, _):
        assert RegistryClient(f"http://{first},http://{second}").subjects() == ["a"]


def test_a_slow_response_times_out():
    def drip(request: BaseHTTPRequestHandler) -> None:
        request.wfile.write(b"HTTP/1.0 200 OK\r\nName: ")
        while True:
            request.wfile.write(b"x")
            time.sleep(0.01)

    with server(drip) as (address, _), pytest.raises(RegistryError, match=r"timed out after 0\.2 s"):
        RegistryClient(f"http://{address}", timeout_s=0.2).subjects()


@pytest.mark.parametrize(
    ("body", "message"),
    [(b"[" + b" " * 99 + b"]", "exceeds the limit"), (b"<html>", "unexpected response"), (b"{}", "no valid `schema`")],
)
def test_unusable_responses(body: bytes, message: str, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(registry_client, "MAX_RESPONSE_BYTES", 100)
    with server(reply(body)) as (address, _), pytest.raises(RegistryError, match=message):
        RegistryClient(f"http://{address}").schema(1)


def test_tls_verifies_the_server_and_presents_a_client_certificate(tmp_path: Path):
    files = Certificates(tmp_path)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=files.ca)
    tls.load_cert_chain(files.server)
    tls.verify_mode = ssl.CERT_REQUIRED
    with server(reply(), tls) as (address, requests):
        with pytest.raises(RegistryError, match="certificate is not trusted"):
            RegistryClient(f"https://{address}").subjects()
        assert RegistryClient(f"https://{address}", ca_file=files.ca, cert_file=files.client).subjects() == []
    assert len(requests) == 1
    with pytest.raises(ValueError, match="does not use https"):
        RegistryClient(f"http://{address}", ca_file=files.ca)


def test_a_given_ca_needs_no_key_usage_extension(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    harmless_extension = x509.InhibitAnyPolicy(0)
    monkeypatch.setattr(certificate_authority, "_usage", lambda **_: harmless_extension)
    files = Certificates(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.server)
    with server(reply(), tls) as (address, _):
        assert RegistryClient(f"https://{address}", ca_file=files.ca).subjects() == []
