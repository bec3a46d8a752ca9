"""The base class that manages the groups of one type in a `__consumer_offsets` partition.

The base class looks up groups, and creates and deletes them when their records are replayed. The subclass for each
group type adds its request handlers and timers.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, TypeVar

from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.group.modern.group import ModernGroup
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Iterator

    from blumfeld.coordinator.group.modern.kind import GroupShardState
    from blumfeld.coordinator.runtime.decision import LogRecord

G = TypeVar("G", bound=ModernGroup[Any])

RETRY_MS = 1_000
"""The delay before a failed write of a member's removal is retried."""


class ModernGroups(Generic[G]):
    """The base class that manages all groups of one type in a `__consumer_offsets` partition."""

    def __init__(self, shard: GroupShardState, group_class: type[G]) -> None:
        self._shard = shard
        self._group_class = group_class

    def group(self, group_id: str) -> G | None:
        """Return the group with this ID, or None if it is missing or has another type."""
        group = self._shard.modern.get(group_id)
        return group if isinstance(group, self._group_class) else None

    def get_or_raise(self, group_id: str) -> G:
        """Return the group with this ID.

        Raise RequestRejected with GROUP_ID_NOT_FOUND if the group is missing or has another type.
        """
        group = self.group(group_id)
        if group is None:
            is_other = group_id in self._shard.modern or group_id in self._shard.classic
            raise (
                self.wrong_type_error(group_id)
                if is_other
                else RequestRejected(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} not found.")
            )
        return group

    def get_for_member(self, group_id: str) -> G:
        """Return the group for a request from a member that has already joined.

        Raise RequestRejected if the group is missing. The error is normally GROUP_ID_NOT_FOUND. After a test has reset
        the cluster it is UNKNOWN_MEMBER_ID, which makes the member rejoin.
        """
        if self._shard.config.groups_reset.happened and self.group(group_id) is None:
            raise RequestRejected(
                ErrorCode.UNKNOWN_MEMBER_ID,
                f"Group {group_id} was removed by a cluster reset or restore. The member must rejoin.",
            )
        return self.get_or_raise(group_id)

    def wrong_type_error(self, group_id: str) -> RequestRejected:
        """Return the error that a request gets if its group ID belongs to a group of another type."""
        return RequestRejected(
            ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} is not a {self._group_class.KIND} group."
        )

    def all(self) -> Iterator[G]:
        """Return an iterator over the groups of this type."""
        return (group for group in self._shard.modern.values() if isinstance(group, self._group_class))

    def replay(self, record: LogRecord) -> None:
        """Apply a log record to its group, creating or deleting the group as needed."""
        key_type, group_id = type(record.key), record.key.group_id
        group = self.group(group_id)
        if record.value is None and (group is None or key_type is self._group_class.GROUP_KEY):
            if group is not None:
                for member_id in group.members:
                    self.on_member_removed(group_id, member_id)
                self._shard.drop(group_id)
            return
        if group is None:
            group = self._group_class(group_id)
            self._shard.put(group)
        group.replay(record)
        if record.value is None and key_type is self._group_class.MEMBER_KEY:
            self.on_member_removed(group_id, record.key.member_id)

    def _renew_session(self, group_id: str, member_id: str) -> None:
        """Restart the member's session timer."""
        kind = self._group_class.KIND
        timeout_ms = self._shard.setting(group_id, f"{kind}.session.timeout.ms")
        self._shard.timers.schedule((kind, "session", group_id, member_id), timeout_ms)

    def on_member_removed(self, group_id: str, member_id: str) -> None:
        """Cancel the timers of a member that was removed."""
        for deadline in ("session", "rebalance"):
            self._shard.timers.cancel((self._group_class.KIND, deadline, group_id, member_id))
