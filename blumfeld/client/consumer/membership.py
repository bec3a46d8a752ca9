"""What a consumer and a group protocol are to each other. One protocol is `classic_membership.py`'s.

A protocol runs by itself, joins, and keeps the member alive. It never takes partitions or gives them back behind the
consumer's back: it asks, and waits until the consumer says that it is done.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple, Protocol

from blumfeld.protocol.errors import ErrorCode

Partition = tuple[str, int]
"""A topic's name and a partition of it."""


class Member(NamedTuple):
    """On whose behalf a group's positions are committed, so that those who left the group are fenced (KIP-447)."""

    member_id: str = ""
    generation: int = -1
    """Or the member's epoch, in groups whose members have one (KIP-848)."""
    instance_id: str | None = None


NOBODY = Member()


class Owner(Protocol):
    """Who reads a member's partitions."""

    @property
    def owned(self) -> frozenset[Partition]:
        """The partitions that it reads, or still has something to commit for."""
        ...

    async def revoke(self, partitions: Collection[Partition]) -> None:
        """Give partitions back. Until this returns they are the member's, and it may commit for them."""
        ...

    async def lose(self, partitions: Collection[Partition]) -> None:
        """Forget partitions that may be somebody else's already: nothing can be committed for them."""
        ...

    async def assign(self, partitions: Collection[Partition]) -> None:
        """Take more partitions."""
        ...


class Membership(Protocol):
    """One member of one group, by one protocol."""

    @property
    def member(self) -> Member:
        """Who it is, or was last: who was expelled is then refused when it commits. NOBODY before it has joined."""
        ...

    async def run(self, owner: Owner) -> None:
        """Be a member, until cancelled. Raises ClientError where that is no longer possible."""
        ...

    def refused(self, member: Member, code: ErrorCode) -> bool:
        """A commit on behalf of `member` was refused; returns whether only because the group has gone on."""
        ...

    async def leave(self) -> None:
        """Leave the group, after `run` has ended and the owner has given its partitions back."""
        ...
