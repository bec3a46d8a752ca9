"""A node as its control port has it: what verbs may use, and what they keep.

Owns nothing but what verbs keep between two requests. Made when somebody first asks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TypeVar, cast

if TYPE_CHECKING:
    from blumfeld.broker.context import Member
    from blumfeld.broker.middleware.chain import Layer, Middleware
    from blumfeld.broker.network.listener import Listener
    from blumfeld.cluster.controller.quorum_controller import QuorumController
    from blumfeld.cluster.metadata.loader import Publisher
    from blumfeld.cluster.raft.driver import RaftDriver
    from blumfeld.rpc.connection_pool import AddressPool
    from blumfeld.security.access import GivesAccess
    from blumfeld.storage.log_manager import LogManager

T = TypeVar("T")


class Refused(Exception):
    """A verb that cannot do what it is asked for: the message says why, and what would do."""


@dataclass(slots=True)
class Node:
    """One node. `member` is a `Broker` where it has that role."""

    member: Member
    logs: LogManager
    raft: RaftDriver
    links: AddressPool
    """To other nodes' controllers."""
    controller: QuorumController | None
    listeners: Sequence[Listener]
    """For clients and other brokers."""
    set_middleware: Callable[[Layer, Middleware | None], None] | None
    """Installs or removes middleware on all broker listeners. None on a node without the broker role."""
    publish_to: Callable[[Publisher], None]
    """Have somebody told of each change of the metadata, for as long as the node runs."""
    clock_moved: Callable[[], None] | None
    """Tell the broker that its clock was held, let go, or set forward. None: there is none."""
    inside: tuple[str, GivesAccess] | None = None
    """The listener by which brokers reach each other, and how they are let in there. None: this is no broker."""
    at_the_end: list[Callable[[], object]] = field(default_factory=list)
    """Called when the node stops: what is held lets go."""
    _kept: dict[object, object] = field(default_factory=dict)

    def part(self, make: Callable[[Node], T]) -> T:
        """What `make` makes of this node, the same each time."""
        if make not in self._kept:
            self._kept[make] = make(self)
        return cast("T", self._kept[make])
