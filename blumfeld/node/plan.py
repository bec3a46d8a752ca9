"""The layout of a local cluster, called its plan: the nodes with their ports, IDs and directories.

The plan is saved in `DIR/cluster.json`, so that the same directory always starts with the same cluster ID, directory
IDs and ports. Unless the user lists them, the node IDs are 1 to N, and the ports are consecutive or chosen freely. A
node stores its files in `DIR/ID`. Every node is both a broker and a controller.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from blumfeld.config.listeners import format_host, parse_listeners
from blumfeld.config.values import ConfigError
from blumfeld.env.disk import DiskBusy, RealDisk, make_durable_directories
from blumfeld.env.entropy import SystemEntropy
from blumfeld.node.ports import free_port, is_free
from blumfeld.protocol.primitives import uuid_from_text, uuid_to_text
from blumfeld.storage.directories.checkpoint import LOCK, META_PROPERTIES, decode_properties
from blumfeld.storage.directories.data_format import DATA_FORMAT, DATA_FORMAT_KEY, data_format_error

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

PLAN_FILE = "cluster.json"
REPAIR_FILE = "blumfeld-repair.json"
"""The file in a log directory that shows that `blumfeld recover` has not finished."""
FORMATTED_MARKER_SUFFIX = ".begun"
"""The suffix of the marker file that shows that a node's directory has been formatted.

