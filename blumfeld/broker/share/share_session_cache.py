"""Share sessions, which record the partitions that each member fetches from this broker (KIP-932).

Invariants:
- A session's epoch is the one that its next request must carry. A request with another epoch changes nothing.
- A member has at most one session per broker, and the session is tied to one connection.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple, TypeAlias, TypeVar

from blumfeld.protocol.errors import ErrorCode

K = TypeVar("K")

FIRST_EPOCH: Final = 0
FINAL_EPOCH: Final = -1
LAST_EPOCH: Final = 0x7FFFFFFF

TopicPartition: TypeAlias = tuple[bytes, int]
"""A topic ID and a partition index."""
Connection: TypeAlias = tuple[str, int]
"""A listener name and a connection ID."""


class MemberKey(NamedTuple):
    """The identity of a share group member."""

    group_id: str
    member_id: str


class ShareSession:
    """A member's share session: its connection, its epoch and the partitions that it fetches."""

    __slots__ = ("connection", "epoch", "key", "partitions")

    def __init__(self, key: MemberKey, connection: Connection) -> None:
        self.key = key
        self.connection = connection
        self.epoch = FIRST_EPOCH + 1
        self.partitions: dict[TopicPartition, None] = {}


class ShareSessionCache:
    """The share sessions of one broker.

    Args:
        max_sessions: The value of `group.share.max.share.sessions`.
    """

    def __init__(self, max_sessions: int) -> None:
        self._max_sessions = max_sessions
        self._sessions: dict[MemberKey, ShareSession] = {}
        self._members: dict[str, set[MemberKey]] = {}
        self._by_connection: dict[Connection, set[MemberKey]] = {}

    def __len__(self) -> int:
        return len(self._sessions)

    def open(self, key: MemberKey, connection: Connection) -> ShareSession | ErrorCode:
        """Open a share session for a member, replacing the member's existing session if it has one.

        Return the new session, or SHARE_SESSION_LIMIT_REACHED if the broker already has `max_sessions` sessions.
        """
        self.close(key)
        if len(self._sessions) >= self._max_sessions:
            return ErrorCode.SHARE_SESSION_LIMIT_REACHED
        session = self._sessions[key] = ShareSession(key, connection)
        self._members.setdefault(key.group_id, set()).add(key)
        self._by_connection.setdefault(connection, set()).add(key)
        return session

    def advance(self, key: MemberKey, epoch: int) -> ShareSession | ErrorCode:
        """Check a request's share session epoch and increment it. Return the session or an error code.

        A request with `FINAL_EPOCH` is always accepted for an existing session and does not change the epoch.
        """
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
        """Remove and return a member's session, if it has one."""
        session = self._sessions.pop(key, None)
        if session is not None:
            _discard(self._members, key.group_id, key)
            _discard(self._by_connection, session.connection, key)
        return session

    def is_open(self, session: ShareSession) -> bool:
        """Return whether a session has been neither closed nor replaced."""
        return self._sessions.get(session.key) is session

    def of_connection(self, connection: Connection) -> list[MemberKey]:
        """Return the members whose sessions use a connection."""
        return list(self._by_connection.get(connection, ()))

    def has(self, key: MemberKey) -> bool:
        """Return whether a member has a session."""
        return key in self._sessions

    def has_members(self, group_id: str) -> bool:
        """Return whether any member of a group has a session."""
        return group_id in self._members


def update_partitions(
    session: ShareSession, added: Iterable[TopicPartition], forgotten: Iterable[TopicPartition]
) -> None:
    """Add the `added` partitions to a share session and remove the `forgotten` partitions from it."""
    for partition in added:
        session.partitions.setdefault(partition)
    for partition in forgotten:
        session.partitions.pop(partition, None)


def _discard(table: dict[K, set[MemberKey]], name: K, key: MemberKey) -> None:
    members = table[name]
    members.discard(key)
    if not members:
        del table[name]
