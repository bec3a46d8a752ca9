"""The input types and the generator protocol of server-side assignors."""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Mapping
from typing import NamedTuple, TypeAlias

from blumfeld.coordinator.group.modern.group import Assignment


class MemberSpec(NamedTuple):
    """The assignor's input for one member."""

    topic_ids: Collection[bytes]
    """The distinct IDs of the existing topics that the member subscribes to."""
    target: Assignment
    """The member's previous target assignment."""
    instance_id: str | None = None


class GroupSpec(NamedTuple):
    """The assignor's input for a group."""

    members: Mapping[str, MemberSpec]
    partition_counts: Mapping[bytes, int]
    """The partition count of every subscribed topic."""
    is_homogeneous: bool


AssignorRun: TypeAlias = Generator[None, None, dict[str, Assignment]]
Assignor: TypeAlias = Callable[[GroupSpec], AssignorRun]

STEPS_BETWEEN_YIELDS = 1_000
"""The number of members or partitions that an assignor processes before it lets other requests run.

That much work takes less than a millisecond.
"""


def run_to_completion(assigning: AssignorRun) -> dict[str, Assignment]:
    """Run an assignor to completion and return the assignment."""
    while True:
        try:
            next(assigning)
        except StopIteration as done:
            result: dict[str, Assignment] = done.value
            return result