An example is `DIR/3.begun`. If the node's directory is lost, its earlier votes are lost too, so it must not return as
the same voter.
"""
LOOPBACK = "127.0.0.1"
HIGHEST_PORT = 65_535
HIGHEST_NODE_ID = 2**31 - 1


CLUSTER_ID_RULE = "printable ASCII characters without spaces or backslashes"


def is_cluster_id(text: str) -> bool:
    """Return whether `text` is a valid cluster ID: printable ASCII without spaces or backslashes.

    As in Apache Kafka, the ID does not have to be a UUID.
    """
    return text.isascii() and text.isprintable() and not set(text) & {" ", "\\"}


class PlanError(ValueError):
    """The requested cluster is inconsistent or conflicts with the data directory. The message states the fix."""


@dataclass(frozen=True, slots=True)
class NodePlan:
    """The ID, addresses and directory of one node of a local cluster."""

    id: int
    host: str
    port: int
    controller_port: int
    directory_id: bytes
    directory: str | None
    """The node's log directory, or None if its data is in memory."""
    addresses: Mapping[str, str] = field(default_factory=dict)
    """The node's listener properties, if listeners were configured. Otherwise `host` and `port` apply."""
    joins: bool = False
    """Whether the node was added to an existing cluster: it joins the quorum instead of being an initial voter."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The layout of a local cluster: its nodes and the settings that they share."""

    cluster_id: str
    profile: str
    settings: tuple[str, ...]
    """The `--set` settings for all nodes, as `name=value` strings."""
    nodes: tuple[NodePlan, ...]
    config_file: str | None = None
    """The path of the properties file for all nodes."""
    security_directory: str | None = None
    """The directory of the cluster's security files (see `ClusterSecurity`), or None if the cluster is not secured."""
    is_temporary: bool = False
    """Whether the data is temporary and is therefore not fsynced. It survives a killed process but not a power failure.
    """
    address_settings: tuple[str, ...] = ()
    """The `--set` settings from which the nodes' listener addresses were derived. They are saved for the next start.
    """
    allows_control: bool = True
    """Whether a saved profile or properties file may open the control port.

    It is false if the latest start did not request a control port.
    """

    @classmethod
    def create(
        cls,
        *,
        brokers: int | None = None,
        port: int = 0,
        data: str | None = None,
        host: str = LOOPBACK,
        profile: str = "dev",
        settings: tuple[str, ...] = (),
        cluster_id: str | None = None,
        node_ids: Sequence[int] = (),
        ports: Sequence[int] = (),
        grow: bool = False,
        pick: Callable[[str, set[int]], int] = free_port,
    ) -> Plan:
        """Create a cluster layout or load the one saved in `data`. Apply `profile` and `settings` in either case.

        `port` is the first of consecutive ports. `node_ids` and `ports` are empty or have one entry for each of the
        `brokers` nodes. `grow` adds nodes to a saved layout until it has `brokers` nodes. `pick` returns a free port.

        Raises PlanError if `data` holds a cluster of another size, ID or node IDs, and OSError if no port is free.
        """
        if data is not None and (saved := cls.find(data)) is not None:
            saved_ids = [node.id for node in saved.nodes]
            if node_ids and list(node_ids[: len(saved_ids)]) != saved_ids:
                raise PlanError(
                    f"{data} holds the node IDs {_listed(saved_ids)}, not {_listed(node_ids)}: omit the node IDs, list "
                    "the existing ones first and in that order, or choose another --data directory"
                )
            is_larger = brokers is not None and brokers > len(saved.nodes)
            if brokers is not None and brokers != len(saved.nodes) and not (grow and is_larger):
                hint = "add --grow to add brokers, " if is_larger else ""
                raise PlanError(
                    f"{data} holds a cluster of {len(saved.nodes)} broker(s), not {brokers}: omit --brokers, "
                    f"{hint}or choose another --data directory"
                )
            if cluster_id not in (None, saved.cluster_id):
                raise PlanError(
                    f"{data} has cluster ID {saved.cluster_id}, not {cluster_id}: choose another --data directory"
                )
            nodes = tuple(
                replace(n, port=ports[i] if ports else port + i if port else n.port, addresses={})
                for i, n in enumerate(saved.nodes)
            )
            while len(nodes) < (brokers or 0):
                nodes += (_added_node(nodes, data, node_ids, ports, pick),)
            return replace(
                saved, profile=profile, settings=settings, nodes=nodes, address_settings=(), allows_control=True
            )
        entropy = SystemEntropy()
        count = brokers or 1
        ports = ports or range(port, port + count if port else 0)
        taken = set(ports)

        def take(host: str) -> int:
            taken.add(found := pick(host, taken))
            return found

        planned = []
        for number, node_id in enumerate(node_ids or range(1, count + 1)):
            directory = None if data is None else os.path.join(os.path.abspath(data), str(node_id))
            client_port = ports[number] if ports else take(host)
            planned.append(NodePlan(node_id, host, client_port, take(LOOPBACK), entropy.uuid(), directory))
        return cls(cluster_id or uuid_to_text(entropy.uuid()), profile, settings, tuple(planned))

    @classmethod
    def find(cls, data: str | None) -> Plan | None:
        """Load the plan that is saved in the directory `data`, or return None if there is none."""
        return cls.load(os.path.join(data, PLAN_FILE)) if data is not None and is_cluster_directory(data) else None

    @classmethod
    def load(cls, path: str) -> Plan:
        """Read a saved `cluster.json`. Raises PlanError if it is invalid or too new, and OSError if unreadable."""
        try:
            with open(path, encoding="utf-8") as file:
                found = dict(json.load(file))
            if (message := data_format_error(found.get(DATA_FORMAT_KEY), path)) is None:
                return cls._read(found, os.path.dirname(os.path.abspath(path)))
        except (ValueError, KeyError, TypeError) as error:
            raise PlanError(
                f"{path}, the file that lists the cluster's nodes, is invalid ({type(error).__name__}: {error}). "
                "Restore it from a backup, or choose another --data directory"
            ) from error
        raise PlanError(message)

    @classmethod
    def _read(cls, found: dict[str, Any], cluster_directory: str) -> Plan:
        nodes = tuple(
            NodePlan(
                id=int(node["id"]),
                host=str(node["host"]),
                port=int(node["port"]),
                controller_port=int(node["controller_port"]),
                directory_id=uuid_from_text(node["directory_id"]),
                directory=os.path.join(cluster_directory, str(node["id"])) if found["durable"] else None,
                addresses={str(name): str(value) for name, value in node.get("addresses", {}).items()},
                joins=bool(node.get("joins")),
            )
            for node in found["nodes"]
        )
        if not nodes:
            raise ValueError("the list of nodes is empty")
        config_file = found.get("config_file")
        return cls(
            str(found["cluster_id"]),
            str(found["profile"]),
            tuple(map(str, found["settings"])),
            nodes,
            None if config_file is None else str(config_file),
            os.path.join(cluster_directory, found["guard"]) if found.get("guard") else None,
            bool(found.get("temporary")),
            tuple(map(str, found.get("address_settings", ()))),
            bool(found.get("control", True)),
        )

    @classmethod
    def configured(cls, config: Config, cluster_id: str | None, profile: str, new_id: str | None = None) -> Plan:
        """Create a cluster layout that contains only the node that the broker properties in `config` describe.

        The node's ID, listeners, directories and quorum all come from those properties.

        `new_id` is the cluster ID to use if neither `cluster_id` nor the log directory provides one. Raises ConfigError
        if the listeners are inconsistent or the cluster ID is invalid.
        """
        for given in (cluster_id, new_id):
            if given is not None and not is_cluster_id(given):
                raise ConfigError("cluster ID", given, "CLUSTER_ID", CLUSTER_ID_RULE)
        entropy = SystemEntropy()
        listeners = parse_listeners(config)
        client = listeners.broker[0] if listeners.broker else None
        directory = config.log_dirs[0] if config.keeps_data else None
        node = NodePlan(
            id=config.node_id if config.node_id is not None else 1,
            host=client.host if client else LOOPBACK,
            port=client.port if client else 0,
            controller_port=listeners.controller[0].port if listeners.controller else 0,
            directory_id=entropy.uuid(),
            directory=directory,
        )
        stored_id = None if directory is None else stored_cluster_id(directory)
        return cls(cluster_id or stored_id or new_id or uuid_to_text(entropy.uuid()), profile, (), (node,))

    def save(self, path: str) -> None:
        """Atomically write the cluster layout to `path` as JSON.

        The file is durable on return, unless the cluster's data is temporary.
        """
        text = {
            DATA_FORMAT_KEY: DATA_FORMAT,
            "cluster_id": self.cluster_id,
            "profile": self.profile,
            "settings": list(self.settings),
            **({"config_file": self.config_file} if self.config_file else {}),
            **({"guard": self._relative_security_path(path)} if self.security_directory else {}),
            **({"temporary": True} if self.is_temporary else {}),
            **({"address_settings": list(self.address_settings)} if self.address_settings else {}),
            **({} if self.allows_control else {"control": False}),
            "durable": all(node.directory is not None for node in self.nodes),
            "nodes": [
                {
                    "id": node.id,
                    "host": node.host,
                    "port": node.port,
                    "controller_port": node.controller_port,
                    "directory_id": uuid_to_text(node.directory_id),
                    **({"addresses": dict(node.addresses)} if node.addresses else {}),
                    **({"joins": True} if node.joins else {}),
                }
                for node in self.nodes
            ],
        }
        from blumfeld.node.private_files import write_privately

        disk, path = self.disk, os.path.abspath(path)
        make_durable_directories(disk, os.path.dirname(path))
        write_privately(path, json.dumps(text, indent=2), sync=not self.is_temporary)  # settings may contain passwords
        if not any(node.directory is not None and is_log_directory(node.directory) for node in self.nodes):
            for node in self.nodes:  # no node has data, so the cluster starts afresh
                with suppress(FileNotFoundError):
                    os.remove(os.path.join(os.path.dirname(path), f"{node.id}{FORMATTED_MARKER_SUFFIX}"))
        disk.sync_directory(os.path.dirname(path))

    @property
    def disk(self) -> RealDisk:
        """The file system interface for the cluster's files. It skips fsync if the cluster's data is temporary."""
        if not self.is_temporary:
            return RealDisk()
        from blumfeld.env.no_sync_disk import NoSyncDisk

        return NoSyncDisk()

    def _relative_security_path(self, path: str) -> str:
        """Return the security directory's path as it is stored in `cluster.json`.

        A path inside the data directory is made relative, so that the data directory can be moved.
        """
        assert self.security_directory is not None
        cluster_directory = os.path.dirname(os.path.abspath(path))
        return (
            os.path.relpath(self.security_directory, cluster_directory)
            if self.security_directory.startswith(cluster_directory + os.sep)
            else self.security_directory
        )

    def save_in(self, data: str) -> None:
        """Save the cluster layout to `cluster.json` in the directory `data`.

        Raises PlanError if one of the cluster's nodes is running, and OSError if the file cannot be written.
        """
        for node in self.nodes:
            lock = None if node.directory is None else os.path.join(node.directory, LOCK)
            if lock is None or not os.path.exists(lock):
                continue
            try:
                RealDisk().lock(lock).release()
            except DiskBusy:
                raise PlanError(
                    f"Broker {node.id} of {data} is already running ({lock} is locked). Stop it first, or "
                    "choose another --data directory"
                ) from None
        self.save(os.path.join(data, PLAN_FILE))

    def node(self, node_id: int) -> NodePlan:
        """Return the node with the ID `node_id`. Raises PlanError if there is none."""
        for node in self.nodes:
            if node.id == node_id:
                return node
        known = ", ".join(str(node.id) for node in self.nodes)
        raise PlanError(f"Broker {node_id} does not exist: this cluster has brokers {known}")

    def properties(self, node_id: int) -> dict[str, str | list[str]]:
        """Return the default broker properties of one node, as derived from the cluster's layout."""
        node = self.node(node_id)
        factor = str(min(3, len(self.nodes)))
        host = format_host(node.host)
        # A quorum of one needs no controller listener, because no other node connects to it.
        controller = f",CONTROLLER://{LOOPBACK}:{node.controller_port}" if len(self.nodes) > 1 else ""
        properties: dict[str, str | list[str]] = {
            "node.id": str(node.id),
            "process.roles": "broker,controller",
            "listeners": f"PLAINTEXT://{host}:{node.port}" + controller,
            "offsets.topic.replication.factor": factor,
            "transaction.state.log.replication.factor": factor,
            "default.replication.factor": factor,
        }
        if self.security_directory is not None:
            from blumfeld.node.cluster_security import secured_listeners

            properties |= secured_listeners(host, node.port, controller, alone=len(self.nodes) == 1)
        if controller:
            properties["controller.listener.names"] = "CONTROLLER"
        if node.directory is not None:
            properties["log.dirs"] = [node.directory]
        return properties


