"""All groups of one kind in one partition: which there are, and how they come and go with their records.

Each kind's door (`consumer/groups.py` and its like) is one of these, and adds what is decided about its groups.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, TypeVar

from blumfeld.coordinator.group.modern.group import ModernGroup
from blumfeld.coordinator.group.modern.refusing import Refused
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Iterator

    from blumfeld.coordinator.group.modern.kind import Partition
    from blumfeld.coordinator.runtime.decision import LogRecord

G = TypeVar("G", bound=ModernGroup[Any])

RETRY_MS = 1_000
"""When to try again to write that a member is out."""


class ModernGroups(Generic[G]):
    """The groups. `make` is their class."""

    def __init__(self, partition: Partition, make: type[G]) -> None:
        self._partition = partition
        self._make = make

    def group(self, group_id: str) -> G | None:
        """The group of this kind and that id."""
        group = self._partition.modern.get(group_id)
        return group if isinstance(group, self._make) else None

    def known(self, group_id: str) -> G:
        """The same; Refused where there is none."""
        group = self.group(group_id)
        if group is None:
            is_other = group_id in self._partition.modern or group_id in self._partition.classic
            raise (
                self.of_another_kind(group_id)
                if is_other
                else Refused(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} not found.")
            )
        return group

    def of_member(self, group_id: str) -> G:
        """The same, for who says to be in it already."""
        if self._partition.config.upheaval.happened and self.group(group_id) is None:
            raise Refused(ErrorCode.UNKNOWN_MEMBER_ID, f"Group {group_id} was taken away: join it anew.")
        return self.known(group_id)

    def of_another_kind(self, group_id: str) -> Refused:
        """What is said of a group that is none of these."""
        return Refused(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} is not a {self._make.KIND} group.")

    def all(self) -> Iterator[G]:
        """Every group of this kind."""
        return (group for group in self._partition.modern.values() if isinstance(group, self._make))

    def replay(self, record: LogRecord) -> None:
        """A record of this kind. Where it is the first of a group, the group is there from then on."""
        key_type, group_id = type(record.key), record.key.group_id
        group = self.group(group_id)
        if record.value is None and (group is None or key_type is self._make.GROUP_KEY):
            if group is not None:
                for member_id in group.members:
                    self.forget(group_id, member_id)
                self._partition.drop(group_id)
            return
        if group is None:
            group = self._make(group_id)
            self._partition.put(group)
        group.replay(record)
        if record.value is None and key_type is self._make.MEMBER_KEY:
            self.forget(group_id, record.key.member_id)

    def forget(self, group_id: str, member_id: str) -> None:
        """A member is gone, and so are its deadlines."""
        for deadline in ("session", "rebalance"):
            self._partition.timers.cancel((self._make.KIND, deadline, group_id, member_id))
