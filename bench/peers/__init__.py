"""Provides the broker implementations to compare: Blumfeld, and Apache Kafka if Java is available."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from functools import partial

from bench.peers.kafka import KafkaPeer, why_unavailable
from bench.peers.ours import BlumfeldPeer
from bench.peers.peer import MakePeer

OURS = BlumfeldPeer.name


def peers(*, alone: bool, properties: Mapping[str, str] | None = None) -> dict[str, MakePeer]:
    """Return a factory for each peer by name, Blumfeld first. With `alone`, omit Apache Kafka."""
    found: dict[str, MakePeer] = {BlumfeldPeer.name: partial(BlumfeldPeer, properties=properties)}
    if not alone:
        reason = why_unavailable()
        if reason is None:
            found[KafkaPeer.name] = partial(KafkaPeer, properties=properties)
        else:
            print(f"Skipping {KafkaPeer.name}: {reason}", file=sys.stderr)
    return found
