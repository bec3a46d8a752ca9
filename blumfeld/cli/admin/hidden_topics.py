"""Warn that a command leaves out topics, because the user may not describe them."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from blumfeld.client.admin.gap_list import first_names
from blumfeld.client.admin.rights import denied_topics, known_hidden_topics
from blumfeld.env.printable import warn

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


async def warn_if_denied(cluster: ClusterClient, pattern: str) -> None:
    """Warn if a pattern that has matched nothing is the name of a topic that the user may not describe."""
    if re.fullmatch(r"[\w.-]{1,249}", pattern) and await denied_topics(cluster, [pattern]):
        warn(f"topic {pattern} may exist, but the user is not authorized to describe it.")


async def warn_of_hidden_topics(cluster: ClusterClient) -> None:
    """Warn if a command that applies to all topics cannot see all of them."""
    if hidden := await known_hidden_topics(cluster):
        warn(f"the command omits the topics that the user is not authorized to describe: {first_names(hidden)}.")
