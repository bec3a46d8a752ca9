"""`run(port=...)` waits for a port of localhost. The sockets are fakes."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from blumfeld.testing import ServiceFailed
from blumfeld.testing.services import readiness, sharing
from tests.testing.services.fakes import TIMEOUT_S, fake_world

ADDRESS = ("127.0.0.1", 8000)


@pytest.fixture
def listeners(monkeypatch):
    """The addresses that accept a connection, each with the local address that the client then gets."""
    found = {}

    class Socket:
        def settimeout(self, timeout_s):
            self.timeout_s = timeout_s

        def connect_ex(self, address):
            assert 0 < self.timeout_s < 1
            self.getpeername, self.getsockname = lambda: address, lambda: found.get(address)
            return 0 if address in found else 111

    monkeypatch.setattr(readiness, "socket", SimpleNamespace(socket=lambda family: nullcontext(Socket())))
    return found


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_a_first_start_needs_a_closed_port_and_a_restart_waits_for_that(listeners, host):
    with fake_world() as world:
        world.on_launch = lambda _: world.after(2, lambda: listeners.update({(host, 8000): "client"}))
        world.run(port=8000)
        with pytest.raises(RuntimeError, match="accepts connections before"):
            world.run(port=8000)
        assert (sharing.begin_test(), world.now_s, len(world.processes)) == ([], 2, 1)
        world.process.exit(0)
        world.after(3, listeners.clear)
        assert (sharing.begin_test(), world.now_s) == ([], 7)


def test_both_conditions_share_one_limit_and_a_connection_to_itself_does_not_count(listeners):
    listeners[ADDRESS] = ADDRESS
    with fake_world() as world:
        world.on_launch = lambda process: world.after(4, process.consume)
        with pytest.raises(TimeoutError, match="listens on port 8000: neither"):
            world.run("orders", port=8000)
        assert world.now_s == TIMEOUT_S


def test_a_program_that_quits_before_it_listens_has_failed(listeners):
    with fake_world() as world:
        world.on_launch = lambda process: process.exit(0)
        with pytest.raises(ServiceFailed, match="code 0 before it was listening on port 8000"):
            world.run(port=8000)
