"""Runs three broker processes that reach each other through proxies, while clients connect directly.

Every broker has three listeners: CLIENT for clients, INTERNAL for replication, and CONTROLLER for Raft, heartbeats and
forwarded requests. The last two advertise the addresses of the proxies (`links.py`).
"""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from blumfeld.node.plan import PLAN_FILE, NodePlan, Plan
from blumfeld.node.ports import free_port
from tests.helpers.forked_broker import ForkedBroker
from tests.robustness.links import HOST

PROTOCOLS = "INTERNAL:PLAINTEXT,CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT"
READY_S = 60.0


class Links:
    """A handle to the proxy process."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tests.robustness.links"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def do(self, **command: Any) -> None:
        """Send a command to the proxy process and wait for it to complete."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        with self._lock:
            self._process.stdin.write(json.dumps(command) + "\n")
            self._process.stdin.flush()
            assert self._process.stdout.readline() == "done\n", "the proxy process exited"

    def close(self) -> None:
        """Stop the proxy process."""
        self._process.terminate()
        self._process.wait(10)
        for pipe in (self._process.stdin, self._process.stdout):
            if pipe is not None:
                pipe.close()


class Node:
    """One broker process behind its proxies."""

    def __init__(self, plan: NodePlan, process: ForkedBroker, client_port: int, links: Links) -> None:
        self.id = plan.id
        self.process = process
        self.client_port = client_port
        self.is_down = True
        self.is_paused = False
        self._links = links

    def start(self) -> None:
        """Start the broker without waiting for it to be ready."""
        self._links.do(do="open", node=self.id)
        self.process.start()
        self.is_down = False

    def wait_ready(self) -> None:
        self.process.wait_ready(READY_S)

    def kill(self) -> None:
        """Kill the broker with SIGKILL and refuse new connections to its proxies."""
        self.is_down, self.is_paused = True, False
        self._links.do(do="close", node=self.id)
        self.process.kill()

    def stop(self) -> int:
        """Perform a controlled shutdown and return the exit code."""
        self.is_down = True
        code = self.process.stop()
        self._links.do(do="close", node=self.id)
        return code

    def pause(self) -> None:
        self.is_paused = True
        self.process.signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.is_paused = False
        self.process.signal(signal.SIGCONT)


class ProxiedCluster:
    """A context manager that runs the brokers and proxies. Data and logs remain in `directory`."""

    def __init__(self, directory: Path, config: Mapping[str, str], brokers: int = 3) -> None:
        self.directory = directory
        self.links = Links()
        self.nodes: dict[int, Node] = {}
        taken: set[int] = set()

        def port() -> int:
            found = free_port(HOST, taken)
            taken.add(found)
            return found

        data = directory / "data"
        settings = tuple(f"{name}={value}" for name, value in config.items())
        plan = Plan.create(brokers=brokers, data=str(data), profile="test", settings=settings)
        plan.save(str(data / PLAN_FILE))
        taken.update(n for node in plan.nodes for n in (node.port, node.controller_port))
        for node in plan.nodes:
            internal, controller, internal_proxy = port(), port(), port()
            own = [
                f"listeners=INTERNAL://{HOST}:{internal},CLIENT://{HOST}:{node.port},CONTROLLER://{HOST}:{controller}",
                (
                    f"advertised.listeners=INTERNAL://{HOST}:{internal_proxy},CLIENT://{HOST}:{node.port},"
                    f"CONTROLLER://{HOST}:{node.controller_port}"
                ),
                f"listener.security.protocol.map={PROTOCOLS}",
                "inter.broker.listener.name=INTERNAL",
            ]
            process = ForkedBroker(
                [
                    *("up", "--plan", str(data / PLAN_FILE), "--node", str(node.id)),
                    *(part for setting in own for part in ("--set", setting)),
                ],
                ready_file=str(directory / f"{node.id}.ready"),
                log_file=str(directory / f"{node.id}.log"),
            )
            self.nodes[node.id] = Node(node, process, node.port, self.links)
            self.links.do(do="route", node=node.id, listen=internal_proxy, to=internal)
            self.links.do(do="route", node=node.id, listen=node.controller_port, to=controller)

    @property
    def bootstrap_servers(self) -> str:
        return ",".join(f"{HOST}:{node.client_port}" for node in self.nodes.values())

    def data_of(self, node: int) -> Path:
        """Return a node's log directory."""
        return self.directory / "data" / str(node)

    def start(self) -> None:
        """Start all nodes and wait until they are ready."""
        for node in self.nodes.values():
            node.start()
        for node in self.nodes.values():
            node.wait_ready()

    def stop(self) -> None:
        """Stop all running nodes concurrently."""
        running = [node for node in self.nodes.values() if node.process.is_running]
        for node in running:
            node.process.signal(signal.SIGCONT)
            node.process.signal(signal.SIGTERM)
        for node in running:
            node.process.wait(30)
            node.is_down = True

    def __enter__(self) -> ProxiedCluster:
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        self.links.close()
