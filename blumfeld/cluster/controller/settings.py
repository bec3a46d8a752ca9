"""Defines the controller's settings, which are read once from the node's configuration."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.cluster.controller.config_rules import ConfigRules
from blumfeld.cluster.controller.default_replication import ReplicationDefaults
from blumfeld.cluster.metadata.cluster import VersionRange
from blumfeld.cluster.metadata.features import (
    KRAFT_VERSION,
    LATEST_METADATA_VERSION,
    LEVELS,
    METADATA_VERSION,
    MINIMUM_METADATA_VERSION,
)

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config
    from blumfeld.protocol.schema import Record
    from blumfeld.security.delegation_tokens import DelegationTokens

SUPPORTED_FEATURES: Mapping[str, VersionRange] = {
    METADATA_VERSION: VersionRange(MINIMUM_METADATA_VERSION, LATEST_METADATA_VERSION),
    KRAFT_VERSION: VersionRange(0, 1),
    **{name: VersionRange(0, len(levels)) for name, levels in LEVELS.items()},
}
"""The feature levels that Blumfeld brokers and controllers support. Other features are supported only at level 0."""


class ControllerSettings(NamedTuple):
    """The configuration of one controller."""

    node_id: int
    cluster_id: str
    configs: ConfigRules
    default_partitions: int = 1
    default_replication_factor: int = 1
    replication: ReplicationDefaults = ReplicationDefaults()
    delete_topics_enabled: bool = True
    session_timeout_s: float = 9.0
    balance_interval_s: float = 300.0
    """The value of leader.imbalance.check.interval.seconds, or 0 if auto.leader.rebalance.enable is false."""
    unclean_interval_s: float = 300.0
    """The interval between periodic unclean elections (Kafka's unclean.leader.election.interval.ms)."""
    no_op_interval_s: float = 0.5
    """The value of metadata.max.idle.interval.ms in seconds; 0 disables NoOp records."""
    single_node_no_ops: bool = False
    """Whether even a single node writes NoOp records, because metadata.max.idle.interval.ms is configured."""
    max_changes_per_step: int = 200
    """The number of partitions to change before yielding to the event loop, about 5 ms of work."""
    tokens: DelegationTokens | None = None
    """The delegation token settings, or None if delegation.token.secret.key is not set."""
    features: Mapping[str, VersionRange] = SUPPORTED_FEATURES
    first_records: tuple[Record, ...] = ()
    """The bootstrap records of a new cluster, in addition to its feature levels."""
    has_authorizer: bool = False
    """Whether authorizer.class.name is set, which enables ACLs."""
    mutation_samples: int = 11
    mutation_sample_s: int = 1
    """The length of one sample window of the controller_mutation_rate quota, in seconds.

    Together with `mutation_samples`, it determines how large a burst above the quota may be.
    """
    voter_ids: frozenset[int] = frozenset()
    """The node IDs of the metadata quorum's voters, as known to the local Raft replica."""
    kraft_version: int = 1
    """The quorum's kraft.version. At level 0, the voters are configured statically."""
    disk_ignores_case: bool = False
    """Whether this node's log directories cannot hold two topics whose names differ only in case."""
    inter_broker_listener: str | None = None
    """The name of the inter-broker listener, if this node is also a broker."""

    @property
    def defers_min_isr(self) -> bool:
        """Whether a new cluster uses min.insync.replicas=1 instead of a higher default until a second broker joins.

        A cluster that is known to have several brokers starts with the higher value.
        """
        has_several_brokers = self.default_replication_factor > 1 or (
            self.replication.is_broker and len(self.voter_ids) > 1
        )
        return self.replication.min_isr_is_defaulted and self.configs.static_min_in_sync > 1 and not has_several_brokers

    @classmethod
    def from_config(cls, config: Config, *, node_id: int, cluster_id: str) -> ControllerSettings:
        balance = config.bool("auto.leader.rebalance.enable")
        return cls(
            node_id=node_id,
            cluster_id=cluster_id,
            configs=ConfigRules(config, node_id),
            default_partitions=config.int("num.partitions"),
            default_replication_factor=config.int("default.replication.factor"),
            replication=ReplicationDefaults.from_config(config),
            delete_topics_enabled=config.bool("delete.topic.enable"),
            session_timeout_s=config.int("broker.session.timeout.ms") / 1000,
            balance_interval_s=config.int("leader.imbalance.check.interval.seconds") if balance else 0.0,
            no_op_interval_s=config.int("metadata.max.idle.interval.ms") / 1000,
            single_node_no_ops=config.is_given("metadata.max.idle.interval.ms"),
            tokens=_delegation_tokens(config),
            has_authorizer=bool(config.str("authorizer.class.name")),
            mutation_samples=config.int("controller.quota.window.num"),
            mutation_sample_s=config.int("controller.quota.window.size.seconds"),
        )


def _delegation_tokens(config: Config) -> DelegationTokens | None:
    if not config.optional_str("delegation.token.secret.key"):
        return None
    from blumfeld.security.delegation_tokens import DelegationTokens

    return DelegationTokens.from_config(config)
