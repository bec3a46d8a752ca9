"""The arguments of a request handler: the broker and the request context.

`Broker` holds the components of one broker. It is assembled in `node/`; handlers use its components and never construct
them. `NodeContext` holds only the components that controllers also have. A `Context` lives for one request.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeAlias

from blumfeld.broker.earlier_cluster import EarlierClusterCheck
from blumfeld.broker.metadata.response_cache import ResponseCache
from blumfeld.broker.request_types import Context as Context
from blumfeld.concurrency.awaitables import Reply as Reply
from blumfeld.concurrency.executor import ThreadPool
from blumfeld.concurrency.time_slicing import TimeSlicer

if TYPE_CHECKING:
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


ReplicaSelector: TypeAlias = "Callable[[Partition, int, str, str], int]"
"""The type of a function that selects the replica that a consumer reads from.

It takes (partition, offset, client rack, listener) and returns a broker ID, or -1 for the leader.
"""


class NodeContext:
    """The components that both brokers and controllers have, such as the configuration and the metadata.

    `image` is replaced whenever committed metadata is applied.
    """

    def __init__(
        self,
        env: Env,
        static_config: Config,
        node_id: int,
        cluster_id: str,
        image: MetadataImage,
        controller: ControllerChannel,
        *,
        meter: Meter | None = None,
    ) -> None:
        self.env = env
        self.static_config = static_config
        """The configuration that the node started with. `current_config` adds the dynamic configs."""
        self.node_id = node_id
        self.cluster_id = cluster_id
        self.image = image
        self.controller = controller
        self.worker_pool = ThreadPool(env.threads, "worker")
        self.meter = meter
        """The metrics recorder, or None if metrics are disabled."""


def _without_transactions() -> TransactionCoordinator:
    raise AssertionError("this broker was created without a transaction coordinator")


class Broker(NodeContext):
    """The components of one broker."""

    def __init__(
        self,
        *,
        env: Env,
        static_config: Config,
        node_id: int,
        cluster_id: str,
        image: MetadataImage,
        controller: ControllerChannel,
        replicas: ReplicaManager,
        groups: GroupCoordinator,
        purgatory: Purgatory,
        fetch_sessions: FetchSessionCache,
        recently_fenced: RecentlyFenced,
        open_transactions: Callable[[], TransactionCoordinator] = _without_transactions,
        shares: ShareComponents | None = None,
        replica_selector: ReplicaSelector | None = None,
        meter: Meter | None = None,
    ) -> None:
        super().__init__(env, static_config, node_id, cluster_id, image, controller, meter=meter)
        self.replicas = replicas
        self.groups = groups
        self.purgatory = purgatory
        self.fetch_sessions = fetch_sessions
        self.recently_fenced = recently_fenced
        self.earlier_cluster = EarlierClusterCheck(self)
        self.response_cache = ResponseCache(env.threads)
        self.time_slicer = TimeSlicer(env.clock.monotonic)
        """The helper that splits the work of large requests into time slices, so that other requests can run."""
        self.validation = ThreadPool(env.threads, "validation")
        """The thread that validates large record batches."""
        self.open_transactions = open_transactions
        """A function that returns the transaction coordinator, creating it on first use."""
        self.shares = shares
        """The share group components, or None if share groups are not served."""
        self.replica_selector = replica_selector
        """The replica selector for follower fetching, or None if consumers always read from the leader."""
        self.may_accept_writes: Callable[[], bool] = lambda: True
        """A function that returns False while another process may have taken over this broker's ID."""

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


def current_config(node: NodeContext) -> Config:
    """Return this node's static configuration with the dynamic configs applied."""
    configs = node.image.configs
    cluster, per_broker = configs.cluster_defaults, configs.of_broker(node.node_id)
    return node.static_config.with_dynamic(cluster, per_broker) if cluster or per_broker else node.static_config
