"""The cases of the accident matrix. A case's name identifies it on the command line."""

from __future__ import annotations

from itertools import product
from typing import NamedTuple

WIPE, DELETE, FLIP_LOG, FLIP_METADATA = "wipe", "delete", "fliplog", "flipmeta"
DAMAGES = (WIPE, DELETE, FLIP_LOG, FLIP_METADATA)
"""The volume is wiped, a partition directory is deleted, or a bit flips in a partition log or in the metadata log."""
TOGETHER, DAMAGED_FIRST, DAMAGED_LAST, ONE_BY_ONE = "together", "damagedfirst", "damagedlast", "onebyone"


class Case(NamedTuple):
    """Of three nodes, `stopped` are stopped and `damaged` of those are damaged. The seed chooses which."""

    voters: str
    ending: str
    stopped: int
    damaged: int
    damage: str
    order: str

    @property
    def name(self) -> str:
        return f"{self.voters}-{self.ending}{self.stopped}-{self.damage}{self.damaged}-{self.order}"

    @property
    def loses_quorum(self) -> bool:
        """Whether a majority of the voters loses its metadata."""
        return self.damaged > 1 and self.damage in (WIPE, FLIP_METADATA)


def _orders(stopped: int, damaged: int) -> tuple[str, ...]:
    if stopped == 1:
        return (TOGETHER,)
    return (TOGETHER, ONE_BY_ONE) if stopped == damaged else (TOGETHER, DAMAGED_FIRST, DAMAGED_LAST)


def all_cases() -> dict[str, Case]:
    """Return every case in which each partition keeps a complete replica, by name.

    If all three nodes are damaged, each loses a different partition.
    """
    cases = [
        Case(voters, ending, stopped, damaged, damage, order)
        for voters, ending, stopped, damage in product(("static", "dynamic"), ("stop", "kill"), (1, 2, 3), DAMAGES)
        for damaged in range(1, stopped + 1)
        if damaged < 3 or damage in (DELETE, FLIP_LOG)
        for order in _orders(stopped, damaged)
    ]
    return {case.name: case for case in cases}
