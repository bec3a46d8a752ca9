"""Warn that a command leaves out topics, because the user may not describe them."""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.client.admin.gap_list import first_names
from blumfeld.client.admin.gaps import LAST_REQUEST_TIMEOUT_MS
from blumfeld.client.admin.rights import denied_topics, hidden_topics_of, is_cluster_denied, may_have_authorizer
from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.env.printable import warn
from blumfeld.protocol.errors import ProtocolError

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


async def warn_if_denied(cluster: ClusterClient, pattern: str) -> None:
    """Warn if a pattern that has matched nothing is the name of a topic that the user may not describe."""
    if re.fullmatch(r"[\w.-]{1,249}", pattern) and await denied_topics(cluster, [pattern]):
        warn(f"topic {pattern} may exist, but the user is not authorized to describe it.")


async def warn_of_hidden_topics(cluster: ClusterClient) -> None:
    """Warn if a command that applies to all topics cannot see all of them."""
    if await is_cluster_denied(cluster):
        warn("the command omits any topics that the user is not authorized to describe.")
        return
    if not await may_have_authorizer(cluster):
        return
    hidden: set[str] = set()
    once = cluster.with_timeouts(0, LAST_REQUEST_TIMEOUT_MS)

    async def ask(broker: int) -> None:
        with suppress(ClientError, NodeConnectionError, ProtocolError):
            hidden.update(await hidden_topics_of(once, broker))

    with suppress(ClientError, NodeConnectionError):  # an outage must not stop the command that repairs it
        await asyncio.gather(*(ask(broker.node_id) for broker in (await once.metadata([])).brokers))
    if hidden:
        names = first_names(sorted(hidden))
        warn(f"the command omits the topics that the user is not authorized to describe: {names}.")
