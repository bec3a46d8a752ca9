"""The membership of an in-memory node: whether it is a voter, and how many of its partitions it is still copying.

A node that restarts empty serves clients before it is a full member again. It reports its membership to its supervisor
in a file beside its ready file. It creates that file before the ready file, and rewrites it after each change. A node
with a data directory, or of an earlier release, writes none.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.env.platform import system
from blumfeld.node.private_files import write_atomically

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.metadata.topics import PartitionRegistration
    from blumfeld.cluster.raft.driver import VoterStatus

SUFFIX: Final = ".membership"


class Membership(NamedTuple):
    """The content of a node's membership file."""

    voters: Sequence[int]
    """The IDs of the current voters, as far as the node knows."""
    is_voter: bool = True
    """Whether the node is a committed voter."""
    awaits_vote: bool = False
    partitions_to_copy: int = 0
    """The number of partitions that the node is still copying from their leaders."""

    @property
    def lacking(self) -> str:
        """What keeps the node from being a full member, as the predicate of a sentence, or an empty string."""
        reasons = []
        if self.awaits_vote:
            reasons.append("is not a voter yet")
        if self.partitions_to_copy:
            reasons.append(f"is still copying {self.partitions_to_copy:,} of its partitions")
        return " and ".join(reasons)

    def write(self, ready_file: str) -> None:
        """Write the file that belongs to `ready_file` atomically. Raises OSError."""
        write_atomically(ready_file + SUFFIX, json.dumps(self._asdict()))

    @classmethod
    def read(cls, ready_file: str) -> Membership | None:
        """Read the file that belongs to `ready_file`, or return None if that is not possible."""
        try:
            with open(ready_file + SUFFIX, encoding="utf-8", opener=system.open_shared) as file:
                fields = json.load(file)
        except OSError:
            return None
        return cls(**{name: fields[name] for name in cls._fields if name in fields})  # a later release may add fields

    @staticmethod
    def remove_stale(ready_file: str) -> None:
        """Remove the file that an earlier process has left. Raises OSError."""
        with suppress(FileNotFoundError):
            system.remove(ready_file + SUFFIX)


class MembershipWatch:
    """Derives the `Membership` of a serving node from its Raft replica and the metadata, and reports each change.

    It follows only the replicas that were out of sync in `image`, each until it is in sync. A replica that falls behind
    later has not lost its records.
    """

    def __init__(self, node_id: int, image: MetadataImage, on_change: Callable[[Membership], None]) -> None:
        self._node_id = node_id
        self._on_change = on_change
        self._status: VoterStatus | None = None
        self._reported: Membership | None = None
        self._missing = {
            (topic_id, index): partition
            for topic_id, topic in image.topics.by_id.items()
            for index, partition in topic.partitions.items()
            if self._is_missing(partition)
        }

    def _is_missing(self, partition: PartitionRegistration) -> bool:
        own = self._node_id
        return own in partition.replicas and own not in partition.isr and own not in partition.adding_replicas

    def on_voter_status(self, status: VoterStatus) -> None:
        self._status = status
        self._report()

    def on_metadata(self, delta: MetadataDelta, image: MetadataImage) -> None:
        if delta.topics is None or not self._missing:
            return
        for topic_id, index in list(self._missing):
            topic = image.topics.by_id.get(topic_id)
            if topic is not None and self._is_missing(topic.partitions[index]):
                self._missing[topic_id, index] = topic.partitions[index]
            else:
                del self._missing[topic_id, index]
        self._report()

    def _report(self) -> None:
        status = self._status
        assert status is not None, "the Raft replica reports first"
        with_leader = sum(partition.leader >= 0 for partition in self._missing.values())
        membership = Membership(sorted(status.voters), status.is_voter, status.awaits_vote, with_leader)
        if membership != self._reported:
            self._reported = membership
            self._on_change(membership)
