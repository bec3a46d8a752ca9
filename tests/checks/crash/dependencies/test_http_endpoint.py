"""Which requests to the endpoint of `--http` are effects."""

from __future__ import annotations

import gzip
import socket
import time
from contextlib import closing
from http.client import HTTPConnection

import pytest

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.dependencies import http_endpoint
from blumfeld.checks.crash.dependencies.http_endpoint import HttpEndpoint

FORM = {"Content-Type": "application/x-www-form-urlencoded"}


@pytest.fixture(scope="module")
def shared_endpoint():
    with closing(HttpEndpoint("API", {"API": "https://app:secret@api.invalid/v1"}, b'{"ok": true}')) as endpoint:
        yield endpoint


@pytest.fixture
def endpoint(shared_endpoint):
    shared_endpoint.reset()
    return shared_endpoint


def send(endpoint, method, path, body=None, headers=()):
    with closing(HTTPConnection(endpoint.address.host, endpoint.address.port)) as connection:
        connection.request(method, path, body, dict(headers))
        reply = connection.getresponse()
        assert (reply.status, reply.headers["Content-Type"], reply.read()) == (200, "application/json", b'{"ok": true}')


def test_the_variable_keeps_only_its_path(endpoint):
    assert endpoint.address.variables(8000) == {"API": "http://127.0.0.1:8000/v1"}


@pytest.mark.parametrize(
    ("first", "second", "count"),
    [
        (("GET", "/a"), ("OPTIONS", "/a"), 0),
        (("POST", "/a", "1"), ("POST", "/a", "1"), 2),
        (("PATCH", "/a", "1"), ("PATCH", "/a", "1"), 2),
        (("POST", "/a", "1", {"Idempotency-Key": "k"}), ("POST", "/a", "2", {"x-idempotency-key": "k"}), 1),
        (("POST", "/a", "1", {"Idempotency-Key": "k"}), ("POST", "/a", "1", {"Idempotency-Key": "l"}), 2),
        (("POST", "/a", "1", {"Idempotency-Key": "k"}), ("POST", "/b", "1", {"Idempotency-Key": "k"}), 2),
        (("POST", "/a", '{"idempotencyKey": 1}'), ("POST", "/a", '{"idempotencyKey": 1}'), 1),
        (("PUT", "/a", f'{{"at": {time.time()}}}'), ("PUT", "/a", f'{{"at": {time.time() + 1}}}'), 1),
        (("PUT", "/a", "1"), ("PUT", "/a", "2"), 2),
        (("DELETE", "/a?id=1"), ("DELETE", "/a?id=1"), 1),
        (("DELETE", "/a?id=1"), ("DELETE", "/a?id=2"), 2),
    ],
)
def test_a_repeated_idempotent_write_counts_once(endpoint, first, second, count):
    send(endpoint, *first)
    send(endpoint, *second)
    assert len(endpoint.effects()) == count


def test_bodies_are_decoded_into_fields(endpoint):
    send(endpoint, "POST", "/a", [b'{"order"', b': "o 1"}'], FORM)
    send(endpoint, "POST", "/a", "order=o+1", FORM)
    send(endpoint, "POST", "/a", gzip.compress(b'{"order": "o 1"}'), {"Content-Encoding": "gzip"})
    assert [effect.fields for effect in endpoint.effects()] == 3 * [{"request": "POST /a", "value.order": "o 1"}]
    assert str(endpoint.effects()[0]) == 'http API: POST /a {"order": "o 1"}'


def test_an_incomplete_request_has_no_effect(endpoint):
    with socket.create_connection((endpoint.address.host, endpoint.address.port)) as client:
        client.sendall(b"POST /a HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n1")
        client.shutdown(socket.SHUT_WR)
        assert client.recv(1) == b""
    send(endpoint, "POST", "/b")
    assert [effect.text for effect in endpoint.effects()] == ["POST /b"]


@pytest.mark.parametrize("limit", ["MAX_WRITES", "MAX_BYTES"])
def test_a_run_above_a_limit_is_not_checked(endpoint, monkeypatch, limit):
    monkeypatch.setattr(http_endpoint, limit, 1)
    send(endpoint, "POST", "/a", "1")
    assert len(endpoint.effects()) == 1
    send(endpoint, "POST", "/a", "1")
    with pytest.raises(NotChecked, match="fewer or smaller inputs"):
        endpoint.effects()


@pytest.mark.parametrize(
    ("method", "headers", "kept"),
    [("POST", {}, [b"\0\1", b"\0\2"]), ("PUT", {}, [b"\0\2"]), ("PUT", {"Idempotency-Key": "k"}, [b"\0\1"])],
)
def test_a_binary_body_keeps_its_bytes(endpoint, method, headers, kept):
    send(endpoint, method, "/a", b"\0\1", headers)
    send(endpoint, method, "/a", gzip.compress(b"\0\2"), headers | {"Content-Encoding": "gzip"})
    assert [effect.undecoded["value"] for effect in endpoint.effects()] == kept
