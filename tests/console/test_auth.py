"""Tests the console's origin checks, sessions and password checks."""

from __future__ import annotations

import asyncio
from urllib.parse import urlsplit

import pytest
from httpx import AsyncClient

from blumfeld.console import auth as door_module
from blumfeld.console.auth import SESSION_S, Authenticator, TooManyAttempts
from blumfeld.env.clock import ManualClock
from blumfeld.env.entropy import SystemEntropy
from blumfeld.env.environment import Env
from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.env.net import RealNetwork
from blumfeld.web import server
from tests.console.console_client import site_of

HOST = "127.0.0.1:9080"
HERE = {"sec-fetch-site": "same-origin"}
ELSEWHERE = {"sec-fetch-site": "cross-site"}
LINK = {"sec-fetch-mode": "navigate", "sec-fetch-dest": "document"}


def made(password: str = "") -> tuple[Authenticator, ManualClock]:
    clock = ManualClock()
    return Authenticator(Env(clock, SystemEntropy(), MemoryDisk(), RealNetwork()), password, 9080), clock


@pytest.mark.parametrize(
    ("method", "headers", "is_answered"),
    [
        ("GET", {}, True),  # a local program
        ("GET", {"host": "localhost"}, True),
        ("GET", {"host": "[::1]:9080"}, True),
        ("GET", {"host": "192.0.2.7"}, True),
        ("GET", {"host": "evil.example"}, False),  # DNS rebinding
        ("GET", {"host": "127.0.0.1.evil.example"}, False),
        ("GET", {"host": "localhost.evil.example:9080"}, False),
        ("GET", {"host": ""}, False),
        ("GET", HERE, True),
        ("POST", {**HERE, "origin": f"http://{HOST}"}, True),
        ("GET", {**ELSEWHERE, **LINK}, True),  # a link from another site
        ("GET", {**ELSEWHERE, **LINK, "sec-fetch-dest": "iframe"}, False),
        ("GET", ELSEWHERE, False),
        ("GET", {"sec-fetch-site": "same-site"}, False),  # another port of this host
        ("POST", {**ELSEWHERE, **LINK, "origin": "https://evil.example"}, False),
        ("POST", {"origin": "https://evil.example"}, False),
        ("POST", {"origin": "http://127.0.0.1:3000"}, False),
        ("POST", {"origin": "null"}, False),
    ],
)
def test_cross_site_requests_are_rejected(method: str, headers: dict[str, str], is_answered: bool) -> None:
    door, _ = made()
    assert (door.check_origin(method, {"host": HOST, **headers}) == "") is is_answered


def test_any_host_name_is_accepted_if_a_password_is_set() -> None:
    door, _ = made("secret")
    assert door.check_origin("GET", {"host": "kafka.test"}) == ""
    assert door.check_origin("POST", {"host": "kafka.test", "origin": "https://evil.example"}) != ""


@pytest.mark.parametrize("password", ["", "secret"])
@pytest.mark.parametrize("site", ["same-origin", "same-site", "cross-site", "none", None])
def test_behind_a_proxy_that_replaces_the_host_a_form_needs_a_password_and_the_same_origin(password, site):
    headers = {"host": HOST, "origin": "https://kafka.test", **({"sec-fetch-site": site} if site else {})}
    is_answered = made(password)[0].check_origin("POST", headers) == ""
    assert is_answered == (password != "" and site == "same-origin")


def test_session_cookies_expire_and_cannot_be_forged() -> None:
    door, clock = made("secret")
    cookie = door.create_session()
    assert door.is_valid_session(cookie)
    for wrong in ("", ".", "9999999999.", f"9{cookie}", cookie[:-1], f"{cookie}é", made("secret")[0].create_session()):
        assert not door.is_valid_session(wrong)
    assert door.is_valid_token(door.token(cookie), cookie)
    assert not door.is_valid_token(door.token(""), cookie)
    clock.advance(SESSION_S)
    assert not door.is_valid_session(cookie)


async def test_concurrent_login_attempts_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(door_module, "FAILED_LOGIN_DELAY_S", 0.001)
    door, _ = made("sécret")
    assert await door.check_password("sécret")
    guesses = await asyncio.gather(*(door.check_password(str(number)) for number in range(30)), return_exceptions=True)
    assert [guess for guess in guesses if guess is not False and not isinstance(guess, TooManyAttempts)] == []
    assert sum(isinstance(guess, TooManyAttempts) for guess in guesses) == 30 - door_module.MAX_PENDING_LOGINS
    assert await door.check_password("sécret")


async def test_idle_connections_time_out_and_free_their_slots(
    monkeypatch: pytest.MonkeyPatch, refusing_address: str
) -> None:
    monkeypatch.setattr(server, "MAX_CONNECTIONS", 4)
    has_read = asyncio.Event()
    data_received = server._Connection.data_received

    def note_data(connection: server._Connection, data: bytes) -> None:
        data_received(connection, data)
        has_read.set()

    monkeypatch.setattr(server._Connection, "data_received", note_data)
    loop = asyncio.get_running_loop()
    async with site_of(refusing_address, password="secret") as url, AsyncClient(timeout=None) as browser:
        with monkeypatch.context() as frozen:
            now = loop.time()
            frozen.setattr(loop, "time", lambda: now)
            place = urlsplit(url)
            silent = [await asyncio.open_connection(place.hostname, place.port) for _ in range(3)]
            silent[-1][1].write(b"GET /login HTTP/1.1\r\nHost: ")
            await has_read.wait()  # Closing a socket that has unread data would reset the connection.
            now += 9.9
            assert (await browser.get(f"{url}/login")).status_code == 503
            now += 0.2
            for reader, writer in silent:
                assert await reader.read() == b""
                writer.close()
            for _ in range(2):
                assert (await browser.get(f"{url}/login")).status_code == 200
