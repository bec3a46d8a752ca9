"""Runs TCP proxies between brokers that can block traffic from one node to another.

    python -m tests.robustness.links

There is one proxy for each inter-broker and controller listener. The process reads one JSON command per line from
standard input and prints a line when the command is done:

    {"do": "route", "node": 1, "listen": 1234, "to": 5678}   add a proxy for a listener of node 1
    {"do": "close", "node": 1}                               stop listening, but keep existing connections
    {"do": "open", "node": 1}                                listen again
    {"do": "cut", "from": 1, "to": 2}                        hold back traffic in that direction
    {"do": "heal", "reset": false}                           resume traffic, or reset all connections

The client ID of the first request (`raft-1`, `broker-1`, `broker-1-fetcher`) identifies the source node. A cut is
silent: connections stay open, and both data and disconnects are delivered after healing.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import sys
from collections.abc import Iterable
from typing import Any

HOST = "127.0.0.1"
CHUNK = 1 << 16
CLIENT_ID_AT = 12
_NODE = re.compile(rb"(?:raft|broker)-(\d+)")


class Network:
    """The proxies of all nodes."""

    def __init__(self) -> None:
        self.routes: dict[int, dict[int, int]] = {}
        self._servers: dict[int, list[asyncio.Server]] = {}
        self._cuts: set[tuple[int, int]] = set()
        self._healed = asyncio.Event()
        self._healed.set()
        self._writers: set[asyncio.StreamWriter] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    async def command(self, command: dict[str, Any]) -> None:
        """Execute one command."""
        match command["do"]:
            case "route":
                self.routes.setdefault(command["node"], {})[command["listen"]] = command["to"]
                await self._listen(command["node"], [command["listen"]])
            case "open":
                await self._listen(command["node"], self.routes[command["node"]])
            case "close":
                for server in self._servers.pop(command["node"], []):
                    server.close()
            case "cut":
                self._cuts.add((command["from"], command["to"]))
                self._healed.clear()
            case "heal":
                self._cuts.clear()
                self._healed.set()
                if command["reset"]:
                    for writer in list(self._writers):
                        writer.transport.abort()
            case unknown:
                raise ValueError(f"no such command: {unknown}")

    async def _listen(self, node: int, ports: Iterable[int]) -> None:
        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            port = writer.get_extra_info("sockname")[1]
            task = asyncio.get_running_loop().create_task(self._carry(node, port, reader, writer))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

        standing = self._servers.setdefault(node, [])
        known = {server.sockets[0].getsockname()[1] for server in standing}
        for port in ports:
            if port not in known:
                standing.append(await asyncio.start_server(accept, HOST, port, reuse_address=True))

    async def _carry(self, node: int, port: int, caller: asyncio.StreamReader, to_caller: asyncio.StreamWriter) -> None:
        to_node = None
        try:
            from_node, to_node = await asyncio.open_connection(HOST, self.routes[node][port])
            self._writers |= {to_caller, to_node}
            first = await caller.read(CHUNK)
            source = _caller(first)
            async with asyncio.TaskGroup() as both:
                both.create_task(self._pump(source, node, caller, to_node, first))
                both.create_task(self._pump(node, source, from_node, to_caller))
        except* (OSError, RuntimeError):
            pass  # One side disconnected, or `heal` reset the connection.
        finally:
            for writer in (to_caller, to_node):
                if writer is not None:
                    self._writers.discard(writer)
                    writer.close()  # Buffered data is still delivered.

    async def _pump(
        self, source: int, target: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, first: bytes = b""
    ) -> None:
        data = first
        while True:
            while (source, target) in self._cuts:
                await self._healed.wait()
            if data:
                writer.write(data)
                await writer.drain()
            data = await reader.read(CHUNK)
            if not data:
                while (source, target) in self._cuts:
                    await self._healed.wait()
                raise ConnectionResetError("the peer closed the connection")


def _caller(first: bytes) -> int:
    """Return the ID of the node that sent this first request, or 0 for any other client."""
    found = _NODE.match(first, CLIENT_ID_AT + 2)
    return int(found[1]) if found else 0


async def main() -> None:
    """Execute commands until standard input closes."""
    loop = asyncio.get_running_loop()
    network = Network()
    commands = asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(commands), sys.stdin)
    while line := await commands.readline():
        await network.command(json.loads(line))
        sys.stdout.write("done\n")
        sys.stdout.flush()


if __name__ == "__main__":
    import uvloop

    with contextlib.suppress(KeyboardInterrupt):
        uvloop.run(main())
