"""The interfaces between a consumer and a rebalance protocol, such as `ClassicMembership`.

A protocol runs in its own task, joins the group and sends heartbeats. It never changes the assignment directly: it asks
the consumer to do so and waits until the consumer has finished.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple, Protocol

from blumfeld.protocol.errors import ErrorCode

Partition = tuple[str, int]
"""A topic name and a partition index."""


class Member(NamedTuple):
    """The member identity sent with offset commits, which lets the coordinator fence former members (KIP-447)."""

    member_id: str = ""
    generation: int = -1
    """The generation ID, or the member epoch in a KIP-848 group."""
    instance_id: str | None = None


NO_MEMBER = Member()


class RebalanceListener(Protocol):
    """The consumer side of a rebalance, which applies assignment changes."""

    @property
    def owned(self) -> frozenset[Partition]:
        """The partitions that the consumer is reading or may still commit offsets for."""
        ...

    async def revoke(self, partitions: Collection[Partition]) -> None:
        """Revoke partitions. The member owns them, and may commit their offsets, until this call returns."""
        ...

    async def lose(self, partitions: Collection[Partition]) -> None:
        """Drop partitions that another member may already own. Their offsets can no longer be committed."""
        ...

    async def assign(self, partitions: Collection[Partition]) -> None:
        """Add partitions to the assignment."""
        ...


class Membership(Protocol):
    """The membership of one consumer in a group, implemented for one rebalance protocol."""

    @property
    def member(self) -> Member:
        """The member ID and generation for offset commits, or NO_MEMBER before the first join.

        The ID and generation are kept after the member is removed from the group, so that the coordinator rejects the
        member's later commits.
        """
        ...

    async def run(self, listener: RebalanceListener) -> None:
        """Take part in the group until cancelled. Raise ClientError on a fatal error."""
        ...

    def on_commit_error(self, member: Member, code: ErrorCode) -> bool:
        """Handle a failed offset commit that `member` sent, and return whether the error indicates a rebalance."""
        ...

    async def leave(self) -> None:
        """Leave the group. Call this after `run` has ended and the partitions have been revoked."""
        ...