def _listed(numbers: Sequence[int]) -> str:
    return ",".join(map(str, numbers))


def _added_node(
    nodes: tuple[NodePlan, ...],
    data: str,
    node_ids: Sequence[int],
    ports: Sequence[int],
    pick: Callable[[str, set[int]], int],
) -> NodePlan:
    """Return the ID, ports and directory for a node that joins an existing cluster.

    Without `node_ids`, its ID follows the highest one. Without `ports`, its client port is the first node's client port
    plus the number of existing nodes. If that port is in use, `pick` chooses a free one.
    """
    taken = {port for node in nodes for port in (node.port, node.controller_port)} | set(ports)
    node_id = node_ids[len(nodes)] if node_ids else max(node.id for node in nodes) + 1
    host, port = nodes[0].host, nodes[0].port + len(nodes)
    if ports:
        port = ports[len(nodes)]
    elif port in taken or port > HIGHEST_PORT or not is_free(host, port):
        port = pick(host, taken)
    directory = os.path.join(os.path.abspath(data), str(node_id))
    return NodePlan(node_id, host, port, pick(LOOPBACK, {*taken, port}), SystemEntropy().uuid(), directory, joins=True)


def stored_cluster_id(directory: str) -> str | None:
    """Return the cluster ID in a log directory's `meta.properties`, or None if the directory is not formatted."""
    try:
        with open(os.path.join(directory, META_PROPERTIES), "rb") as file:
            return decode_properties(file.read()).get("cluster.id")
    except FileNotFoundError:
        return None


def is_cluster_directory(data: str) -> bool:
    """Return whether `data` is a cluster directory, which has `cluster.json` and a subdirectory for each node."""
    return os.path.exists(os.path.join(data, PLAN_FILE))


def is_log_directory(path: str) -> bool:
    """Return whether `path` is a formatted log directory."""
    return os.path.exists(os.path.join(path, META_PROPERTIES))


def has_security_files(data: str | None) -> bool:
    """Return whether the cluster in `data` was ever started with authentication or TLS.

    Those settings are saved in `data`, so they stay enabled on later starts.
    """
    return data is not None and os.path.exists(os.path.join(data, "guard", "nodes.json"))


def holds_data(path: str) -> bool:
    """Return whether `path` is a cluster directory or a formatted log directory."""
    return is_cluster_directory(path) or is_log_directory(path)
