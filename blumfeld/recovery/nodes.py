"""Stopped nodes whose directories are locked for a repair.

Invariant: the locks are held from planning until the repair ends, so a node cannot start in between.
"""

from __future__ import annotations

from contextlib import ExitStack, contextmanager
from functools import cached_property
from typing import TYPE_CHECKING

from blumfeld.cluster.raft.core.voters import Endpoint, ReplicaKey, Voter, VoterSet
from blumfeld.config.listeners import controllers_listener, is_wildcard_address, parse_listeners, parse_voters
from blumfeld.env.disk import DiskBusy
from blumfeld.node.errors import StartError
from blumfeld.node.formatting import (
    former_directory_id,
    metadata_directory,
    separate_metadata_root,
    write_meta_properties,
)
from blumfeld.node.plan import LOOPBACK
from blumfeld.protocol.primitives import uuid_from_text
from blumfeld.recovery.partition_logs import PartitionLog, live_logs, stray_logs
from blumfeld.recovery.progress import read_progress
from blumfeld.storage.directories import checkpoint
from blumfeld.storage.log_manager import LogManager

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from blumfeld.config.kafka_config import Config
    from blumfeld.env.disk import Lock
    from blumfeld.env.environment import Env


class StoppedNode:
    """A stopped node under repair, with methods that lock, read and modify its directories.

    `log_dirs` lists only the formatted log directories, so it is empty for a wiped node.
    """

    def __init__(self, env: Env, node_id: int, config: Config) -> None:
        self.env = env
        self.id = node_id
        self.config = config
        self.metadata_directory = metadata_directory(config)
        paths = [path.rstrip("/") for path in config.log_dirs]
        self.log_dirs = [path for path in paths if env.disk.exists(f"{path}/{checkpoint.META_PROPERTIES}")]
        self._first_log_dir = paths[0]
        self.is_controller = "controller" in config.list("process.roles")
        self.is_broker = "broker" in config.list("process.roles")
        root = separate_metadata_root(config)
        self._directories = [*self.log_dirs, *([root] if root is not None and env.disk.exists(root) else [])]
        self._locks: list[Lock] = []

    def lock(self, *, create: bool = True) -> None:
        """Lock the node's log directories and `metadata.log.dir`. Raises StartError if one is in use.

        If `create` is false, a directory without a lock file is skipped, because no process is using it.
        """
        for path in self._directories:
            if not create and not self.env.disk.exists(f"{path}/{checkpoint.LOCK}"):
                continue
            try:
                self._locks.append(self.env.disk.lock(f"{path}/{checkpoint.LOCK}"))
            except DiskBusy:
                raise StartError(f"{path} is in use: node {self.id} is running. Stop it first") from None

    def unlock(self) -> None:
        while self._locks:
            self._locks.pop().release()

    def identity(self, log_dir: str) -> dict[str, str]:
        """Read a directory's `meta.properties`. Raises StartError if it is incomplete or belongs to another node."""
        path = f"{log_dir}/{checkpoint.META_PROPERTIES}"
        try:
            found = checkpoint.decode_properties(self.env.disk.read_file(path))
            node_id, _ = int(found["node.id"]), found["cluster.id"]
            if "directory.id" in found:  # Apache Kafka writes it from 3.7 on
                uuid_from_text(found["directory.id"])
        except (KeyError, ValueError) as error:
            raise StartError(f"{path} is damaged ({error!r}). Correct it or restore it from a backup") from error
        if node_id != self.id:
            raise StartError(f"{log_dir} belongs to node {node_id}, not {self.id}. Give --set node.id={node_id}")
        return found

    def set_cluster_id(self, cluster_id: str) -> None:
        for path in self._directories:
            if not self.env.disk.exists(f"{path}/{checkpoint.META_PROPERTIES}"):
                continue  # only Apache Kafka formats a separate metadata.log.dir
            contents = checkpoint.encode_properties({**self.identity(path), "cluster.id": cluster_id})
            self.env.disk.write_file_atomically(f"{path}/{checkpoint.META_PROPERTIES}", contents)

    @property
    def cluster_id(self) -> str:
        return self.identity(self.log_dirs[0])["cluster.id"]

    @cached_property
    def directory_ids(self) -> dict[str, bytes]:
        """The id of each log directory, by path. Raises StartError if a directory has none."""
        found = {path: self.identity(path).get("directory.id", "") for path in self.log_dirs}
        if missing := [path for path, text in found.items() if not text]:
            raise StartError(
                f"{missing[0]}/{checkpoint.META_PROPERTIES} has no directory.id. Restore the file from a backup. If "
                "Apache Kafka 3.6 or older wrote it, run `blumfeld up` once, which adds the ID"
            )
        return {path: uuid_from_text(text) for path, text in found.items()}

    @cached_property
    def logs(self) -> dict[tuple[str, int], PartitionLog]:
        """The node's partition logs, by (topic, partition).

        A stray log is included only after `Draft.restore` has scheduled it to become a regular partition log.
        """
        return {log.key: log for path in self.log_dirs for log in live_logs(self.env.disk, path)}

    @cached_property
    def strays(self) -> list[PartitionLog]:
        return [log for path in self.log_dirs for log in stray_logs(self.env.disk, path)]

    @cached_property
    def clean_epoch(self) -> int:
        """The broker epoch of the last shutdown if it was clean, otherwise -1."""
        disk, paths = self.env.disk, (f"{path}/{checkpoint.CLEAN_SHUTDOWN}" for path in self.log_dirs)
        found = {checkpoint.decode_clean_shutdown(disk.read_file(p)) if disk.exists(p) else -1 for p in paths}
        return found.pop() if len(found) == 1 else -1

    @property
    def static_voters(self) -> VoterSet:
        listener = controllers_listener(self.config)[0]
        return VoterSet(
            Voter(ReplicaKey(v.id), (Endpoint(listener, v.host, v.port),)) for v in parse_voters(self.config)
        )

    def as_voter(self, known: VoterSet) -> Voter:
        """Return this node's entry for the voter set of the metadata quorum.

        `known` is the voter set from before the repair. If a controller listener binds to all interfaces, the result
        uses the host that `known` has for that listener.
        """
        ends = [Endpoint(end.name, end.host, end.port) for end in parse_listeners(self.config).controller_advertised]
        former = known.get(self.id)
        addresses = {} if former is None else {(end.name, end.port): end for end in former.endpoints}
        ends = [addresses.get((end.name, end.port), end) if is_wildcard_address(end.host) else end for end in ends]
        unreachable = Endpoint(controllers_listener(self.config)[0], LOOPBACK, 0)
        return Voter(ReplicaKey(self.id, self._voter_directory_id), tuple(ends) or (unreachable,))

    @cached_property
    def _voter_directory_id(self) -> bytes:
        """The ID of the first log directory, which identifies a voter. A replaced directory gets a new one."""
        first = self._first_log_dir
        if first not in self.log_dirs:
            return self.env.entropy.uuid()
        return former_directory_id(self.env.disk, first) or self.directory_ids[first]

    def format_first_directory(self) -> None:
        """Give an unformatted first log directory the ID that `as_voter` has chosen."""
        first = self._first_log_dir
        if first not in self.log_dirs:
            write_meta_properties(self.env.disk, first, self.cluster_id, self.id, self._voter_directory_id)
            self._directories.append(first)

    @contextmanager
    def opened_logs(self, broker_epoch: int) -> Iterator[LogManager]:
        """Open and recover the partition logs. On exit, close them and record a clean shutdown with `broker_epoch`."""
        env = self.env
        logs = LogManager(self.config, env.disk, env.clock, env.entropy, threads=env.threads)
        self.unlock()  # the log manager takes the same locks
        try:
            logs.open(self.cluster_id, self.id)
            yield logs
            logs.close(broker_epoch)
        finally:
            logs.release()
            self.lock()


