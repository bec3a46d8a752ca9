"""The base class that manages the groups of one type in a shard: lookup, creation and deletion by replay.

The subclass for each group type adds its request handlers and timers.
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
"""The delay before a failed write of a member's removal is retried."""


class ModernGroups(Generic[G]):
    """The groups of one type in a shard. `group_class` is the class of the groups."""

    def __init__(self, partition: Partition, make: type[G]) -> None:
        self._partition = partition
        self._make = make

    def group(self, group_id: str) -> G | None:
        """Return the group with this ID, or None if it is missing or has another type."""
        group = self._partition.modern.get(group_id)
        return group if isinstance(group, self._make) else None

    def known(self, group_id: str) -> G:
        """Return the group with this ID. Raise GROUP_ID_NOT_FOUND if it is missing or has another type."""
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
        """Return the group of an existing member. After a cluster reset, a missing group raises UNKNOWN_MEMBER_ID."""
        if self._partition.config.upheaval.happened and self.group(group_id) is None:
            raise Refused(
                ErrorCode.UNKNOWN_MEMBER_ID,
                f"Group {group_id} was removed by a cluster reset or restore. The member must rejoin.",
            )
        return self.known(group_id)

    def of_another_kind(self, group_id: str) -> Refused:
        """Return the error for a group that has another type."""
        return Refused(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} is not a {self._make.KIND} group.")

    def all(self) -> Iterator[G]:
        """Return an iterator over the groups of this type."""
        return (group for group in self._partition.modern.values() if isinstance(group, self._make))

    def replay(self, record: LogRecord) -> None:
        """Apply a record of this group type, creating or deleting the group as needed."""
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
        """Cancel the timers of a member that was removed."""
        for deadline in ("session", "rebalance"):
            self._partition.timers.cancel((self._make.KIND, deadline, group_id, member_id))
