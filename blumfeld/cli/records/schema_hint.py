"""Notice plain data in a topic that has a schema, for the hint of `blumfeld produce` and the mark of `consume`.

Invariant: a lookup is bounded in time and never makes a command fail.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

import click

from blumfeld.cli.registry.registry_discovery import find_registry
from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.env.threads import run_in_daemon_thread
from blumfeld.protocol.errors import ProtocolError
from blumfeld.schemas.wire_format import PARTS, read_frame

if TYPE_CHECKING:
    from blumfeld.cli.registry.registry_options import RegistryOptions
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.consumer.consumer import Consumed
    from blumfeld.client.producing import Message

WAIT_S: Final = 3.0
"""The time limit of one lookup."""


def plain_parts(record: Message | Consumed) -> list[str]:
    """Return those of "key" and "value" that are not null and have no schema ID."""
    data = {part: getattr(record, part) for part in PARTS}
    return [part for part in PARTS if data[part] is not None and not read_frame(data[part], part, record.headers)]


class Subjects:
    """A cache of which subjects exist in `registry`, or else in the cluster's own registry."""

    def __init__(self, cluster: ClusterClient, registry: RegistryOptions | None = None) -> None:
        self._cluster = cluster
        self._is_usable = True
        self.registry = registry
        self.known: dict[str, bool] = {}

    def may_have(self, subject: str) -> bool:
        """Return False if `has` would do so without a lookup."""
        return self.known.get(subject, self._is_usable)

    async def has(self, subject: str) -> bool:
        """Return whether a subject is known to exist. After one failed lookup, no further requests are sent."""
        if subject not in self.known and self._is_usable:
            try:
                self.known[subject] = await asyncio.wait_for(self._look_up(subject), WAIT_S)
            except (ClientError, NodeConnectionError, ProtocolError, click.ClickException, TimeoutError):
                self._is_usable = False
        return self.known.get(subject, False)

    async def _look_up(self, subject: str) -> bool:
        self.registry = self.registry or await find_registry(self._cluster)
        if self.registry is None:
            self._is_usable = False
            return False
        from blumfeld.schemas.registry_client import RegistryError

        try:
            await run_in_daemon_thread(partial(self.registry.create_client().versions, subject), "registry")
        except RegistryError as error:
            self._is_usable = error.is_not_found
            return False
        return True


class SchemaHint:
    """The hint that `produce` prints before it sends the first plain key or value, if the topic has a schema for it."""

    def __init__(self, cluster: ClusterClient, topic: str, *, enabled: bool) -> None:
        self._subjects = Subjects(cluster)
        self._topic = topic
        self.is_pending = enabled

    async def check(self, message: Message) -> None:
        """Print the hint if it applies to `message`. Only the first message with plain data is looked up."""
        for part in plain_parts(message) if self.is_pending else ():
            self.is_pending, subject = False, f"{self._topic}-{part}"
            if await self._subjects.has(subject) and self._subjects.registry:
                fix = f"To encode them, add --registry {self._subjects.registry.url}"
                click.echo(f"Hint: the subject {subject} exists, but {part}s are sent unencoded. {fix}", err=True)
                return
