"""Checks the partition assignment of a consumer group."""

from __future__ import annotations

from collections.abc import Sequence

from tests.interop.clients.interface import Member

PARTITIONS = 3


def owned_once(members: Sequence[Member], topic: str) -> bool:
    """Return whether every partition is assigned to exactly one member."""
    owned = [tp for member in members for tp in member.assignment()]
    return sorted(owned) == [(topic, p) for p in range(PARTITIONS)]
