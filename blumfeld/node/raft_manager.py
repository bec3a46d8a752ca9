"""Construction of a node's Raft replica from the cluster's layout (`Plan`) and the node's configuration."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from blumfeld.cluster.raft.core.options import RaftOptions
from blumfeld.cluster.raft.core.voters import Endpoint, ReplicaKey, Voter, VoterSet
from blumfeld.cluster.raft.driver import PeerLinks, RaftDriver
from blumfeld.config.listeners import (
    Listeners,
    controllers_listener,
    is_wildcard_address,
    parse_bootstrap,
    parse_voters,
)
from blumfeld.node.advertised_addresses import is_own_quorum, with_advertised_host
from blumfeld.node.errors import StartError
from blumfeld.node.formatting import (
    METADATA_DIRECTORY,
    format_quorum,
    former_directory_id,
    initial_controllers,
    initial_voters,
    is_blank,
    metadata_directory,
)
from blumfeld.node.lost_metadata import has_grown_from
from blumfeld.storage.directories.strays import SKIP_PROPERTY

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config
    from blumfeld.config.listeners import Endpoint as ListenerEndpoint
    from blumfeld.env.environment import Env
    from blumfeld.node.plan import Plan
    from blumfeld.storage.log_manager import LogManager

_SNAPSHOT_BYTES = "metadata.log.max.record.bytes.between.snapshots"
_EARLY_SNAPSHOT_BYTES = 1 << 20
BLANK_VOTER_WAIT_MS = 5_000
"""How long a majority of voters with empty metadata logs waits for the other voters.

After this time, the majority starts a new cluster without them.
"""


async def create_raft(
    plan: Plan,
    node_id: int,
    config: Config,
    listeners: Listeners,
    host: str,
    env: Env,
    logs: LogManager,
    links: PeerLinks,
    on_fault: Callable[[str], None],
) -> RaftDriver:
    """Create the Raft replica of a node whose directories are formatted. Raises StartError.

    `host` is the host name to advertise for controller listeners that are bound to all interfaces.

    The replica's directory ID is that of the first entry of `log.dirs`, even if that directory is offline and the
    metadata log is elsewhere. The quorum identifies a voter by its node ID and directory ID, so it would not recognize
    this node under another directory's ID.
    """
    directory = metadata_directory(config)
    given, listener_name = parse_voters(config), controllers_listener(config)[0]
    static = VoterSet(Voter(ReplicaKey(v.id), (Endpoint(listener_name, v.host, v.port),)) for v in given)
    directory_id = former_directory_id(env.disk, config.log_dirs[0]) or logs.first_directory_id
    if not directory_id:
        if "controller" in config.list("process.roles"):
            raise StartError(
                f"Cannot read this controller's directory ID from {config.log_dirs[0]}. Make sure that this "
                "directory has a valid, readable meta.properties file, then restart the node"
            )
        directory_id = logs.directory_ids()[0]
    others = [(node.host, node.controller_port) for node in plan.nodes if node.id != node_id]
    is_lost = bool(others) and directory_id != plan.node(node_id).directory_id  # if so, join the other nodes' quorum
    if not is_lost and is_blank(env.disk, directory) and not has_grown_from(plan, node_id, env.disk):
        is_alone = await is_own_quorum(config, listeners, env.network.names)
        format_quorum(env, directory, initial_voters(plan, node_id, config, directory_id, is_alone=is_alone))
    known = listeners.controller_advertised
    initial = initial_controllers(plan, config)
    options = _options(config)._replace(
        joins_once=plan.node(node_id).joins,
        replaces_lost_voter=bool(others),
        joins_rebuilt_quorum=bool(others) or node_id in static.ids | initial.ids,
        blank_voter_wait_ms=_blank_voter_wait_ms(config, logs),
        loses_log_on_stop=not config.keeps_data,
        checks_history=True,
    )
    initial_servers = [(end.host, end.port) for voter in initial for end in voter.endpoints]
    return RaftDriver(
        env,
        directory,
        node_id=node_id,
        directory_id=directory_id,
        cluster_id=plan.cluster_id,
        links=links,
        listeners=_endpoints(known),
        derived=_endpoints(with_advertised_host((end for end in known if is_wildcard_address(end.host)), host)),
        peer_listener=listener_name,
        bootstrap=parse_bootstrap(config) or others or initial_servers,
        static_voters=static if given else None,
        options=options,
        on_fault=on_fault,
    )


def _blank_voter_wait_ms(config: Config, logs: LogManager) -> float:
    if not config.keeps_data:
        return config.int("controller.quorum.fetch.timeout.ms")  # a running voter responds within this time
    # Partition logs prove that the cluster is not new, so an empty metadata log was lost.
    return math.inf if any(True for _ in logs.logs()) else BLANK_VOTER_WAIT_MS


def _endpoints(listeners: Sequence[ListenerEndpoint]) -> list[Endpoint]:
    return [Endpoint(end.name, end.host, end.port) for end in listeners]


def _options(config: Config) -> RaftOptions:
    return RaftOptions(
        election_timeout_ms=config.int("controller.quorum.election.timeout.ms"),
        fetch_timeout_ms=config.int("controller.quorum.fetch.timeout.ms"),
        election_backoff_max_ms=config.int("controller.quorum.election.backoff.max.ms"),
        request_timeout_ms=config.int("controller.quorum.request.timeout.ms"),
        retry_backoff_ms=config.int("controller.quorum.retry.backoff.ms"),
        auto_join=config.bool("controller.quorum.auto.join.enable"),
        may_skip_backup=METADATA_DIRECTORY in config.list(SKIP_PROPERTY),
        segment_bytes=config.int("metadata.log.segment.bytes"),
        segment_ms=config.int("metadata.log.segment.ms"),
        snapshot_bytes=config.int(_SNAPSHOT_BYTES),
        early_snapshot_bytes=_EARLY_SNAPSHOT_BYTES
        if config.keeps_data and not config.is_given(_SNAPSHOT_BYTES)
        else None,
        snapshot_interval_ms=config.int("metadata.log.max.snapshot.interval.ms"),
        retention_bytes=config.int("metadata.max.retention.bytes"),
        retention_ms=config.int("metadata.max.retention.ms"),
    )
