"""Resolver: which results of a lookup serve later connection attempts."""

import asyncio

import pytest

from blumfeld.env import resolver
from blumfeld.env.resolver import SLOW_RESULT_TTL_S, Resolver, UnknownHost
from blumfeld.testing.simulation import Universe

CONNECT_TIMEOUT_S = 5


class NameServer:
    """Replaces the lookup threads. It knows one address, or none."""

    def __init__(self):
        self.delay_s = 0.0
        self.address = "192.0.2.1"

    async def look_up(self):
        await asyncio.sleep(self.delay_s)
        if self.address is None:
            raise UnknownHost("kafka")
        return [self.address]


@pytest.fixture
def server(monkeypatch):
    server = NameServer()
    monkeypatch.setattr(resolver, "run_in_daemon_thread", lambda work, name: asyncio.ensure_future(server.look_up()))
    return server


@pytest.fixture
def run():
    universe = Universe(seed=1)
    yield lambda main: universe.run(main, limit_s=600)
    universe.close()


async def attempt(names):
    async with asyncio.timeout(CONNECT_TIMEOUT_S):
        return await names.addresses("kafka")


@pytest.mark.parametrize("delay_s", [5.1, 10.1, 28])
@pytest.mark.parametrize("backoff_s", [0.1, 6])
def test_slow_result_serves_the_next_attempts_until_it_expires(server, run, delay_s, backoff_s):
    async def main():
        names = Resolver()
        server.delay_s = delay_s
        with pytest.raises(TimeoutError):
            await attempt(names)
        await asyncio.sleep(delay_s - CONNECT_TIMEOUT_S + backoff_s)
        assert await attempt(names) == ["192.0.2.1"]
        assert await attempt(names) == ["192.0.2.1"]

        server.delay_s, server.address = 0, "192.0.2.2"
        await asyncio.sleep(SLOW_RESULT_TTL_S)
        assert await attempt(names) == ["192.0.2.2"]

    run(main())


def test_quick_result_is_not_kept(server, run):
    async def main():
        names = Resolver()
        await attempt(names)
        server.address = "192.0.2.2"
        assert await attempt(names) == ["192.0.2.2"]

    run(main())


def test_slow_failure_is_not_kept(server, run):
    async def main():
        names = Resolver()
        server.delay_s, server.address = 3, None
        with pytest.raises(UnknownHost):
            await attempt(names)
        server.address = "192.0.2.2"
        assert await attempt(names) == ["192.0.2.2"]

    run(main())
