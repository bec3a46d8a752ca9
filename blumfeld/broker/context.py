"""The arguments of a request handler: the broker and the request context.

`Broker` holds the components of one broker. It is assembled in `node/`; handlers use its components and never construct
them. `NodeContext` holds only the components that controllers also have. A `Context` lives for one request.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Generic, TypeAlias, TypeVar

from blumfeld.broker.metadata.response_cache import ResponseCache
from blumfeld.concurrency.executor import ThreadPool
from blumfeld.concurrency.time_slicing import TimeSlicer

if TYPE_CHECKING:
    from blumfeld.broker.dispatch import Peer
    from blumfeld.broker.fetch.fetch_session_cache import FetchSessionCache
    from blumfeld.broker.metadata.recently_fenced import RecentlyFenced
    from blumfeld.broker.middleware.topic_metrics import Meter
    from blumfeld.broker.share.components import ShareComponents
    from blumfeld.broker.share.share_partition_manager import SharePartitionManager
    from blumfeld.cluster.membership.controller_channel import ControllerChannel
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.purgatory import Purgatory
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.kafka_config import Config
    from blumfeld.coordinator.group.group_coordinator import GroupCoordinator
    from blumfeld.coordinator.txn.partition_verifier import TransactionVerifier
    from blumfeld.coordinator.txn.transaction_coordinator import TransactionCoordinator
    from blumfeld.env.environment import Env
    from blumfeld.protocol.messages.header import RequestHeader
    from blumfeld.security.authorizer import Permissions
    from blumfeld.security.principal import Principal

_Response = TypeVar("_Response")
Reply: TypeAlias = _Response | Awaitable[_Response]
"""A handler's result: the response, or an awaitable of it if the handler must wait.

The awaitable is cancelled if the connection closes, so code that completes it later must check whether it is done. A
handler returns None only where Kafka sends no response, which is Produce with acks=0.
"""


ReplicaSelector: TypeAlias = "Callable[[Partition, int, str, str], int]"
"""The type of a function that selects the replica that a consumer reads from.

It takes (partition, offset, client rack, listener) and returns a broker ID, or -1 for the leader.
"""


class OrderedResponse(Generic[_Response]):
    """An awaitable response that blocks all later requests on its connection, including Produce requests."""

    __slots__ = ("response",)

    def __init__(self, response: Awaitable[_Response]) -> None:
        self.response = response

    def __await__(self) -> Generator[Any, None, _Response]:
        return self.response.__await__()


@dataclass(slots=True)
class NodeContext:
    """The components that both brokers and controllers have, such as the configuration and the metadata.

    `image` is replaced whenever committed metadata is applied.
    """

    env: Env
    config: Config
    node_id: int
    cluster_id: str
    image: MetadataImage
    controller: ControllerChannel
    worker_pool: ThreadPool = field(init=False)
    meter: Meter | None = field(default=None, kw_only=True)
    """The metrics recorder, or None if metrics are disabled."""

    def __post_init__(self) -> None:
        self.worker_pool = ThreadPool(self.env.threads, "worker")


def _without_transactions() -> TransactionCoordinator:
    raise AssertionError("this broker was created without a transaction coordinator")


@dataclass(slots=True)
class Broker(NodeContext):
    """The components of one broker."""

    replicas: ReplicaManager
    groups: GroupCoordinator
    purgatory: Purgatory
    fetch_sessions: FetchSessionCache
    recently_fenced: RecentlyFenced
    response_cache: ResponseCache = field(init=False)
    time_slicer: TimeSlicer = field(init=False)
    """The helper that splits the work of large requests into time slices, so that other requests can run."""
    validation: ThreadPool = field(init=False)
    """The thread that validates large record batches."""
    open_transactions: Callable[[], TransactionCoordinator] = _without_transactions
    """A function that returns the transaction coordinator, creating it on first use."""
    shares: ShareComponents | None = None
    """The share group components, or None if share groups are not served."""
    replica_selector: ReplicaSelector | None = None
    """The replica selector for follower fetching, or None if consumers always read from the leader."""
    may_accept_writes: Callable[[], bool] = lambda: True
    """A function that returns False while another process may have taken over this broker's ID."""

    def __post_init__(self) -> None:
        NodeContext.__post_init__(self)  # super() does not work in a dataclass with slots
        self.response_cache = ResponseCache(self.env.threads)
        self.time_slicer = TimeSlicer(self.env.clock.monotonic)
        self.validation = ThreadPool(self.env.threads, "validation")

    @property
    def transactions(self) -> TransactionCoordinator:
        """The transaction coordinator."""
        return self.open_transactions()

    @property
    def share_partitions(self) -> SharePartitionManager:
        """The manager of the share-partitions that this broker leads."""
        assert self.shares is not None, "this broker was created without share group support"
        return self.shares.sharing

    @property
    def verifier(self) -> TransactionVerifier:
        """The component that asks coordinators whether a partition was added to a transaction."""
        return self.open_transactions().verifier


@dataclass(slots=True)
class Context:
    """The context of one request: its header and the connection that it arrived on."""

    header: RequestHeader
    peer: Peer
    access: Permissions | None = None
    """The client's permissions, or None if the handler has nothing to check.

    The value is None without an authorizer, for a super user, for a follower's authorized fetch, and for the APIs that
    a broker accepts from any client.
    """

    @classmethod
    def without_header(cls, peer: Peer, key: int, version: int) -> Context:
        """Create the context for an ApiVersions request with an unknown version.

        The header of such a request cannot be decoded.
        """
        from blumfeld.protocol.messages.header import RequestHeader

        return cls(
            RequestHeader(request_api_key=key, request_api_version=version, correlation_id=-1, client_id=None), peer
        )

    @property
    def api_version(self) -> int:
        return self.header.request_api_version

    @property
    def client_id(self) -> str:
        return self.header.client_id or ""

    @property
    def client_host(self) -> str:
        return self.peer.host

    @property
    def connection_id(self) -> int:
        return self.peer.connection_id

    @property
    def listener(self) -> str:
        return self.peer.listener

    @property
    def principal(self) -> Principal:
        """The principal that sent the request."""
        return self.peer.principal

    @property
    def local_host(self) -> str:
        """The local IP address that the client connected to."""
        return self.peer.local_host

    @property
    def local_port(self) -> int:
        return self.peer.local_port


def current_config(node: NodeContext) -> Config:
    """Return this node's static configuration with the dynamic configs applied."""
    configs = node.image.configs
    cluster, per_broker = configs.cluster_defaults, configs.of_broker(node.node_id)
    return node.config.with_dynamic(cluster, per_broker) if cluster or per_broker else node.config
