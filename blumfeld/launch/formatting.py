"""What makes directories a node's: `blumfeld format`, and the same without being told when a node starts.

Owns two files: `meta.properties` in each log directory, and checkpoint 0-0 of the metadata log, which holds the first
voters of a quorum (KIP-853). What is there already stays as it is.

Who the first voters are, where nobody says it: the nodes of the plan; of a node that properties describe, the node
itself, if it is a controller and its `controller.quorum.bootstrap.servers` name no other. A broker alone never has any,
nor has a quorum with `controller.quorum.voters` (kraft.version 0): it needs no such checkpoint.
`blumfeld.initial.controllers` names the first voters explicitly, like `format --initial-controllers`.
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
from blumfeld.cluster.raft.io.checkpoint import BOOTSTRAP_FILE, file_name
from blumfeld.config.listeners import controllers_listener, parse_listeners, parse_voters, split_address
from blumfeld.env.disk import make_durable_directories
from blumfeld.env.paths import join, parent
from blumfeld.launch.errors import StartError
from blumfeld.launch.own_addresses import is_own_quorum
from blumfeld.launch.plan import BEGUN, PLAN_FILE
from blumfeld.protocol.primitives import uuid_from_text, uuid_to_text
from blumfeld.storage.directories.checkpoint import META_PROPERTIES, decode_properties, encode_properties

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from blumfeld.config.sources import Config
    from blumfeld.env.disk import Disk
    from blumfeld.env.environment import Env
    from blumfeld.launch.plan import Plan
    from blumfeld.protocol.schema import Record

METADATA_DIRECTORY = "__cluster_metadata-0"
VOTES_AS = "voter.directory.id"
"""A line of ours in meta.properties; Apache Kafka passes it over."""


def _metadata_root(config: Config) -> str:
    return config.optional_str("metadata.log.dir") or config.log_dirs[0]


def metadata_directory(config: Config) -> str:
    """Where the metadata log is."""
    return join(_metadata_root(config), METADATA_DIRECTORY)


def separate_metadata_root(config: Config) -> str | None:
    """Return `metadata.log.dir` unless it is one of the log directories, in which case it shares their lock."""
    root = _metadata_root(config)
    return None if realpath(root) in map(realpath, config.log_dirs) else root


def first_records(config: Config, env: Env) -> tuple[Record, ...]:
    """What a controller there writes first, if it is the first of its cluster; nothing as a rule."""
    directory = _metadata_root(config)
    users = config.optional_str("blumfeld.create.users")
    acls = config.optional_str("blumfeld.create.acls")
    has_file = env.disk.exists(join(directory, BOOTSTRAP_FILE))
    if not users and not acls and not has_file:
        return ()
    from blumfeld.launch.bootstrap_metadata import parse_acl, parse_user, read_first_records

    made: list[Record] = [parse_user(line, env.entropy) for line in (users or "").splitlines() if line.strip()]
    made += [parse_acl(line, env.entropy) for line in dict.fromkeys((acls or "").splitlines()) if line.strip()]
    return (*made, *(read_first_records(env.disk, directory) if has_file else ()))


def format_directory(plan: Plan, node_id: int, config: Config, env: Env) -> None:
    """Give the first log directory the identity that the plan has for it, unless it has one already.

    Where that one was lost, the next is another: for the quorum it is a replica that has never been there. But of two
    nodes the other one is not elected without it: there it votes by its former id, for who has all that was committed.
    """
    disk, directory, own_id = env.disk, config.log_dirs[0], plan.node(node_id).directory_id
    home = parent(directory)
    mark = join(home, f"{node_id}{BEGUN}")
    is_planned = directory == plan.node(node_id).directory and disk.exists(join(home, PLAN_FILE))
    if not disk.exists(join(directory, META_PROPERTIES)):
        is_lost = is_planned and disk.exists(mark)
        votes_as = own_id if is_lost and len(plan.nodes) == 2 and not any(n.joins for n in plan.nodes) else None
        own_id = _initial_directory_id(plan, node_id, config)
        _identify(disk, directory, plan.cluster_id, node_id, env.entropy.uuid() if is_lost else own_id, votes_as)
    if is_planned and not disk.exists(mark):
        disk.write_file_atomically(mark, b"", sync=False)


def initial_controllers(plan: Plan, config: Config) -> VoterSet:
    """Return the voters in `blumfeld.initial.controllers`, which applies to a single controller. Raises StartError."""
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
    """Write checkpoint 0-0 with these voters, where there are any and no metadata log is yet."""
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
    """Format all directories of a node before its first start; the ones that were not formatted yet.

    Args:
        voters: the first voters of the quorum; None: whoever they are by the rule above.
        standalone: the node itself is the first voter, whoever else is named; others may join it.
        ignore_formatted: leave alone what is formatted. Otherwise a StartError is raised, and nothing changed.
        users: credentials that the cluster begins with.
        levels: its features; None: the latest.
    """
    if standalone and ("controller" not in config.list("process.roles") or parse_voters(config)):
        raise StartError(
            "--standalone is for a controller whose quorum can change: process.roles needs controller, and"
            " controller.quorum.voters is to be left out (controller.quorum.bootstrap.servers takes its place)"
        )
    if voters is None and not standalone and len(initial_controllers(plan, config)):
        voters = first_voters(plan, node_id, config, _initial_directory_id(plan, node_id, config))
    own = None if voters is None else voters.get(node_id)
    if own is not None:
        nodes = tuple(replace(n, directory_id=own.key.directory_id) if n.id == node_id else n for n in plan.nodes)
        plan = replace(plan, nodes=nodes)
    fresh = [path for path in config.log_dirs if not env.disk.exists(join(path, META_PROPERTIES))]
    if not ignore_formatted:
        require_unformatted(env.disk, config.log_dirs)
    first, own_id = config.log_dirs[0], plan.node(node_id).directory_id
    if first in fresh:
        if voters is None:
            is_alone = standalone or asyncio.run(is_own_quorum(config, parse_listeners(config), env.network.names))
            voters = _planned_voters(plan, node_id, config, own_id, is_alone=is_alone)
        _undo_interrupted(env.disk, metadata_directory(config))
        format_quorum(env, metadata_directory(config), voters)
        if (users or levels) and "controller" in config.list("process.roles"):
            from blumfeld.launch.bootstrap_metadata import write_first_records

            write_first_records(env, _metadata_root(config), users, levels)
    for path in fresh:
        _identify(env.disk, path, plan.cluster_id, node_id, own_id if path == first else env.entropy.uuid())
    return fresh


def require_unformatted(disk: Disk, directories: Sequence[str]) -> None:
    """Raise StartError if one of the log directories is formatted."""
    done = [path for path in directories if disk.exists(join(path, META_PROPERTIES))]
    if done:
        raise StartError(f"{done[0]} is formatted already: leave it alone with --ignore-formatted; nothing was changed")


def first_voters(plan: Plan, node_id: int, config: Config, directory_id: bytes, *, is_alone: bool = True) -> VoterSet:
    """The voters of a new quorum by plan and properties; none where they are not this node's to say.

    `is_alone`: the properties of a single node name no other controller.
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
    """The voters of `id@host:port:directory-id,…`, as Apache Kafka's tool takes them. Raises StartError.

    `listener`: the name of the one that they have there.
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
            raise StartError(f"{item.strip()!r} is not id@host:port:directory-id with an id of its own")
        voters[key.id] = Voter(key, (Endpoint(listener, host, port),))
    return VoterSet(voters.values())


def former_id(disk: Disk, directory: str) -> bytes | None:
    """The id by which a replica votes whose directory has another one."""
    with suppress(OSError, ValueError):
        identity = decode_properties(disk.read_file(join(directory, META_PROPERTIES)))
        return uuid_from_text(identity[VOTES_AS]) if VOTES_AS in identity else None
    return None


def _identify(
    disk: Disk, directory: str, cluster_id: str, node_id: int, directory_id: bytes, votes_as: bytes | None = None
) -> None:
    make_durable_directories(disk, directory)
    identity = {
        "version": "1",
        "cluster.id": cluster_id,
        "node.id": str(node_id),
        "directory.id": uuid_to_text(directory_id),
        **({VOTES_AS: uuid_to_text(votes_as)} if votes_as is not None else {}),
    }
    disk.write_file_atomically(join(directory, META_PROPERTIES), encode_properties(identity))


def _undo_interrupted(disk: Disk, directory: str) -> None:
    """Remove first voters without an identity, which comes last: an earlier format did not come to its end. They name
    this node by a directory id that nobody has."""
    first = file_name(BOOTSTRAP_SNAPSHOT)
    if _log_files(disk, directory) == [first]:
        disk.remove(join(directory, first))


def is_blank(disk: Disk, directory: str) -> bool:
    """Whether no replica has been at work in that directory."""
    return not _log_files(disk, directory)


def _log_files(disk: Disk, directory: str) -> list[str]:
    if not disk.exists(directory):
        return []
    return [name for name in disk.list(directory) if name.endswith((".log", ".checkpoint"))]
