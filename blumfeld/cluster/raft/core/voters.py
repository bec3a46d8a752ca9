"""Replica keys, voters and voter sets.

A replica is identified by its node id and the id of the directory that holds its log (KIP-853). A node whose disk was
replaced is a different replica, so its votes and fetches do not count for the old one. In a static voter set
(kraft.version 0), directory ids are unknown and match any directory.

Invariant: voter sets are immutable. The current set is the last one in the log, whether or not it is committed, so it
changes with appends and truncations.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from blumfeld.protocol.primitives import ZERO_UUID


class ReplicaKey(NamedTuple):
    """The node id and directory id of a replica. The directory id is ZERO_UUID if it is unknown."""

    id: int
    directory_id: bytes = ZERO_UUID


class Endpoint(NamedTuple):
    """The listener name, host and port of a node."""

    name: str
    host: str
    port: int


def pick_endpoint(endpoints: tuple[Endpoint, ...], listener: str) -> Endpoint:
    """Return the endpoint of `listener`, or the first endpoint if none matches."""
    return next((end for end in endpoints if end.name == listener), endpoints[0])


class Voter(NamedTuple):
    """One voter: its key, its controller endpoints and the kraft.version range it supports."""

    key: ReplicaKey
    endpoints: tuple[Endpoint, ...]
    min_version: int = 0
    max_version: int = 1

    @property
    def id(self) -> int:
        return self.key.id


class VoterSet:
    """An immutable set of voters, by node id."""

    __slots__ = ("_voters",)

    def __init__(self, voters: Iterable[Voter] = ()) -> None:
        self._voters = {voter.key.id: voter for voter in sorted(voters)}

    def __iter__(self) -> Iterator[Voter]:
        return iter(self._voters.values())

    def __len__(self) -> int:
        return len(self._voters)

    def __contains__(self, key: ReplicaKey) -> bool:
        """Return whether the replica is a voter. A voter with an unknown directory id matches any directory."""
        voter = self._voters.get(key.id)
        return voter is not None and voter.key.directory_id in (ZERO_UUID, key.directory_id)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, VoterSet) and self._voters == other._voters

    def __hash__(self) -> int:
        return hash(tuple(self._voters.values()))

    def __repr__(self) -> str:
        return f"VoterSet({list(self._voters.values())})"

    @property
    def ids(self) -> frozenset[int]:
        return frozenset(self._voters)

    @property
    def text(self) -> str:
        """The voters' ids and addresses, formatted for log messages."""
        return ", ".join(f"{voter.id} at {end.host}:{end.port}" for voter in self for end in voter.endpoints[:1])

    @property
    def majority(self) -> int:
        """The number of voters that form a majority."""
        return len(self._voters) // 2 + 1

    def get(self, node_id: int) -> Voter | None:
        return self._voters.get(node_id)

    def peers_of(self, node_id: int, listener: str) -> dict[int, Endpoint]:
        """Return the endpoint at which a node that uses `listener` reaches each other voter, by voter id."""
        others = (voter for voter in self if voter.id != node_id and voter.endpoints)
        return {voter.id: pick_endpoint(voter.endpoints, listener) for voter in others}

    def is_only(self, key: ReplicaKey) -> bool:
        """Return whether the replica is the only voter."""
        return len(self._voters) == 1 and key in self

    def with_voter(self, voter: Voter) -> VoterSet:
        """Return a copy of the set with `voter` added, replacing any voter with the same node id."""
        return VoterSet({**self._voters, voter.key.id: voter}.values())

    def without(self, node_id: int) -> VoterSet:
        """Return a copy of the set without the voter that has this node id."""
        return VoterSet(voter for voter in self if voter.id != node_id)


NO_VOTERS = VoterSet()
