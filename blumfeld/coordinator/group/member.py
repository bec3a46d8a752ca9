"""A member of a classic group: its metadata, assignment and pending requests."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from blumfeld.coordinator.group.records import EncodedMember
    from blumfeld.coordinator.runtime.decision import Ticket
    from blumfeld.protocol.messages.join_group import JoinGroupRequest
    from blumfeld.protocol.messages.offsets_log import GroupMetadataValue


class Client(NamedTuple):
    """The client that sent a request."""

    client_id: str
    host: str
    connection_id: int = -1
    can_describe_topic: Callable[[str], bool] | None = None
    """A function that returns whether the client may describe a topic. None allows all topics."""


class MemberProtocol(NamedTuple):
    """The name and metadata of a protocol that a group member supports.

    For a consumer, the name identifies an assignor and the metadata is the encoded subscription.
    """

    name: str
    metadata: bytes


def distinct_protocols(protocols: Iterable[JoinGroupRequest.Protocol]) -> tuple[MemberProtocol, ...]:
    """Return the protocols in order of preference, without duplicate names."""
    by_name: dict[str, MemberProtocol] = {}
    for protocol in protocols:
        by_name.setdefault(protocol.name, MemberProtocol(protocol.name, protocol.metadata))
    return tuple(by_name.values())


def rebalance_timeout_of(stored: GroupMetadataValue.Member) -> int:
    """Return a stored member's rebalance timeout in ms. Old records have none and use the session timeout."""
    return stored.session_timeout if stored.rebalance_timeout == -1 else stored.rebalance_timeout


class Member:
    """A classic group member. `assignment` is empty until the group leader has sent one."""

    __slots__ = (
        "assignment",
        "client_host",
        "client_id",
        "connection_id",
        "has_queued_response",
        "instance_id",
        "is_new",
        "join_ticket",
        "member_id",
        "protocols",
        "rebalance_timeout_ms",
        "session_timeout_ms",
        "stored",
        "sync_ticket",
    )

    def __init__(
        self,
        member_id: str,
        instance_id: str | None,
        client: Client,
        *,
        rebalance_timeout_ms: int,
        session_timeout_ms: int,
        protocols: tuple[MemberProtocol, ...],
        assignment: bytes = b"",
    ) -> None:
        self.member_id = member_id
        self.instance_id = instance_id
        self.client_id = client.client_id
        self.client_host = client.host
        self.connection_id = client.connection_id
        self.rebalance_timeout_ms = rebalance_timeout_ms
        self.session_timeout_ms = session_timeout_ms
        self.protocols = protocols
        self.assignment = assignment
        self.stored: EncodedMember | None = None
        """The member's cached entry in the group metadata record. It is cleared when the member changes."""
        self.join_ticket: Ticket | None = None
        self.sync_ticket: Ticket | None = None
        self.has_queued_response = False
        """Whether the member's JoinGroup or SyncGroup response is queued but has not been sent yet."""
        self.is_new = False
        """Whether the member is still waiting for its first JoinGroup response, and so cannot send heartbeats."""

    def __repr__(self) -> str:
        return f"Member({self.member_id!r}, instance={self.instance_id!r})"

    @classmethod
    def from_record(cls, stored: GroupMetadataValue.Member, protocol: str | None) -> Member:
        """Create a member from a group metadata record, which stores only the selected protocol."""
        return cls(
            stored.member_id,
            stored.group_instance_id,
            Client(stored.client_id, stored.client_host),
            rebalance_timeout_ms=rebalance_timeout_of(stored),
            session_timeout_ms=stored.session_timeout,
            protocols=(MemberProtocol(protocol or "", stored.subscription),),
            assignment=stored.assignment,
        )

    @property
    def is_static(self) -> bool:
        """Whether the member has a `group.instance.id` (KIP-345)."""
        return self.instance_id is not None

    @property
    def is_awaiting_response(self) -> bool:
        """Whether the member is waiting for a JoinGroup or SyncGroup response, so that its session must not expire.

        A new member that waits for its first JoinGroup response is an exception. The value is False for such a member,
        so that it can time out after `NEW_MEMBER_JOIN_TIMEOUT_MS`.
        """
        is_waiting = self.join_ticket is not None or self.sync_ticket is not None or self.has_queued_response
        return is_waiting and not self.is_new

    def metadata(self, protocol: str | None) -> bytes | None:
        """Return the member's metadata for `protocol`, or None if the member does not support it."""
        for name, metadata in self.protocols:
            if name == protocol:
                return metadata
        return None
