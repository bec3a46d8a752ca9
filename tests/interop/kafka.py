"""Runs a combined broker and controller node of Apache Kafka for interoperability tests.

The node formats its own directory, or starts on the data directory of a stopped Blumfeld broker (`in_place_of`).
"""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from blumfeld.node.plan import PLAN_FILE, Plan
from blumfeld.node.ports import free_port
from tests.helpers.waiting import wait_until
from tests.interop.java import java_command
from tests.interop.java_tools import tool

CLUSTER_ID = "AAAAAAAAQAC5AAAAAAAAAA"
START_TIMEOUT_S = 300
STOP_TIMEOUT_S = 60
STARTED = "Kafka Server started"
SHORT_SESSION = {"broker.session.timeout.ms": "3000", "broker.heartbeat.interval.ms": "500"}
"""A short broker session, so that the previous broker's registration expires quickly."""

LOGGING = """\
status = error
appender.console.type = Console
appender.console.name = console
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = %p %d{HH:mm:ss.SSS} %m (%c)%n
rootLogger.level = INFO
rootLogger.appenderRef.console.ref = console
"""


class KafkaServer:
    """A context manager that runs an Apache Kafka node on formatted directories."""

    def __init__(self, settings: Path, log: Path, jars: list[str]) -> None:
        self._settings = settings
        self._log = log
        logging = log.with_suffix(".log4j2.properties")
        self.java = java_command(jars, "-Xmx512m", f"-Dlog4j2.configurationFile={logging}")
        logging.write_text(LOGGING)
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> KafkaServer:
        with self._log.open("wb") as log:
            command = [*self.java, "kafka.Kafka", str(self._settings)]
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            self._wait_until_started(self._process)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.terminate()
        assert self._process is not None
        try:
            self._process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self.kill()

    def terminate(self) -> None:
        """Send SIGTERM without waiting for the process to exit."""
        assert self._process is not None
        self._process.terminate()

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        assert self._process is not None
        self._process.kill()
        self._process.wait()

    def _wait_until_started(self, process: subprocess.Popen[bytes]) -> None:
        wait_until(
            lambda: STARTED in self._log.read_text(),
            "Apache Kafka has started",
            timeout_s=START_TIMEOUT_S,
            interval_s=0.05,
            processes=[process],
            details=lambda: self._log.read_text()[-2000:],
        )


class ApacheKafka:
    """A context manager that configures, formats and runs an Apache Kafka node on free loopback ports.

    Args:
        format_options: Extra StorageTool options, or None if the directory is already formatted.
        standalone: False for a node that joins an existing quorum.
    """

    def __init__(
        self,
        directory: Path,
        jars: list[str],
        *,
        ports: tuple[int, int] | None = None,
        advertised_port: int | None = None,
        properties: Mapping[str, str] | None = None,
        format_options: Sequence[str] | None = (),
        standalone: bool = True,
    ) -> None:
        is_static = "controller.quorum.voters" in (properties or {})
        self._quorum_options = [] if is_static else ["--standalone" if standalone else "--no-initial-controllers"]
        self.port, self.controller_port = ports or free_ports(2)
        self._directory = directory
        self._jars = jars
        self._server: KafkaServer | None = None
        self._format_options = format_options
        self._properties = {
            "process.roles": "broker,controller",
            "node.id": "1",
            "controller.quorum.bootstrap.servers": f"127.0.0.1:{self.controller_port}",
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{self.controller_port}",
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{advertised_port or self.port}",
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "log.dirs": str(directory / "data"),
            "offsets.topic.replication.factor": "1",
            "offsets.topic.num.partitions": "1",
            "transaction.state.log.replication.factor": "1",
            "transaction.state.log.num.partitions": "1",
            "transaction.state.log.min.isr": "1",
            "share.coordinator.state.topic.replication.factor": "1",
            "group.initial.rebalance.delay.ms": "0",
            **(properties or {}),
        }

    @classmethod
    def in_place_of(
        cls, directory: Path, jars: list[str], data: Path, *, properties: Mapping[str, str] | None = None
    ) -> ApacheKafka:
        """Return a node that reuses the data, node ID and ports of a single-broker `blumfeld up --data DATA`.

        The controller port must be the one in the voter set, because Apache Kafka uses it to reach its own quorum.
        """
        [node] = Plan.load(str(data / PLAN_FILE)).nodes
        given = {"node.id": str(node.id), "log.dirs": str(node.directory), **SHORT_SESSION}
        return cls(
            directory,
            jars,
            ports=(node.port, node.controller_port),
            properties={**given, **(properties or {})},
            format_options=None,
        )

    @property
    def data(self) -> Path:
        return Path(self._properties["log.dirs"])

    @property
    def settings(self) -> Path:
        """The path of the node's server.properties."""
        return self._directory / "server.properties"

    @property
    def bootstrap_servers(self) -> str:
        return f"127.0.0.1:{self.port}"

    @property
    def log(self) -> Path:
        return self._directory / "server.log"

    def __enter__(self) -> ApacheKafka:
        self._directory.mkdir(parents=True, exist_ok=True)
        self.settings.write_text("".join(f"{name}={value}\n" for name, value in self._properties.items()))
        server = KafkaServer(self.settings, self.log, self._jars)
        if self._format_options is not None:
            options = [*self._quorum_options, "-t", CLUSTER_ID, "-c", str(self.settings), *self._format_options]
            tool("kafka.tools.StorageTool", "format", *options)
        self._server = server.__enter__()
        return self

    def __exit__(self, *_: object) -> None:
        assert self._server is not None
        self._server.__exit__()

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        assert self._server is not None
        self._server.kill()


def free_ports(count: int) -> list[int]:
    """Return free ports outside the ephemeral range, so that they stay free while a JVM starts."""
    ports: set[int] = set()
    while len(ports) < count:
        ports.add(free_port("127.0.0.1", ports))
    return list(ports)