@contextmanager
def stopped_nodes(env: Env, configs: Mapping[int, Config], *, is_dry_run: bool = False) -> Iterator[list[StoppedNode]]:
    """Yield a `StoppedNode` for each configuration, and keep its directories locked within the context.

    Raises StartError if a node is running, no node has data, or the nodes belong to different clusters.
    """
    nodes = [StoppedNode(env, node_id, config) for node_id, config in configs.items()]
    if not any(node.log_dirs for node in nodes):
        paths = ", ".join(path for config in configs.values() for path in config.log_dirs)
        raise StartError(
            f"no node's data was found in {paths}. Use the same --data or configuration that you gave to `blumfeld up`"
        )
    with ExitStack() as stack:
        for node in nodes:
            stack.callback(node.unlock)
            node.lock(create=not is_dry_run)
        cluster_ids = {node.cluster_id for node in nodes if node.log_dirs}
        if (progress := read_progress(nodes)) is not None:  # an interrupted repair has changed only some nodes' IDs
            cluster_ids.discard(progress.decisions.get("cluster_id", ""))
        if len(cluster_ids) > 1:
            raise StartError(
                f"the nodes belong to different clusters ({', '.join(sorted(cluster_ids))}), but only one cluster can "
                "be recovered at a time. Move the node directories of the other clusters out of the data directory"
            )
        yield nodes
