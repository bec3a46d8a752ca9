"""The connection pool."""

from __future__ import annotations

from functools import partial

from blumfeld.rpc.connection_pool import AddressPool, ConnectionPool
from blumfeld.rpc.node_client import NodeClient
from tests.cluster.peers import listening
from tests.rpc.samples import ENV, FETCH, LIST, peer


async def test_requests_to_one_address_share_a_connection() -> None:
    async with listening(peer()) as node:
        pool = AddressPool(ENV)
        await pool.send("127.0.0.1", node.port, FETCH, timeout_ms=30_000)
        await pool.send("127.0.0.1", node.port, LIST, timeout_ms=30_000)
        assert len(node.transports) == 1
        pool.close()
        assert [connection.connected for connection in pool] == [False]


async def test_connections_follow_the_addresses_of_their_nodes() -> None:
    async with listening(peer()) as old, listening(peer()) as new:
        addresses = {1: ("127.0.0.1", old.port)}
        pool = ConnectionPool(addresses.get, partial(NodeClient, ENV))
        first = pool.get(1)
        await first.connect()
        pool.close_stale()
        assert (pool.get(1), first.connected, pool.get(2)) == (first, True, None)

        addresses[1] = "127.0.0.1", new.port
        second = pool.get(1)
        await second.connect()
        assert (first.connected, second.port) == (False, new.port)

        del addresses[1]
        pool.close_stale()
        assert (second.connected, list(pool), pool.get(1)) == (False, [], None)
