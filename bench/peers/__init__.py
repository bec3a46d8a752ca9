"""Provides the broker implementations to compare: Blumfeld, and Apache Kafka if Java is available."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from bench.peers.kafka import KafkaPeer, why_unavailable
from bench.peers.ours import BlumfeldPeer
from bench.peers.peer import MakePeer

OURS = BlumfeldPeer.name


def peers(
    *, alone: bool, properties: Mapping[str, str] | None = None, checkouts: Sequence[Path] = ()
) -> dict[str, MakePeer]:
    """Return a factory for each peer by name, Blumfeld first. With `alone`, omit Apache Kafka.

    Each of `checkouts` adds a peer that runs the Blumfeld in that directory.
    """
    found: dict[str, MakePeer] = {BlumfeldPeer.name: partial(BlumfeldPeer, properties=properties)}
    if not alone:
        reason = why_unavailable()
        if reason is None:
            found[KafkaPeer.name] = partial(KafkaPeer, properties=properties)
        else:
            print(f"Skipping {KafkaPeer.name}: {reason}", file=sys.stderr)
    for checkout in checkouts:
        found[f"{OURS} ({checkout.name})"] = partial(BlumfeldPeer, properties=properties, checkout=checkout)
    return found
