"""Formatting of a node's directories, by `blumfeld format` or automatically at startup.

This module writes `meta.properties` in each log directory, and the bootstrap snapshot (offset 0, epoch 0) of the
metadata log, which holds the initial voters (KIP-853). Existing files are left unchanged.

`blumfeld.initial.controllers` and `format --initial-controllers` set the initial voters explicitly. Otherwise the
initial voters of a local cluster are the nodes in its layout (`Plan`). A controller that is configured only through
broker properties has no other nodes in its layout. That controller becomes the only initial voter if its
`controller.quorum.bootstrap.servers` lists no other controller. Broker-only nodes and static quorums
(`controller.quorum.voters`, kraft.version 0) need no bootstrap snapshot.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace
from os.path import realpath
from typing import TYPE_CHECKING

from blumfeld.cluster.raft.core.log_outline import BOOTSTRAP_SNAPSHOT
from blumfeld.cluster.raft.core.voters import NO_VOTERS, Endpoint, ReplicaKey, Voter, VoterSet
from blumfeld.cluster.raft.io.bootstrap import write_bootstrap_checkpoint
from blumfeld.cluster.raft.io.checkpoint import BOOTSTRAP_FILE, Checkpoint, file_name
from blumfeld.config.listeners import controllers_listener, parse_listeners, parse_voters, split_address
from blumfeld.env.disk import make_durable_directories
from blumfeld.env.paths import join, parent
from blumfeld.node.advertised_addresses import is_own_quorum
from blumfeld.node.errors import StartError
from blumfeld.node.plan import FORMATTED_MARKER_SUFFIX, PLAN_FILE
from blumfeld.protocol.messages.metadata_log import decode_metadata_record
from blumfeld.protocol.primitives import uuid_from_text, uuid_to_text
from blumfeld.storage.directories.checkpoint import META_PROPERTIES, decode_properties, encode_properties
from blumfeld.storage.directories.data_format import DATA_FORMAT, DATA_FORMAT_KEY

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from blumfeld.config.kafka_config import Config
    from blumfeld.env.disk import Disk
    from blumfeld.env.environment import Env
    from blumfeld.node.plan import Plan
    from blumfeld.protocol.schema import Record

METADATA_DIRECTORY = "__cluster_metadata-0"
VOTER_DIRECTORY_ID_KEY = "voter.directory.id"
"""The `meta.properties` key that stores the ID of the lost directory that this directory replaces.

