"""The proxy between a client and a server that the test plays itself."""

import errno
import socket
from contextlib import ExitStack, closing, suppress
from unittest.mock import Mock

import pytest

from blumfeld.checks.crash.dependencies.proxy import UNAVAILABLE, Proxy
from blumfeld.checks.crash.dependencies.traffic import Request, Trap
from tests.helpers.waiting import DEFAULT_TIMEOUT_S, wait_until

POST = b"POST /charges HTTP/1.1\r\nContent-Length: 2\r\n\r\n"


class ProxyHarness:
    def __init__(self, cleanup):
        self._own = cleanup.enter_context
        self.proxy = self._own(closing(Proxy()))
        self.servers = {name: self._own(socket.create_server(("127.0.0.1", 0))) for name in ("db", "api")}
        self._ports = {name: self.proxy.listen(name, *server.getsockname()) for name, server in self.servers.items()}

    def client(self, name="db"):
        return self._own(socket.create_connection(("127.0.0.1", self._ports[name]), DEFAULT_TIMEOUT_S))

    def connect(self, name="db"):
        """Return both ends of a new connection."""
        return self.client(name), self._own(self.servers[name].accept()[0])


@pytest.fixture
def proxy_harness():
    with ExitStack() as cleanup:
        yield ProxyHarness(cleanup)


def deliver(sender, receiver, data):
    sender.sendall(data)
    assert receiver.recv(1000) == data


def exchange(client, server, *requests):
    for request in requests:
        deliver(client, server, request)
        deliver(server, client, b"ok")


def rest(end):
    """Return what arrives until the connection ends."""
    data = b""
    with suppress(ConnectionError):
        while chunk := end.recv(1000):
            data += chunk
    return data


def test_a_request_lasts_until_the_server_speaks(proxy_harness):
    trap, (client, server) = proxy_harness.proxy.arm(Trap("hold")), proxy_harness.connect()
    deliver(server, client, b"greeting")
    deliver(client, server, b"one")
    exchange(client, server, b"pipeline", b"next")
    exchange(*proxy_harness.connect(), b"other")
    exchange(*proxy_harness.connect("api"), b"x")
    assert (trap.sizes("db"), trap.sizes("api"), trap.hit) == ((3, 4, 5), (1,), None)


def test_a_held_request_never_arrives_but_the_end_of_its_connection_does(proxy_harness):
    trap, (client, server) = proxy_harness.proxy.arm(Trap("hold", {"db": 2})), proxy_harness.connect()
    exchange(client, server, b"begin")
    client.sendall(b"insert")
    assert wait_until(lambda: trap.hit).request == Request("db", 6)
    exchange(*proxy_harness.connect(), b"select")
    assert not trap.is_abandoned
    client.close()
    assert rest(server) == b""
    server.close()
    wait_until(lambda: trap.is_abandoned)


def test_an_outage_ends_all_connections_of_one_dependency_until_the_trap_is_replaced(proxy_harness):
    first, second, api = proxy_harness.connect(), proxy_harness.connect(), proxy_harness.connect("api")
    proxy_harness.proxy.arm(Trap("fail", {"db": 1, "api": 1}))
    first[0].sendall(b"insert")
    assert [rest(end) for end in (*first, *second)] == [b""] * 4
    assert rest(proxy_harness.client()) == b""
    exchange(*api, b"unaffected")
    proxy_harness.proxy.arm(Trap("fail"))
    exchange(*proxy_harness.connect(), b"insert")


def test_an_http_server_fails_with_503_also_if_the_body_comes_late(proxy_harness):
    proxy_harness.proxy.arm(Trap("fail", {"api": 1}))
    for _ in range(2):
        client, server = proxy_harness.connect("api")
        client.sendall(POST)
        assert rest(client) == UNAVAILABLE
        client.sendall(b"{}")
        client.close()
        assert rest(server) == b""


