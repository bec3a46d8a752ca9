"""The security configuration of a local cluster: broker properties and matching client configuration files.

The files are in a directory that only its owner can read: `guard/` in the data directory, or a temporary directory. The
modules that set up users, TLS, OAuth and ACLs each add their settings to a `ClusterSecurity` before the node properties
are resolved. The settings are then saved, and every process that starts one of the cluster's nodes reads them.

The client listener of a secured cluster is named CLIENTS. If there are several nodes, they connect to each other on the
loopback listeners INTERNAL and CONTROLLER. Those two listeners use SASL/PLAIN with a shared secret, and never TLS.
"""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from secrets import token_urlsafe
from typing import Final

from blumfeld.node.private_files import runtime_directory, temporary_directory, write_privately
from blumfeld.security.sasl.jaas import format_login_module
from blumfeld.security.sasl.plain import MODULE_CLASS

NODE_FILE: Final = "nodes.json"
NODES: Final = "nodes"
"""The user name with which nodes authenticate to each other."""
NODES_SECRET: Final = "nodes-secret"  # noqa: S105  a file name, not a secret
SECURED_LISTENERS: Final = frozenset({"CLIENTS", "INTERNAL"})
"""The broker listener names of a secured cluster."""
JAVA, LIBRDKAFKA, PYTHON = "java.properties", "librdkafka.properties", "kafka_python.py"
_PROTOCOLS: Final = {
    (False, False): "PLAINTEXT",
    (False, True): "SSL",
    (True, False): "SASL_PLAINTEXT",
    (True, True): "SASL_SSL",
}
_LOOPBACK: Final = "127.0.0.1"


@dataclass(slots=True)
class ClusterSecurity:
    """The accumulated security settings of a cluster.

    Attributes:
        mechanisms: The enabled SASL mechanisms. The client configuration files use the first one.
        nodes: Broker properties for all nodes.
        files: The contents of additional files, by file name.
        java: Settings for Java clients.
        librdkafka: Settings for librdkafka clients.
        python_code: Python source that the expressions in `python` depend on.
    """

    directory: str
    is_temporary: bool = False
    mechanisms: list[str] = field(default_factory=list)
    is_encrypted: bool = False
    nodes: dict[str, str] = field(default_factory=dict)
    files: dict[str, str] = field(default_factory=dict)
    java: dict[str, str] = field(default_factory=dict)
    librdkafka: dict[str, str] = field(default_factory=dict)
    python: dict[str, str] = field(default_factory=dict)
    """Settings for kafka-python. The values are Python expressions."""
    python_code: str = ""
    unconfirmed_users: dict[str, str] = field(default_factory=dict)
    """The given SCRAM users and passwords, if one differs from the saved password and no broker has accepted it yet."""
    password_warnings: dict[str, str] = field(default_factory=dict)
    """The warning for each unconfirmed user of a seed whose refused password does not stop the start."""

    def __post_init__(self) -> None:
        self.files[NODES_SECRET] = (self.read_saved(NODES_SECRET) or token_urlsafe(24)).strip()

    @classmethod
    def for_data(cls, data: str | None, make_temp_dir: Callable[[], str] = temporary_directory) -> ClusterSecurity:
        """Create empty security settings whose files are kept in `data`, or in a temporary directory if it is None."""
        if data is None:
            return cls(make_temp_dir(), is_temporary=True)
        return cls(os.path.join(os.path.abspath(data), "guard"))

    def __enter__(self) -> ClusterSecurity:
        return self

    def __exit__(self, *_: object) -> None:
        if self.is_temporary:
            shutil.rmtree(self.directory, ignore_errors=True)

    def path(self, name: str) -> str:
        """Return the path of a file in the security directory."""
        return os.path.join(self.directory, name)

    def read_saved(self, name: str) -> str | None:
        """Return the content of a file saved by an earlier start, or None if it does not exist."""
        try:
            return Path(self.path(name)).read_text()
        except FileNotFoundError:
            return None

    @property
    def protocol(self) -> str:
        """The security protocol of the client listener."""
        return _PROTOCOLS[bool(self.mechanisms), self.is_encrypted]

    @property
    def node_properties(self) -> dict[str, str]:
        """The security properties for every node."""
        protocols = f"CLIENTS:{self.protocol},INTERNAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"
        mechanisms = {"sasl.enabled.mechanisms": ",".join(self.mechanisms)} if self.mechanisms else {}
        return {
            "listener.security.protocol.map": protocols,
            **mechanisms,
            **self._inter_node_properties(),
            **self.nodes,
        }

    def _inter_node_properties(self) -> dict[str, str]:
        """Return the SASL/PLAIN properties with which nodes authenticate to each other using the shared secret."""
        secret = self.files[NODES_SECRET]
        module = format_login_module(
            MODULE_CLASS, [("username", NODES), ("password", secret), (f"user_{NODES}", secret)]
        )
        own = {"sasl.enabled.mechanisms": "PLAIN", "plain.sasl.jaas.config": module}
        return {
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "sasl.mechanism.controller.protocol": "PLAIN",
            **{
                f"listener.name.{listener}.{name}": text
                for listener in ("internal", "controller")
                for name, text in own.items()
            },
        }

    @property
    def client_files(self) -> dict[str, str]:
        """The paths of the client configuration files, by client type."""
        names = {"java": JAVA, "librdkafka": LIBRDKAFKA, "python": PYTHON}
        return {kind: self.path(name) for kind, name in names.items()}

    def save(self) -> None:
        """Write the node properties and the client configuration files. Raises OSError."""
        os.makedirs(self.directory, mode=0o700, exist_ok=True)
        os.chmod(self.directory, 0o700)
        write_privately(self.path(NODE_FILE), json.dumps(self.node_properties, indent=2))
        for name, text in self.files.items():
            write_privately(self.path(name), text)
        self.save_client_files()

    def save_client_files(self, bootstrap_servers: str = "") -> None:
        """Write the client configuration files, with the brokers' addresses once they are known. Raises OSError."""
        address = {"bootstrap.servers": bootstrap_servers} if bootstrap_servers else {}
        common = {"security.protocol": self.protocol}
        if self.mechanisms:
            common["sasl.mechanism"] = self.mechanisms[0]
        write_privately(self.path(JAVA), _lines({**address, **common, **self.java}))
        write_privately(self.path(LIBRDKAFKA), _lines({**address, **common, **self.librdkafka}))
        python = {name.replace(".", "_"): repr(value) for name, value in common.items()} | self.python
        settings = "".join(f"    {name!r}: {expression},\n" for name, expression in python.items())
        header = '"""For kafka-python: KafkaConsumer("topic", bootstrap_servers=BOOTSTRAP_SERVERS, **SETTINGS)."""\n'
        # The address is not in SETTINGS, because a call that also passes it by name would raise TypeError.
        constants = f"BOOTSTRAP_SERVERS = {bootstrap_servers!r}\nSETTINGS = {{\n{settings}}}\n"
        write_privately(self.path(PYTHON), f"{header}{self.python_code}\n{constants}")


