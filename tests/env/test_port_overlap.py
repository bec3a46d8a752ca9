"""Tests that a port is busy if another program holds it on an overlapping address, with fake macOS sockets."""

from __future__ import annotations

import asyncio
import errno
import socket
from contextlib import AbstractContextManager
from types import SimpleNamespace

import pytest

from blumfeld.env import port_overlap
from blumfeld.env.net import RealNetwork
from blumfeld.env.platform import system
from blumfeld.launch.processes.console import open_socket
from blumfeld.node.errors import StartError
from blumfeld.node.ports import free_port, is_free


@pytest.fixture
def held(monkeypatch):
    """The addresses of other programs, on a system that refuses only a bind to an identical address."""
    addresses = {}

    class Probe(AbstractContextManager):  # has no `connect` and no `listen`
        def __init__(self, family, kind):
            pass

        def __exit__(self, *exc):
            pass

        def setsockopt(self, *option):
            pass

        def bind(self, address):
            if address in addresses:
                raise OSError(addresses[address], "cannot bind")

    monkeypatch.setattr(system, "ALLOWS_OVERLAPPING_BINDS", True)
    monkeypatch.setattr(port_overlap, "socket", SimpleNamespace(**{**vars(socket), "socket": Probe}))
    return addresses


@pytest.mark.parametrize("wildcard", ["0.0.0.0", "::"])
async def test_loopback_port_is_busy_while_another_program_holds_the_wildcard(held, wildcard):
    port = free_port("127.0.0.1")
    held[wildcard, port] = errno.EADDRINUSE
    assert not is_free("127.0.0.1", port)
    with pytest.raises(OSError, match="cannot bind") as failure:
        await RealNetwork().listen("127.0.0.1", port, asyncio.Protocol)
    assert failure.value.errno == errno.EADDRINUSE
    with pytest.raises(StartError, match=f"Port {port} on 127.0.0.1 is in use"):
        open_socket("127.0.0.1", port)
    with open_socket("127.0.0.1", None, default_port=port) as fallback:
        assert fallback.getsockname()[1] != port


@pytest.mark.parametrize(("host", "other"), [("", "127.0.0.1"), ("", "::1"), ("0.0.0.0", "127.0.0.1"), ("::1", "::")])
def test_other_overlapping_addresses_are_busy(held, host, other):
    held[other, 9092] = errno.EADDRINUSE
    with pytest.raises(OSError, match="cannot bind"):
        port_overlap.check_no_overlap(host, 9092)


async def test_port_is_free_if_ipv6_is_disabled_or_only_another_specific_address_is_held(held):
    port = free_port("127.0.0.1")
    held.update({("::", port): errno.EAFNOSUPPORT, ("127.0.0.2", port): errno.EADDRINUSE})
    assert is_free("127.0.0.1", port)
    listener = await RealNetwork().listen("127.0.0.1", port, asyncio.Protocol)
    assert listener.port == port
    await listener.close()


def test_own_ipv6_listener_may_share_the_port(held):
    held["::", 9092] = errno.EADDRINUSE
    port_overlap.check_no_overlap("127.0.0.1", 9092, owns_ipv6_wildcard=True)
    held["0.0.0.0", 9092] = errno.EADDRINUSE
    with pytest.raises(OSError, match="cannot bind"):
        port_overlap.check_no_overlap("127.0.0.1", 9092, owns_ipv6_wildcard=True)