The node votes with that ID. The key is specific to Blumfeld, and Apache Kafka ignores it.
"""


def _metadata_root(config: Config) -> str:
    return config.optional_str("metadata.log.dir") or config.log_dirs[0]


def metadata_directory(config: Config) -> str:
    """Return the directory of the metadata log."""
    return join(_metadata_root(config), METADATA_DIRECTORY)


def separate_metadata_root(config: Config) -> str | None:
    """Return `metadata.log.dir` if it is separate from the log directories, and otherwise None.

    The node already locks its log directories, so it needs another lock only for a separate metadata directory.
    """
    root = _metadata_root(config)
    return None if realpath(root) in map(realpath, config.log_dirs) else root


def bootstrap_records(config: Config, env: Env) -> tuple[Record, ...]:
    """Return the initial metadata records of a new cluster, such as its SCRAM users and ACLs.

    This node writes them to the metadata log if it is the cluster's first active controller.
    """
    users = config.optional_str("blumfeld.create.users")
    acls = config.optional_str("blumfeld.create.acls")
    stored = read_bootstrap_records(env.disk, _metadata_root(config))
    if not users and not acls:
        return tuple(stored)
    from blumfeld.node.bootstrap_metadata import parse_acl, parse_user

    records: list[Record] = [parse_user(line, env.entropy) for line in (users or "").splitlines() if line.strip()]
    records += [parse_acl(line, env.entropy) for line in dict.fromkeys((acls or "").splitlines()) if line.strip()]
    return (*records, *stored)


def read_bootstrap_records(disk: Disk, root: str) -> list[Record]:
    """Return the initial metadata records that formatting stored in the log directory `root`.

    Apache Kafka 4.4 stores them in the bootstrap snapshot (KIP-1170). Blumfeld and earlier Kafka releases use
    `bootstrap.checkpoint`. Raises CorruptBatch, ProtocolError and OSError.
    """
    directory, first = join(root, METADATA_DIRECTORY), file_name(BOOTSTRAP_SNAPSHOT)
    # Once a later snapshot exists, the first one is neither needed nor checked for damage.
    is_new = [name for name in _log_files(disk, directory) if name.endswith(".checkpoint")] == [first]
    for path in (*([join(directory, first)] if is_new else ()), join(root, BOOTSTRAP_FILE)):
        batches = Checkpoint(disk, path, BOOTSTRAP_SNAPSHOT).batches() if disk.exists(path) else ()
        if records := [decode_metadata_record(value) for batch in batches for value in batch]:
            return records
    return []


def format_directory(plan: Plan, node_id: int, config: Config, env: Env) -> None:
    """Create `meta.properties` in the first log directory, unless the file exists.

    The file holds the cluster, node and directory IDs. If this node has lost its directory, the replacement gets a new
    directory ID, so that the metadata quorum treats the node as a new replica. In a two-node cluster, however, the
    other node needs this node's vote to become the leader. In that case, the file also stores the ID of the lost
    directory, and this node keeps voting with that ID. That is safe because the other node has every committed metadata
    record.
    """
    disk, directory, own_id = env.disk, config.log_dirs[0], plan.node(node_id).directory_id
    cluster_directory = parent(directory)
    marker = join(cluster_directory, f"{node_id}{FORMATTED_MARKER_SUFFIX}")
    is_planned = directory == plan.node(node_id).directory and disk.exists(join(cluster_directory, PLAN_FILE))
    if not disk.exists(join(directory, META_PROPERTIES)):
        is_lost = is_planned and disk.exists(marker)
        votes_as = own_id if is_lost and len(plan.nodes) == 2 and not any(n.joins for n in plan.nodes) else None
        own_id = _initial_directory_id(plan, node_id, config)
        write_meta_properties(
            disk, directory, plan.cluster_id, node_id, env.entropy.uuid() if is_lost else own_id, votes_as
        )
    if is_planned and not disk.exists(marker):
        disk.write_file_atomically(marker, b"", sync=False)


def initial_controllers(plan: Plan, config: Config) -> VoterSet:
    """Parse the initial voters in `blumfeld.initial.controllers`. Raises StartError.

    The result is empty if the node is not a controller, if `controller.quorum.voters` is set, or if `plan` describes a
    local cluster of several nodes.
    """
    text = config.optional_str("blumfeld.initial.controllers")
    if not text or len(plan.nodes) > 1 or "controller" not in config.list("process.roles") or parse_voters(config):
        return NO_VOTERS
    try:
        return parse_initial_controllers(text, controllers_listener(config)[0])
    except StartError as error:
        raise StartError(f"invalid blumfeld.initial.controllers (KAFKA_INITIAL_CONTROLLERS): {error}") from error


def _initial_directory_id(plan: Plan, node_id: int, config: Config) -> bytes:
    voter = initial_controllers(plan, config).get(node_id)
    return plan.node(node_id).directory_id if voter is None else voter.key.directory_id


def format_quorum(env: Env, directory: str, voters: VoterSet) -> None:
    """Write the bootstrap snapshot that lists the quorum's initial `voters`.

    Do nothing if `voters` is empty or a metadata log already exists.
    """
    if len(voters) and is_blank(env.disk, directory):
        write_bootstrap_checkpoint(env.disk, directory, voters, now_ms=env.clock.time_ms())


def format_node(
    plan: Plan,
    node_id: int,
    config: Config,
    env: Env,
    *,
    voters: VoterSet | None,
    standalone: bool = False,
    ignore_formatted: bool,
    users: Sequence[Record] = (),
    levels: Mapping[str, int] | None = None,
) -> list[str]:
    """Format a node's directories before its first start, and return those that were newly formatted.

    Args:
        voters: The initial voters, or None to derive them from the cluster layout `plan` and from `config`.
        standalone: Make this node the only initial voter, even if other controllers are configured.
        ignore_formatted: Skip formatted directories. Otherwise they cause a StartError and nothing is changed.
        users: The initial SCRAM credential records.
        levels: The initial feature levels, or None for the latest.
    """
    if standalone and ("controller" not in config.list("process.roles") or parse_voters(config)):
        raise StartError(
            "--standalone requires a controller with a dynamic quorum. Add controller to process.roles, "
            "and use controller.quorum.bootstrap.servers instead of controller.quorum.voters"
        )
    if voters is None and not standalone and len(initial_controllers(plan, config)):
        voters = initial_voters(plan, node_id, config, _initial_directory_id(plan, node_id, config))
    own = None if voters is None else voters.get(node_id)
    if own is not None:
        nodes = tuple(replace(n, directory_id=own.key.directory_id) if n.id == node_id else n for n in plan.nodes)
        plan = replace(plan, nodes=nodes)
    unformatted = [path for path in config.log_dirs if not env.disk.exists(join(path, META_PROPERTIES))]
    if not ignore_formatted:
        require_unformatted(env.disk, config.log_dirs)
    first, own_id = config.log_dirs[0], plan.node(node_id).directory_id
    if first in unformatted:
        if voters is None:
            is_alone = standalone or asyncio.run(is_own_quorum(config, parse_listeners(config), env.network.names))
            voters = _planned_voters(plan, node_id, config, own_id, is_alone=is_alone)
        _clean_up_interrupted_format(env.disk, metadata_directory(config))
        format_quorum(env, metadata_directory(config), voters)
        if (users or levels) and "controller" in config.list("process.roles"):
            from blumfeld.node.bootstrap_metadata import write_bootstrap_records

            write_bootstrap_records(env, _metadata_root(config), users, levels)
    for path in unformatted:
        write_meta_properties(env.disk, path, plan.cluster_id, node_id, own_id if path == first else env.entropy.uuid())
    return unformatted


def require_unformatted(disk: Disk, directories: Sequence[str]) -> None:
    """Raise StartError if one of the log directories is formatted."""
    formatted = [path for path in directories if disk.exists(join(path, META_PROPERTIES))]
    if formatted:
        raise StartError(
            f"{formatted[0]} is already formatted. Nothing was changed. Use --ignore-formatted to skip "
            "formatted directories"
        )


def initial_voters(plan: Plan, node_id: int, config: Config, directory_id: bytes, *, is_alone: bool = True) -> VoterSet:
    """Return the quorum's initial voters, or an empty set if this node is not one of them.

    The voters come from `blumfeld.initial.controllers` if it is set, and otherwise from `plan`, which lists the
    cluster's nodes. If `plan` has a single node, that node is a voter only if `is_alone` is true, which means that its
    configuration lists no other controller.
    """
    initial = initial_controllers(plan, config)
    if len(initial):
        return initial if node_id in initial.ids else NO_VOTERS
    return _planned_voters(plan, node_id, config, directory_id, is_alone=is_alone)


def _planned_voters(plan: Plan, node_id: int, config: Config, directory_id: bytes, *, is_alone: bool) -> VoterSet:
    if "controller" not in config.list("process.roles") or parse_voters(config) or plan.node(node_id).joins:
        return NO_VOTERS
    if len(plan.nodes) == 1 and not is_alone:
        return NO_VOTERS
    listener = controllers_listener(config)[0]
    return VoterSet(
        Voter(
            ReplicaKey(node.id, directory_id if node.id == node_id else node.directory_id),
            (Endpoint(listener, node.host, node.controller_port),),
        )
        for node in plan.nodes
        if not node.joins
    )


def parse_initial_controllers(text: str, listener: str = "CONTROLLER") -> VoterSet:
    """Parse `id@host:port:directory-id,…`, as in `kafka-storage format`, into voters. Raises StartError.

    `listener` is the name of the voters' controller listener.
    """
    voters = {}
    for item in text.split(","):
        node, at, rest = item.strip().partition("@")
        address, colon, directory = rest.rpartition(":")
        host, port = split_address(address)
        try:
            key = ReplicaKey(int(node), uuid_from_text(directory))
        except ValueError:
            key = None
        if key is None or key.id in voters or not (at and colon and host and port):
            raise StartError(f"{item.strip()!r} must have the form id@host:port:directory-id, with a unique node ID")
        voters[key.id] = Voter(key, (Endpoint(listener, host, port),))
    return VoterSet(voters.values())


def former_directory_id(disk: Disk, directory: str) -> bytes | None:
    """Return the old directory ID that this node uses as a Raft voter, or None if `directory` stores no such ID.

    When a node of a two-node cluster loses its log directory, `format_directory` stores the lost directory's ID in the
    replacement, `directory`. The node keeps voting with that ID.
    """
    with suppress(OSError, ValueError):
        identity = decode_properties(disk.read_file(join(directory, META_PROPERTIES)))
        return uuid_from_text(identity[VOTER_DIRECTORY_ID_KEY]) if VOTER_DIRECTORY_ID_KEY in identity else None
    return None


def write_meta_properties(
    disk: Disk, directory: str, cluster_id: str, node_id: int, directory_id: bytes, votes_as: bytes | None = None
) -> None:
    """Create a log directory and its `meta.properties`."""
    make_durable_directories(disk, directory)
    identity = {
        "version": "1",
        "cluster.id": cluster_id,
        "node.id": str(node_id),
        "directory.id": uuid_to_text(directory_id),
        DATA_FORMAT_KEY: str(DATA_FORMAT),
        **({VOTER_DIRECTORY_ID_KEY: uuid_to_text(votes_as)} if votes_as is not None else {}),
    }
    disk.write_file_atomically(join(directory, META_PROPERTIES), encode_properties(identity))


def _clean_up_interrupted_format(disk: Disk, directory: str) -> None:
    """Remove a bootstrap snapshot left by an interrupted format.

    Formatting writes `meta.properties` last. If that file is missing, the leftover snapshot lists this node with a
    directory ID that was never stored.
    """
    first = file_name(BOOTSTRAP_SNAPSHOT)
    if _log_files(disk, directory) == [first]:
        disk.remove(join(directory, first))


def is_blank(disk: Disk, directory: str) -> bool:
    """Return whether a metadata directory has no log segments or snapshots."""
    return not _log_files(disk, directory)


def has_metadata_log(disk: Disk, config: Config) -> bool:
    """Return whether this node has run before. Formatting creates no log segment."""
    return any(name.endswith(".log") for name in _log_files(disk, metadata_directory(config)))


def _log_files(disk: Disk, directory: str) -> list[str]:
    if not disk.exists(directory):
        return []
    return [name for name in disk.list(directory) if name.endswith((".log", ".checkpoint"))]
