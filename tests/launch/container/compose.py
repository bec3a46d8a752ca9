"""Runs the services of a Compose file as local processes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from blumfeld.node.ports import free_port
from blumfeld.node.ready_file import Ready
from tests.helpers.waiting import wait_until

STOP_S = 60.0
TIMEOUT_S = 60.0
COMMON = {
    "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
    "KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR": "1",
}


class Services:
    """The services of a Compose file, run as local processes."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._ports: set[int] = set()
        self._environments: dict[str, Mapping[str, str]] = {}
        self.children: dict[str, subprocess.Popen[bytes]] = {}

    def port(self) -> int:
        port = free_port("127.0.0.1", self._ports)
        self._ports.add(port)
        return port

    def start(self, name: str, environment: Mapping[str, str]) -> None:
        self._environments[name] = environment
        self._ready_file(name).unlink(missing_ok=True)
        given = {k: v for k, v in os.environ.items() if not k.startswith("KAFKA_")}
        with open(self._directory / f"{name}.log", "wb") as log:
            self.children[name] = subprocess.Popen(
                [sys.executable, "-m", "blumfeld", "up", "--ready-file", str(self._ready_file(name))],
                env={**given, **COMMON, "KAFKA_LOG_DIRS": str(self._directory / name), **environment},
                stdout=log,
                stderr=log,
            )

    def _ready_file(self, name: str) -> Path:
        return self._directory / f"{name}.ready"

    def log(self, name: str) -> str:
        return (self._directory / f"{name}.log").read_text()

    def wait_ready(self) -> dict[str, Ready]:
        return {
            name: wait_until(
                partial(Ready.read, str(self._ready_file(name))),
                f"{name} is ready",
                processes=self.children.values(),
                details=lambda: "\n".join(map(self.log, self.children)),
            )
            for name in self.children
        }

    def start_again(self, name: str) -> None:
        self.start(name, self._environments[name])

    def stop(self, name: str) -> int:
        self.children[name].send_signal(signal.SIGTERM)
        return self.children[name].wait(STOP_S)