def test_a_reply_is_lost_once_and_only_after_the_whole_request(proxy_harness):
    proxy_harness.proxy.arm(Trap("lose-reply", {"api": 1}))
    client, server = proxy_harness.connect("api")
    deliver(client, server, POST)
    deliver(client, server, b"{}")
    server.sendall(b"ok")
    assert rest(client) == b""
    exchange(*proxy_harness.connect("api"), POST)


def test_only_the_routine_request_after_real_work_is_counted(proxy_harness):
    worker, poller = proxy_harness.connect(), proxy_harness.connect()
    exchange(*poller, b"handshake", b"ping", b"commit", b"ping", b"commit")
    proxy_harness.proxy.learn_routine(0.0)
    trap = proxy_harness.proxy.arm(Trap("hold"))
    exchange(*worker, b"ping", b"insert it")
    exchange(*poller, b"ping", b"commit")
    exchange(*worker, b"commit", b"ping")
    assert trap.sizes("db") == (9, 6)


def test_a_disarmed_trap_does_not_fire(proxy_harness):
    proxy_harness.proxy.disarm(proxy_harness.proxy.arm(Trap("fail", {"db": 1})))
    exchange(*proxy_harness.connect(), b"insert")


def test_a_client_that_has_closed_its_half_gets_the_reply(proxy_harness):
    client, server = proxy_harness.connect()
    client.sendall(b"select")
    client.shutdown(socket.SHUT_WR)
    assert rest(server) == b"select"
    deliver(server, client, b"rows")


def test_a_reset_ends_the_connections_and_the_trap(proxy_harness):
    ends = proxy_harness.connect()
    proxy_harness.proxy.arm(Trap("fail", {"db": 1}))
    proxy_harness.proxy.reset()
    assert list(map(rest, ends)) == [b"", b""]
    exchange(*proxy_harness.connect(), b"insert")


def test_a_server_that_does_not_run_is_named(proxy_harness):
    port = proxy_harness.servers["db"].getsockname()[1]
    proxy_harness.servers["db"].close()
    assert rest(proxy_harness.client()) == b""
    assert proxy_harness.proxy.errors["db"].startswith(f"cannot connect to 127.0.0.1:{port}")


def test_a_fixed_port_is_checked_for_overlapping_listeners(monkeypatch):
    check = Mock(side_effect=OSError(errno.EADDRINUSE, "in use"))
    monkeypatch.setattr("blumfeld.checks.crash.dependencies.proxy.check_no_overlap", check)
    with closing(Proxy()) as proxy, pytest.raises(OSError, match="in use"):
        proxy.listen("db", "127.0.0.1", 5432, own_port=15432)
    check.assert_called_once_with("127.0.0.1", 15432)


def test_a_released_request_arrives_and_its_connection_goes_on(proxy_harness):
    trap, (client, server) = proxy_harness.proxy.arm(Trap("hold", {"db": 1})), proxy_harness.connect()
    client.sendall(b"insert")
    wait_until(lambda: trap.hit)
    proxy_harness.proxy.release()
    assert server.recv(1000) == b"insert"
    deliver(server, client, b"ok")
    exchange(client, server, b"commit")


@pytest.mark.parametrize(("limit", "received"), [(6, b"insert"), (5, b"")])
def test_a_release_closes_the_connection_of_a_request_that_was_too_large_to_keep(
    proxy_harness, monkeypatch, limit, received
):
    monkeypatch.setattr("blumfeld.checks.crash.dependencies.proxy.MAX_HELD_BYTES", limit)
    trap, (client, server) = proxy_harness.proxy.arm(Trap("hold", {"db": 1})), proxy_harness.connect()
    client.sendall(b"insert")
    wait_until(lambda: trap.hit)
    proxy_harness.proxy.release()
    assert server.recv(1000) == received


def test_a_release_drops_a_request_that_its_client_has_abandoned(proxy_harness):
    proxy_harness.proxy.arm(Trap("hold", {"db": 1}))
    client, server = proxy_harness.connect()
    client.sendall(b"insert")
    client.shutdown(socket.SHUT_WR)
    assert rest(server) == b""
    proxy_harness.proxy.release()
    assert rest(client) == b""
