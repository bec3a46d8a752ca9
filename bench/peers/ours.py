"""Runs Blumfeld behind the `Peer` interface."""

from __future__ import annotations

import json
import signal
import sys
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from bench.bytecode import keep_bytecode
from bench.peers.peer import STOP_TIMEOUT_S
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.node.plan import PLAN_FILE, Plan
from blumfeld.storage.directories.data_format import DATA_FORMAT_KEY


class CheckoutProcess(BrokerProcess):
    """A broker process that imports Blumfeld from another checkout, with this interpreter and its dependencies."""

    def __init__(self, checkout: Path, arguments: Sequence[str], *, ready_file: str, log_file: str) -> None:
        super().__init__(arguments, ready_file=ready_file, log_file=log_file)
        self._checkout = str(checkout.resolve())

    def command(self) -> list[str]:
        """Return the child's command line."""
        code = f"import runpy, sys; sys.path.insert(0, {self._checkout!r}); "
        code += "runpy.run_module('blumfeld', run_name='__main__')"
        return [sys.executable, "-P", "-c", code, *self._own_arguments()]


class BlumfeldPeer:
    """A cluster of Blumfeld processes, with data directories unless `in_memory`. `properties` apply to each node.

    With `checkout`, the brokers run the code in that directory instead of the installed package.
    """

    name = "Blumfeld"

    def __init__(
        self,
        directory: Path,
        nodes: int = 1,
        properties: Mapping[str, str] | None = None,
        *,
        in_memory: bool = False,
        profile: str = "dev",
        checkout: Path | None = None,
    ) -> None:
        keep_bytecode()
        directory.mkdir(parents=True, exist_ok=True)
        self._plan = Plan.create(brokers=nodes, data=None if in_memory else str(directory / "data"), profile=profile)
        plan_file = directory / "data" / PLAN_FILE
        self._plan.save(str(plan_file))
        if checkout is not None:  # An older release refuses a newer data format, although the cluster has no data yet.
            plan_file.write_text(json.dumps({**json.loads(plan_file.read_bytes()), DATA_FORMAT_KEY: 1}))
        settings = [word for name, value in (properties or {}).items() for word in ("--set", f"{name}={value}")]
        make_process = BrokerProcess if checkout is None else partial(CheckoutProcess, checkout)
        self._processes = {
            node.id: make_process(
                ["up", "--plan", str(plan_file), "--node", str(node.id), *settings],
                ready_file=str(directory / f"{node.id}.ready"),
                log_file=str(directory / f"{node.id}.log"),
            )
            for node in self._plan.nodes
        }

    @property
    def bootstrap_servers(self) -> str:
        return ",".join(f"{node.host}:{node.port}" for node in self._plan.nodes)

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self._processes.values()]

    def start(self, node: int | None = None) -> None:
        """Start one node or all nodes without waiting."""
        for n in self._processes if node is None else [node]:
            self._processes[n].start()

    def wait_ready(self) -> None:
        """Wait until every node is ready."""
        for process in self._processes.values():
            process.wait_ready(60)

    def kill(self, node: int) -> None:
        """Kill one node with SIGKILL."""
        self._processes[node].kill()

    def stop(self, node: int | None = None, timeout_s: float = STOP_TIMEOUT_S) -> None:
        """Shut down one node or all nodes cleanly."""
        stopping = list(self._processes.values()) if node is None else [self._processes[node]]
        for process in stopping:
            process.signal(signal.SIGTERM)
        for process in stopping:
            process.wait(timeout_s)

    def __enter__(self) -> BlumfeldPeer:
        return self

    def __exit__(self, *exc: object) -> None:
        for process in self._processes.values():
            process.kill()
