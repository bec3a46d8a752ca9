"""The deployment with real processes, real disks and the real commands."""

from __future__ import annotations

import asyncio
import os
import shutil
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING
from unittest.mock import patch

from blumfeld.env.environment import Env
from tests.cli.shell import blumfeld
from tests.launch.trio import HOST, Trio
from tests.sim.accidents.accident import Accident, AccidentFailed
from tests.sim.accidents.deployment import NODES, PROPERTIES

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk
    from tests.sim.accidents.cases import Case

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qk"
REPORTED_LINES = 40


class Processes:
    """A `Deployment` of real broker processes."""

    timeout_s = 120.0

    def __init__(self, trio: Trio, *, static: bool) -> None:
        self.env = Env.real()
        self.bootstrap_servers = trio.addresses("PLAINTEXT")
        self._trio = trio
        self._steps: list[str] = []
        if static:
            voters = ",".join(f"{node}@{HOST}:{trio.ports[node, 'CONTROLLER']}" for node in NODES)
            trio.properties["controller.quorum.voters"] = voters
        else:
            trio.format("--cluster-id", CLUSTER_ID)

    def disk(self, node: int) -> Disk:
        return self.env.disk

    def log_directory(self, node: int) -> str:
        return str(self._trio.home / str(node))

    def start(self, node: int) -> None:
        self._trio.start(node)

    def is_ready(self, node: int) -> bool:
        process = self._trio.processes[node]
        return process.is_running and process.poll_ready() is not None

    async def stop(self, node: int) -> None:
        await asyncio.to_thread(self._trio.processes[node].stop, self.timeout_s)

    def kill(self, node: int) -> None:
        self._trio.processes[node].kill()

    def wipe(self, node: int) -> None:
        shutil.rmtree(self.log_directory(node))

    async def elect_unclean(self, topic: str, partition: int) -> None:
        topic_partition = ("--topic", topic, "--partition", str(partition))
        self._run("elect-leaders", "--unclean", *topic_partition, "-b", self.bootstrap_servers, check=False)

    def recover_quorum(self, node: int, backup: str | None) -> None:
        source = () if backup is None else ("--metadata", backup)
        self._run("recover", "quorum", "--config", str(self._trio.write(node)), *source, "--execute")

    def recover_rejoin(self, node: int) -> None:
        self._run("recover", "rejoin", "--config", str(self._trio.write(node)), "--execute")

    def _run(self, *arguments: str, check: bool = True) -> None:
        done = blumfeld(*arguments)
        self.tell(f"$ blumfeld {' '.join(arguments)}\n{done.stdout}{done.stderr}")
        if check and done.returncode:
            raise AccidentFailed(f"`blumfeld {' '.join(arguments)}` exited with {done.returncode}: {done.stderr}")

    def tell(self, text: str) -> None:
        self._steps.append(text)

    def report(self) -> str:
        logs = [f"--- node {node}\n{process.tail(REPORTED_LINES)}" for node, process in self._trio.processes.items()]
        return "\n".join([*logs, "--- steps", *self._steps])


def run(case: Case, seed: int) -> list[str]:
    """Run one accident with real processes. Return the repairs that it needed, or raise AccidentFailed."""
    with (
        patch.dict(os.environ, CLUSTER_ID=CLUSTER_ID),
        tempfile.TemporaryDirectory(prefix="blumfeld-accident-") as home,
        Trio(Path(home), ("PLAINTEXT", "CONTROLLER"), PROPERTIES) as trio,
    ):
        deployment = Processes(trio, static=case.voters == "static")
        accident = Accident(deployment, case, seed)
        try:
            asyncio.run(accident.run())
        except Exception as error:
            raise AccidentFailed(f"{deployment.report()}\n{type(error).__name__}: {error}") from error
        return accident.repairs
