"""The hint that `blumfeld produce` prints if it sends plain data to a topic that has a schema."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import click

from blumfeld.cli.registry_discovery import find_registry
from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.env.threads import run_in_daemon_thread
from blumfeld.protocol.errors import ProtocolError
from blumfeld.schemas.wire_format import PARTS, read_frame

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.producing import Message

WAIT_S: Final = 3.0
"""How long the command waits for the lookup after it has sent all records."""


class SchemaHint:
    """A lookup in the cluster's own registry. It runs while records are sent, and never makes the command fail."""

    def __init__(self, cluster: ClusterClient, topic: str) -> None:
        self._cluster = cluster
        self._topic = topic
        self._lookup: asyncio.Task[None] | None = None

    def observe(self, message: Message) -> None:
        """Start the lookup at the first message that has a key or value without a schema ID."""
        if self._lookup is None:
            data = {part: getattr(message, part) for part in PARTS}
            parts = [p for p in PARTS if data[p] is not None and not read_frame(data[p], p, message.headers)]
            if parts:
                self._lookup = asyncio.create_task(self._look_up(parts))

    async def close(self, *, waits: bool) -> None:
        """End the lookup. With `waits`, give it a short time to finish first."""
        if self._lookup is not None:
            try:
                await asyncio.wait([self._lookup], timeout=WAIT_S if waits else 0)
            finally:
                self._lookup.cancel()

    async def _look_up(self, parts: list[str]) -> None:
        with suppress(ClientError, NodeConnectionError, ProtocolError, click.ClickException):
            if (registry := await find_registry(self._cluster)) is None:
                return
            from blumfeld.schemas.registry_client import RegistryError

            client = registry.create_client()
            for part in parts:
                subject = f"{self._topic}-{part}"
                with suppress(RegistryError):
                    await run_in_daemon_thread(partial(client.versions, subject), "registry")
                    fix = f"To encode them, add --registry {registry.url}"
                    click.echo(f"Hint: the subject {subject} exists, but {part}s are sent unencoded. {fix}", err=True)
                    return
