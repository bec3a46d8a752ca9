"""What a handler is given: the broker it serves and the request's context.

Owns no state of its own. `Broker` is the composition root of one serving broker, made in `launch/`; handlers read its
parts and never construct them. `Member` is what a node without that role knows, too. `Context` lives as long as one
request.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Generic, TypeAlias, TypeVar

from blumfeld.broker.metadata.response_cache import Answers
from blumfeld.concurrency.executor import ThreadPool
from blumfeld.concurrency.time_slicing import Pace

if TYPE_CHECKING:
    from blumfeld.broker.dispatch import Peer
    from blumfeld.broker.fetch.fetch_session_cache import FetchSessions
    from blumfeld.broker.metadata.recently_fenced import RecentlyFenced
    from blumfeld.broker.middleware.topic_metrics import Meter
    from blumfeld.broker.share.components import Shares
    from blumfeld.broker.share.share_partition_manager import Sharing
    from blumfeld.cluster.membership.controller_channel import ControllerChannel
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.purgatory import Purgatory
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.sources import Config
    from blumfeld.coordinator.group.group_coordinator import GroupCoordinator
    from blumfeld.coordinator.txn.partition_verifier import TransactionVerifier
    from blumfeld.coordinator.txn.transaction_coordinator import TransactionCoordinator
    from blumfeld.env.environment import Env
    from blumfeld.protocol.messages.header import RequestHeader
    from blumfeld.security.authorizer import Access
    from blumfeld.security.principal import Principal

_Response = TypeVar("_Response")
Reply: TypeAlias = _Response | Awaitable[_Response]
"""A handler's answer: the response itself, or an awaitable of it where it has to wait.

Where the connection breaks, the awaitable is cancelled: whoever completes it later looks whether it is done. (A handler
returns None, and nothing else, where Kafka sends no reply: Produce with acks=0.)"""


Nearest: TypeAlias = "Callable[[Partition, int, str, str], int]"
"""Of a partition, an offset, and a client's rack and listener: the broker to read from, −1 for the leader."""


class InTurn(Generic[_Response]):
    """An awaitable answer before which no later request of its connection starts; not even produce requests."""

    __slots__ = ("answer",)

    def __init__(self, answer: Awaitable[_Response]) -> None:
        self.answer = answer

    def __await__(self) -> Generator[Any, None, _Response]:
        return self.answer.__await__()


@dataclass(slots=True)
class Member:
    """A node of a cluster, whatever its roles. `image` is replaced whenever committed metadata has been applied."""

    env: Env
    config: Config
    node_id: int
    cluster_id: str
    image: MetadataImage
    controller: ControllerChannel
    computing: ThreadPool = field(init=False)
    meter: Meter | None = field(default=None, kw_only=True)
    """None: nobody wants metrics."""

    def __post_init__(self) -> None:
        self.computing = ThreadPool(self.env.threads, "computing")


def _without_transactions() -> TransactionCoordinator:
    raise AssertionError("this broker was composed without a transaction coordinator")


@dataclass(slots=True)
class Broker(Member):
    """The parts of one serving broker."""

    replicas: ReplicaManager
    groups: GroupCoordinator
    purgatory: Purgatory
    fetch_sessions: FetchSessions
    recently_fenced: RecentlyFenced
    answers: Answers = field(init=False)
    pace: Pace = field(init=False)
    """For requests about many partitions."""
    open_transactions: Callable[[], TransactionCoordinator] = _without_transactions
    """Gives the transaction coordinator, which is made when it is first asked for."""
    shares: Shares | None = None
    """None: share groups are not served."""
    nearest: Nearest | None = None
    """Says whom consumers read from; None: leaders, always."""
    may_accept_writes: Callable[[], bool] = lambda: True
    """Returns False while another process may have taken over this broker's id."""

    def __post_init__(self) -> None:
        Member.__post_init__(self)  # super() does not work in a dataclass with slots
        self.answers = Answers(self.env.threads)
        self.pace = Pace(self.env.clock.monotonic)

    @property
    def transactions(self) -> TransactionCoordinator:
        """The coordinator of transactional ids."""
        return self.open_transactions()

    @property
    def sharing(self) -> Sharing:
        """Partitions led here, as share groups have them."""
        assert self.shares is not None, "this broker was composed without share groups"
        return self.shares.sharing

    @property
    def verifier(self) -> TransactionVerifier:
        """Asks transactions' coordinators whether a partition belongs to them."""
        return self.open_transactions().verifier


@dataclass(slots=True)
class Context:
    """One request's surroundings: its header, and the connection that it came by."""

    header: RequestHeader
    peer: Peer
    access: Access | None = None
    """What who asks may do; None: everything, as there is no access control, or it does not count for them."""

    @classmethod
    def without_header(cls, peer: Peer, key: int, version: int) -> Context:
        """For a request whose header can't be decoded: ApiVersions of a version that is not known here."""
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
        """Who asks."""
        return self.peer.principal

    @property
    def local_host(self) -> str:
        """The address that the client dialled."""
        return self.peer.local_host

    @property
    def local_port(self) -> int:
        return self.peer.local_port
