"""Runs Apache Kafka for comparison, as combined KRaft nodes on loopback."""

from __future__ import annotations

import shutil
import signal
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path

from bench.peers.jars import JarsMissing, kafka_jars
from bench.peers.peer import STOP_TIMEOUT_S
from blumfeld.node.ports import free_port

CLUSTER_ID = "AAAAAAAAQAC5AAAAAAAAAA"
START_TIMEOUT_S = 120.0
STARTED = b"Kafka Server started"
HEAP = ("-server", "-Xmx1G", "-Xms1G")
COLLECTOR = ("-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35")
JVM_OPTIONS = (*HEAP, *COLLECTOR)
LOG4J = """rootLogger.level = INFO
rootLogger.appenderRef.out.ref = out
appender.out.type = Console
appender.out.name = out
appender.out.layout.type = PatternLayout
appender.out.layout.pattern = [%d] %p %m (%c)%n
"""


def why_unavailable() -> str | None:
    """Return why Apache Kafka cannot run, or None if it can. Download the JARs if needed."""
    if shutil.which("java") is None:
        return "`java` is not on the PATH"
    try:
        kafka_jars()
    except JarsMissing as missing:
        return str(missing)
    return None


class KafkaPeer:
    """An Apache Kafka cluster of `nodes` combined nodes, with the heap and GC settings of Kafka's start script.

    `properties` are added to each node's configuration. With `own_session`, each process starts a new session as
    Blumfeld's do, which matters because Linux divides CPU time among sessions first.
    """

    name = "Apache Kafka"

    def __init__(
        self,
        directory: Path,
        nodes: int = 1,
        properties: Mapping[str, str] | None = None,
        *,
        own_session: bool = False,
    ) -> None:
        self._own_session = own_session
        self._directory = directory
        self._properties = "".join(f"{name}={value}\n" for name, value in (properties or {}).items())
        self._classpath = ":".join(kafka_jars())
        self._children: dict[int, subprocess.Popen[bytes]] = {}
        self._log_starts: dict[int, int] = {}
        taken: set[int] = set()
        self._ports: dict[int, tuple[int, int]] = {}
        for node in range(1, nodes + 1):
            client = free_port("127.0.0.1", taken)
            taken.add(client)
            controller = free_port("127.0.0.1", taken)
            taken.add(controller)
            self._ports[node] = (client, controller)
        for node in self._ports:
            self._format(node)

    @property
    def bootstrap_servers(self) -> str:
        return ",".join(f"127.0.0.1:{client}" for client, _ in self._ports.values())

    @property
    def pids(self) -> list[int]:
        return [child.pid for _, child in sorted(self._children.items())]

    def _format(self, node: int) -> None:
        home = self._directory / str(node)
        home.mkdir(parents=True)
        client, controller = self._ports[node]
        factor = min(3, len(self._ports))
        voters = ",".join(f"{n}@127.0.0.1:{ports[1]}" for n, ports in self._ports.items())
        (home / "log4j2.properties").write_text(LOG4J)
        (home / "server.properties").write_text(
            f"""process.roles=broker,controller
node.id={node}
controller.quorum.voters={voters}
listeners=PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller}
advertised.listeners=PLAINTEXT://127.0.0.1:{client}
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs={home}/data
offsets.topic.replication.factor={factor}
transaction.state.log.replication.factor={factor}
share.coordinator.state.topic.replication.factor={factor}
{self._properties}"""
        )
        self._java(node, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", str(home / "server.properties"))

    def _command(self, node: int, main: str, *arguments: str) -> list[str]:
        home = self._directory / str(node)
        return [
            *("java", *JVM_OPTIONS),
            *("-cp", self._classpath, f"-Dlog4j2.configurationFile={home}/log4j2.properties", main),
            *arguments,
        ]

    def _java(self, node: int, main: str, *arguments: str) -> None:
        subprocess.run(self._command(node, main, *arguments), check=True, capture_output=True)

    def start(self, node: int | None = None) -> None:
        """Start one node or all nodes without waiting."""
        for n in self._ports if node is None else [node]:
            home = self._directory / str(n)
            with open(home / "server.log", "ab") as log:
                self._log_starts[n] = log.tell()
                self._children[n] = subprocess.Popen(
                    self._command(n, "kafka.Kafka", str(home / "server.properties")),
                    stdout=log,
                    stderr=log,
                    start_new_session=self._own_session,
                )

    def wait_ready(self) -> None:
        """Wait until every node has logged that it started."""
        deadline = time.monotonic() + START_TIMEOUT_S
        for node, child in self._children.items():
            log = self._directory / str(node) / "server.log"
            while STARTED not in log.read_bytes()[self._log_starts[node] :]:
                if child.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"Apache Kafka node {node} did not start:\n{log.read_text()[-2000:]}")
                time.sleep(0.05)

    def kill(self, node: int) -> None:
        """Kill one node with SIGKILL."""
        self._children[node].send_signal(signal.SIGKILL)
        self._children[node].wait()

    def stop(self, node: int | None = None, timeout_s: float = STOP_TIMEOUT_S) -> None:
        """Shut down one node or all nodes cleanly."""
        stopping = list(self._children.values()) if node is None else [self._children[node]]
        for child in stopping:
            child.terminate()
        for child in stopping:
            try:
                child.wait(timeout_s)
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait()

    def __enter__(self) -> KafkaPeer:
        return self

    def __exit__(self, *exc: object) -> None:
        for node in self._children:
            self.kill(node)
