"""The ready file: a JSON file that signals that clients can produce and join groups.

The file is written atomically and removed on shutdown. It has these keys:

- `bootstrap_servers`, `cluster_id`, `pid` (of the started command) and `ready_ms`.
- `brokers` and `controllers` (controller-only nodes): lists of objects with `id`, `pid`, `host` and `port`, and `"tls":
  true` if the node's first listener uses TLS.
- `clients`, for a secured cluster: the paths of client configuration files, such as `{"java": path}`.
- `control` and `metrics`, if enabled: each node's URL, by node ID. With `control`, only the owner can read the file.
- `cluster_control`, with `control` and `up --brokers N`: the URL of the control port for the whole cluster.
- `console`, with `up --console`: the URL of the web console.
- `registry`, with `up --registry`: the URL of the schema registry. If it requires basic authentication,
  `registry_credentials` is the path of a private file that contains `USER:PASSWORD`.
- `inspection`, only in the private files that `up --console` passes to its console: each node's inspection port.

Only a killed process leaves the file behind. The file is stale if no process has the file's `pid`, or if the process
with that `pid` started after `ready_ms`. The next start removes the file, and restores it after a failure if a recorded
process runs with that `pid`.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from blumfeld.config.listeners import format_address
from blumfeld.env.platform import system
from blumfeld.node.private_files import write_atomically, write_privately

DATA_READY_FILE = "ready.json"
"""The name of the ready file that a node with a control port writes in its log directory.

Commands that are given `--data` read this file to find the control port.
"""
PROGRESS_MARKER = "Still starting after "
"""The start of each line in which a starting node reports that it has made progress."""
BANNER_MARKER = "  ready in "
"""A substring of the startup banner, which a node prints before it writes the ready file."""


@dataclass(frozen=True, slots=True)
class ReadyBroker:
    """The entry of one running node in the ready file."""

    id: int
    pid: int
    host: str
    port: int
    tls: bool = False

    def as_dict(self) -> dict[str, Any]:
        """Return the node's JSON object for the ready file."""
        return {name: value for name, value in asdict(self).items() if name != "tls" or value}

    @property
    def address(self) -> str:
        """The node's address as `host:port`."""
        return format_address(self.host, self.port)


@dataclass(frozen=True, slots=True)
class Ready:
    """The content of a ready file."""

    cluster_id: str
    brokers: tuple[ReadyBroker, ...]
    pid: int = field(default_factory=os.getpid)
    ready_ms: int = field(default_factory=lambda: time.time_ns() // 1_000_000)
    controllers: tuple[ReadyBroker, ...] = ()
    clients: Mapping[str, str] = field(default_factory=dict)
    """The paths of the client configuration files by client type. Empty if the cluster is not secured."""
    control: Mapping[str, str] = field(default_factory=dict)
    """The control port URLs, by node ID."""
    console: str = ""
    """The URL of the web console, or an empty string."""
    metrics: Mapping[str, str] = field(default_factory=dict)
    """The URLs of the Prometheus endpoints, by node ID."""
    cluster_control: str = ""
    """The URL of the control port for the whole cluster, or an empty string."""
    registry: str = ""
    """The URL of the schema registry, or an empty string."""
    registry_credentials: str = ""
    """The path of the file with the registry's `USER:PASSWORD`, or an empty string."""
    inspection: Mapping[str, str] = field(default_factory=dict)
    """The inspection port URLs, by node ID."""

    @property
    def bootstrap_servers(self) -> str:
        return ",".join(broker.address for broker in self.brokers)

    def read_registry_credentials(self) -> str:
        """Return the registry's `USER:PASSWORD`, or an empty string if it requires no authentication."""
        if not self.registry_credentials:
            return ""
        with open(self.registry_credentials, encoding="utf-8") as file:
            return file.read().removesuffix("\n")

    def with_restarted(self, node: Ready) -> Ready:
        """Return a cluster's ready file content, updated with the process ID and URLs of a node that has restarted."""
        restarted = {broker.id: broker for broker in node.brokers}
        return replace(
            self,
            brokers=tuple(restarted.get(broker.id, broker) for broker in self.brokers),
            control={**self.control, **node.control},
            metrics={**self.metrics, **node.metrics},
        )

    def write(self, path: str) -> None:
        """Write the ready file to `path` atomically."""
        content = {
            "bootstrap_servers": self.bootstrap_servers,
            "cluster_id": self.cluster_id,
            "brokers": [broker.as_dict() for broker in self.brokers],
            "controllers": [controller.as_dict() for controller in self.controllers],
            "pid": self.pid,
            "ready_ms": self.ready_ms,
            **({"clients": dict(self.clients)} if self.clients else {}),
            **({"control": dict(self.control)} if self.control else {}),
            **({"cluster_control": self.cluster_control} if self.cluster_control else {}),
            **({"console": self.console} if self.console else {}),
            **({"registry": self.registry} if self.registry else {}),
            **({"registry_credentials": self.registry_credentials} if self.registry_credentials else {}),
            **({"metrics": dict(self.metrics)} if self.metrics else {}),
            **({"inspection": dict(self.inspection)} if self.inspection else {}),
        }
        text = json.dumps(content)
        if self.control or self.inspection:  # these URLs may contain a secret
            write_privately(path, text)
        else:
            write_atomically(path, f"{text}\n")

    def remove_if_unchanged(self, path: str) -> None:
        """Remove the ready file at `path`, unless another process has overwritten it."""
        with suppress(OSError, ValueError, KeyError, TypeError):
            if Ready.read(path) == self:
                system.remove(path)

    @staticmethod
    def remove_stale(path: str) -> None:
        """Remove a ready file that an earlier run left at `path`."""
        with suppress(FileNotFoundError):
            system.remove(path)

    @classmethod
    def read(cls, path: str) -> Ready | None:
        """Read the ready file at `path`, or return None if it does not exist."""
        try:
            with open(path, encoding="utf-8", opener=system.open_shared) as file:
                found: dict[str, Any] = json.load(file)
        except FileNotFoundError:
            return None
        brokers = tuple(ReadyBroker(**broker) for broker in found["brokers"])
        controllers = tuple(ReadyBroker(**controller) for controller in found.get("controllers", ()))
        pid, ready_ms, clients = found.get("pid", 0), found.get("ready_ms", 0), found.get("clients", {})
        ports = found.get("control", {}), found.get("console", ""), found.get("metrics", {})
        optional = {name: found.get(name, "") for name in ("cluster_control", "registry", "registry_credentials")}
        optional["inspection"] = found.get("inspection", {})
        return cls(found["cluster_id"], brokers, pid, ready_ms, controllers, clients, *ports, **optional)