def _lines(properties: Mapping[str, str]) -> str:
    return "".join(f"{name}={value}\n" for name, value in properties.items())


def read_node_properties(directory: str) -> dict[str, str]:
    """Return the node properties saved in a security directory. Raises OSError."""
    found: dict[str, str] = json.loads(Path(directory, NODE_FILE).read_text())
    return found


def secured_listeners(host: str, port: int, controller: str, *, alone: bool) -> dict[str, str]:
    """Return the listener properties of a secured node.

    `controller` is the controller listener with a leading comma (`,NAME://host:port`), or empty if there is none.
    `alone` is true for a single-node cluster, which needs no INTERNAL listener.
    """
    internal = "" if alone else f",INTERNAL://{_LOOPBACK}:0"
    return {
        "listeners": f"CLIENTS://{host}:{port}{internal}{controller}",
        "inter.broker.listener.name": "CLIENTS" if alone else "INTERNAL",
    }


# Lookup of a running cluster's security directory by broker port.


class PortRegistration:
    """A context manager that maps a running cluster's broker ports to the directory with its security files.

    `blumfeld token` uses this mapping to find the directory.
    """

    def __init__(self, directory: str, ports: list[int]) -> None:
        self._directory = directory
        self._paths = [runtime_directory() / str(port) for port in ports]

    def __enter__(self) -> PortRegistration:
        for path in self._paths:
            path.write_text(self._directory)
        return self

    def __exit__(self, *_: object) -> None:
        for path in self._paths:
            path.unlink(missing_ok=True)


def security_directory_for_port(port: int) -> str | None:
    """Return the security directory of the local cluster that has a broker on `port`.

    Return None if there is no such directory. Raises OSError.
    """
    try:
        return (runtime_directory() / str(port)).read_text()
    except FileNotFoundError:
        return None
