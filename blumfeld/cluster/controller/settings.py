"""What one controller is configured with.

Owns the reading of its properties once; deciders take them from their turn.
"""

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
    from blumfeld.config.sources import Config
    from blumfeld.protocol.schema import Record
    from blumfeld.security.delegation_tokens import DelegationTokens

SUPPORTED_FEATURES: Mapping[str, VersionRange] = {
    METADATA_VERSION: VersionRange(MINIMUM_METADATA_VERSION, LATEST_METADATA_VERSION),
    KRAFT_VERSION: VersionRange(0, 1),
    **{name: VersionRange(0, len(levels)) for name, levels in LEVELS.items()},
}
"""Feature levels that our brokers and controllers claim. What is not here is supported at level 0 only."""


class ControllerSettings(NamedTuple):
    """Values by property; seconds where a name says so."""

    node_id: int
    cluster_id: str
    configs: ConfigRules
    default_partitions: int = 1
    default_replication_factor: int = 1
    replication: ReplicationDefaults = ReplicationDefaults()
    delete_topics_enabled: bool = True
    session_timeout_s: float = 9.0
    balance_interval_s: float = 300.0
    """auto.leader.rebalance.enable and leader.imbalance.check.interval.seconds; 0: never."""
    unclean_interval_s: float = 300.0
    """unclean.leader.election.interval.ms"""
    no_op_interval_s: float = 0.5
    """metadata.max.idle.interval.ms; 0: never."""
    max_changes_per_turn: int = 200
    """Partitions that are changed before others have the loop; some 5 ms."""
    tokens: DelegationTokens | None = None
    """None: no delegation.token.secret.key, no delegation tokens."""
    features: Mapping[str, VersionRange] = SUPPORTED_FEATURES
    first_records: tuple[Record, ...] = ()
    """What a new cluster begins with, beside its features."""
    has_authorizer: bool = False
    """authorizer.class.name: whether access control lists are followed."""
    mutation_samples: int = 11
    mutation_sample_s: int = 1
    """How much can be saved up of a controller_mutation_rate."""
    voter_ids: frozenset[int] = frozenset()
    """The metadata quorum's members, as the raft replica knows them."""
    kraft_version: int = 1
    """0: those stand in configurations."""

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
