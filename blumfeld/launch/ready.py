"""The ready file: machine-readable proof that produce and group join work.

Appears complete or not at all (written beside, then renamed), and goes when what it speaks of ends:
`{"bootstrap_servers": "127.0.0.1:9092,…", "cluster_id": …, "brokers": [{"id": 1, "pid": 123, "host": …, "port": …}],
"controllers": [], "pid": 123, "ready_ms": 1767225600000}`, where `controllers` are nodes that are nothing else.
A node whose first listener has TLS says `"tls": true`, too. Where clients have to show something, `clients` are files
that say what (`{"java": path, …}`). `control` has the address of each node's control port, where there is one
(`{"1": "http://127.0.0.1:…"}`); others may not read the file then. `metrics` has in the same way where each node's
metrics are read. `console` is the address of the web pages of `up --console`.

Only a process that was killed leaves it behind. A reader can tell: no process has that `pid` (the one that was started,
which several brokers have in common), or one that is younger than `ready_ms`. The next start removes it first.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from typing import Any

IN_DATA = "ready.json"
"""In a log directory of a node with a control port: the ready file, for who knows where its data are."""
GREETING = "  ready in "
"""Is in what a node says on standard output when it serves, before the file appears."""


@dataclass(frozen=True, slots=True)
class ReadyBroker:
    """One node that serves."""

    id: int
    pid: int
    host: str
    port: int
    tls: bool = False

    def as_dict(self) -> dict[str, Any]:
        """What the file says of it."""
        return {name: value for name, value in asdict(self).items() if name != "tls" or value}

    @property
    def address(self) -> str:
        """`host:port`, as clients are told it."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class Ready:
    """What the ready file says."""

    cluster_id: str
    brokers: tuple[ReadyBroker, ...]
    pid: int = field(default_factory=os.getpid)
    ready_ms: int = field(default_factory=lambda: time.time_ns() // 1_000_000)
    controllers: tuple[ReadyBroker, ...] = ()
    clients: Mapping[str, str] = field(default_factory=dict)
    """Files by which clients get in, by what they are for; none where everybody does."""
    control: Mapping[str, str] = field(default_factory=dict)
    """Addresses of control ports by node id."""
    console: str = ""
    """The address of its web pages, where there are some."""
    metrics: Mapping[str, str] = field(default_factory=dict)
    """Where Prometheus reads metrics, by node id."""

    @property
    def bootstrap_servers(self) -> str:
        return ",".join(broker.address for broker in self.brokers)

    def write(self, path: str) -> None:
        """Write to `path` so that a reader sees all of it or nothing."""
        said = {
            "bootstrap_servers": self.bootstrap_servers,
            "cluster_id": self.cluster_id,
            "brokers": [broker.as_dict() for broker in self.brokers],
            "controllers": [controller.as_dict() for controller in self.controllers],
            "pid": self.pid,
            "ready_ms": self.ready_ms,
            **({"clients": dict(self.clients)} if self.clients else {}),
            **({"control": dict(self.control)} if self.control else {}),
            **({"console": self.console} if self.console else {}),
            **({"metrics": dict(self.metrics)} if self.metrics else {}),
        }
        text = json.dumps(said)
        if self.control:  # may be a secret
            from blumfeld.launch.private_files import write_privately

            write_privately(path, text)
            return
        partial = f"{path}.part"
        try:
            with open(partial, "w", encoding="utf-8") as file:
                file.write(f"{text}\n")
        except OSError as error:  # a failed write does not name its file
            raise OSError(error.errno, error.strerror, error.filename or path) from error
        os.replace(partial, path)

    def take_back(self, path: str) -> None:
        """Remove what `write` wrote: nobody serves any more. What another process wrote there since stays."""
        with suppress(OSError, ValueError, KeyError, TypeError):
            if Ready.read(path) == self:
                os.remove(path)

    @staticmethod
    def withdraw(path: str) -> None:
        """Remove what an earlier run left at `path`: it proves nothing of the one that begins."""
        with suppress(FileNotFoundError):
            os.remove(path)

    @classmethod
    def read(cls, path: str) -> Ready | None:
        """What `path` says, or None while it does not exist."""
        try:
            with open(path, encoding="utf-8") as file:
                found: dict[str, Any] = json.load(file)
        except FileNotFoundError:
            return None
        brokers = tuple(ReadyBroker(**broker) for broker in found["brokers"])
        controllers = tuple(ReadyBroker(**controller) for controller in found.get("controllers", ()))
        pid, ready_ms, clients = found.get("pid", 0), found.get("ready_ms", 0), found.get("clients", {})
        ports = found.get("control", {}), found.get("console", ""), found.get("metrics", {})
        return cls(found["cluster_id"], brokers, pid, ready_ms, controllers, clients, *ports)
