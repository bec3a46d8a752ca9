"""Share sessions: which partitions each member of a share group fetches here (KIP-932).

Owns the sessions of one broker, their epochs and their number. Must never know records.

Invariants: a session's epoch is the one that its next request must carry; a request with another one changes nothing.
A member has one session here, and one connection that it lives with.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple, TypeAlias, TypeVar

from blumfeld.protocol.errors import ErrorCode

K = TypeVar("K")

FIRST_EPOCH: Final = 0
FINAL_EPOCH: Final = -1
LAST_EPOCH: Final = 0x7FFFFFFF

TopicPartition: TypeAlias = tuple[bytes, int]
"""A topic's id and the partition's index."""
Connection: TypeAlias = tuple[str, int]
"""A listener's name, and the number of its connection."""


class MemberKey(NamedTuple):
    """A member of a share group."""

    group_id: str
    member_id: str


class ShareSession:
    """What one member fetches, in the order in which it asked for it."""

    __slots__ = ("connection", "epoch", "key", "partitions")

    def __init__(self, key: MemberKey, connection: Connection) -> None:
        self.key = key
        self.connection = connection
        self.epoch = FIRST_EPOCH + 1
        self.partitions: dict[TopicPartition, None] = {}


class ShareSessions:
    """The sessions of one broker.

    Args:
        most: group.share.max.share.sessions.
    """

    def __init__(self, most: int) -> None:
        self._most = most
        self._sessions: dict[MemberKey, ShareSession] = {}
        self._members: dict[str, set[MemberKey]] = {}
        self._by_connection: dict[Connection, set[MemberKey]] = {}

    def __len__(self) -> int:
        return len(self._sessions)

    def open(self, key: MemberKey, connection: Connection) -> ShareSession | ErrorCode:
        """Begin anew."""
        self.close(key)
        if len(self._sessions) >= self._most:
            return ErrorCode.SHARE_SESSION_LIMIT_REACHED
        session = self._sessions[key] = ShareSession(key, connection)
        self._members.setdefault(key.group_id, set()).add(key)
        self._by_connection.setdefault(connection, set()).add(key)
        return session

    def go_on(self, key: MemberKey, epoch: int) -> ShareSession | ErrorCode:
        """The member's session, where the request is its next, or its last."""
        session = self._sessions.get(key)
        if session is None:
            return ErrorCode.SHARE_SESSION_NOT_FOUND
        if epoch == FINAL_EPOCH:
            return session
        if epoch != session.epoch:
            return ErrorCode.INVALID_SHARE_SESSION_EPOCH
        session.epoch = FIRST_EPOCH + 1 if epoch == LAST_EPOCH else epoch + 1
        return session

    def close(self, key: MemberKey) -> ShareSession | None:
        """Forget a member's session, if there is one."""
        session = self._sessions.pop(key, None)
        if session is not None:
            _discard(self._members, key.group_id, key)
            _discard(self._by_connection, session.connection, key)
        return session

    def is_open(self, session: ShareSession) -> bool:
        """Whether it goes on."""
        return self._sessions.get(session.key) is session

    def of_connection(self, connection: Connection) -> list[MemberKey]:
        """The members that came by it."""
        return list(self._by_connection.get(connection, ()))

    def has(self, key: MemberKey) -> bool:
        """Whether the member has one."""
        return key in self._sessions

    def has_members(self, group_id: str) -> bool:
        """Whether anybody of the group fetches here."""
        return group_id in self._members


def change(session: ShareSession, added: Iterable[TopicPartition], forgotten: Iterable[TopicPartition]) -> None:
    """Fetch more, or less."""
    for partition in added:
        session.partitions.setdefault(partition)
    for partition in forgotten:
        session.partitions.pop(partition, None)


def _discard(table: dict[K, set[MemberKey]], name: K, key: MemberKey) -> None:
    members = table[name]
    members.discard(key)
    if not members:
        del table[name]
