"""The node components that control endpoints can use, and the state that the endpoints keep between requests.

This module's `Node` object is created on the first request to the control port.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TypeVar, cast

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, NodeContext
    from blumfeld.broker.middleware.chain import Layer, Middleware
    from blumfeld.broker.network.listener import Listener
    from blumfeld.cluster.controller.quorum_controller import QuorumController
    from blumfeld.cluster.metadata.loader import Publisher
    from blumfeld.cluster.raft.driver import RaftDriver
    from blumfeld.rpc.connection_pool import AddressPool
    from blumfeld.security.client_security import ClientSecurityProvider
    from blumfeld.storage.log_manager import LogManager

T = TypeVar("T")


class BadRequest(Exception):
    """An endpoint cannot carry out a request. The message gives the cause and is returned with status 400."""


@dataclass(slots=True)
class Node:
    """A node's components, as seen by control endpoints. `member` is a `Broker` if the node has the broker role."""

    member: NodeContext
    logs: LogManager
    raft: RaftDriver
    links: AddressPool
    """The connections to the controllers on other nodes."""
    controller: QuorumController | None
    listeners: Sequence[Listener]
    """The listeners for clients and other brokers."""
    set_middleware: Callable[[Layer, Middleware | None], None] | None
    """A function that installs or removes middleware on all broker listeners. None without the broker role."""
    add_publisher: Callable[[Publisher], None]
    """A function that registers a publisher, which then receives every metadata change until the node stops."""
    clock_moved: Callable[[], None] | None
    """Notifies the broker that its clock was frozen, resumed or advanced. None on a controller-only node."""
    inter_broker: tuple[str, ClientSecurityProvider] | None = None
    """The inter-broker listener's name and credentials. None on a controller-only node."""
    on_stop: list[Callable[[], object]] = field(default_factory=list)
    """Callbacks that remove active faults when the node stops."""
    _components: dict[object, object] = field(default_factory=dict)

    @property
    def broker(self) -> Broker | None:
        """The node's broker, or None on a controller-only node."""
        return None if self.clock_moved is None else cast("Broker", self.member)

    def component(self, factory: Callable[[Node], T]) -> T:
        """Return this node's single instance of a component, creating it with `factory` on first use."""
        if factory not in self._components:
            self._components[factory] = factory(self)
        return cast("T", self._components[factory])
