"""Follows the migration guide step by step, writing its files and running its commands with bash.

Only ports and directories are changed. Apache Kafka's scripts, `blumfeld up` and `blumfeld down` are shell functions
that call back into this process. That lets the tools share one JVM, ties the nodes' lifetime to the test, and makes a
stop command wait until the node has exited. The guide's `sleep` calls are shortened. To follow the guide with Kafka
4.3, set $KAFKA_LIBS to its JARs.
"""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from itertools import groupby
from itertools import product as product_of
from pathlib import Path
from typing import Any

from blumfeld.node.ports import free_port
from tests.helpers.forked_broker import ForkedBroker
from tests.helpers.waiting import WaitFailed
from tests.interop.java import require_java
from tests.interop.java_tools import JavaTools, ToolFailed
from tests.interop.kafka import KafkaServer

PAGE = Path(__file__).parents[3] / "docs" / "guides" / "migration.md"
READY_S = 300.0
STEP_S = 900.0
OLD, NEW = 1, 4
"""The IDs of the first old and first new node in the guide. Commands for them are repeated for higher IDs."""
TOOLS = {
    "kafka-cluster.sh": "ClusterTool",
    "kafka-configs.sh": "org.apache.kafka.tools.ConfigCommand",
    "kafka-reassign-partitions.sh": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "kafka-storage.sh": "kafka.tools.StorageTool",
    "kafka-topics.sh": "TopicCommand",
}
TOOLS_OF_4_3 = {**TOOLS, "kafka-configs.sh": "kafka.admin.ConfigCommand"}
OWN = ("kafka-server-start.sh", "kafka-server-stop.sh")
JOINS = {"Apache Kafka": "kafka-storage.sh", "Blumfeld": "blumfeld format"}
STOPS = {"Apache Kafka": "kafka-server-stop.sh", "Blumfeld": "blumfeld down"}
"""Marker strings that identify the code blocks specific to one product."""
BLUMFELD = 'blumfeld() { case "$1" in up | down) ask "$@" ;; *) command blumfeld "$@" ;; esac; }'
SLEEP = "sleep() { command sleep 0.1; }"
FIRST_CLUSTER_ID = "AAAAAAAAQAC5AAAAAAAAAA"


class Guide:
    """A context manager that executes the migration guide: call `begin`, then `migrate`."""

    def __init__(self, home: Path, nodes: int, properties: Mapping[str, str]) -> None:
        """Prepare `nodes` nodes per product, which get `properties` in addition to the guide's settings."""
        self.home = home
        self.brokers = [OLD + number for number in range(nodes)]
        """The IDs of the brokers that currently hold the replicas."""
        self._nodes = nodes
        self._product = "Blumfeld"
        self._properties = properties
        self._release = re.findall(r"kafka-clients-(\d+\.\d+)", " ".join(require_java()))[0]
        self._ports: dict[str, str] = {}
        self._servers: dict[int, KafkaServer] = {}
        self._processes: dict[int, ForkedBroker] = {}
        self._stack = ExitStack()
        self._tools = JavaTools()
        self._server = socket.create_server(("127.0.0.1", 0))

    def __enter__(self) -> Guide:
        self._stack.callback(self._tools.close)
        threading.Thread(target=self._serve, daemon=True).start()
        return self

    def __exit__(self, *exc: object) -> None:
        self._stack.close()
        self._server.close()

    @property
    def directories(self) -> list[Path]:
        """The log directories of the current brokers."""
        return [self.home / f"node-{broker}" for broker in self.brokers]

    def address(self, node: int) -> str:
        """Return a node's client address, which is known before the node starts."""
        return self._localize(f"127.0.0.1:9{node}92")

    def begin(self) -> None:
        """Create the initial Blumfeld cluster, using the guide's instructions for joining nodes."""
        steps = [step for step in self._blocks("## 1.", "Blumfeld", OLD - NEW) if f"--add {OLD}@" not in step]
        steps[0] = steps[0].replace("--no-initial-controllers", f"--standalone --release-version {self._release}")
        self._run([f"export KAFKA_BOOTSTRAP_SERVERS={self.address(OLD)} CLUSTER_ID={FIRST_CLUSTER_ID}\n", *steps])

    def migrate(self, product: str) -> None:
        """Run all steps of the guide to move the cluster to nodes of `product`."""
        id_offset = self.brokers[0] - OLD
        steps = [*self._blocks("## Before", product, id_offset), *self._blocks("## 1.", product, id_offset)]
        steps += [*self._blocks("## 2.", product, id_offset), *self._blocks("## 3.", self._product, id_offset)]
        self._run(steps)
        self.brokers = [id_offset + NEW + number for number in range(self._nodes)]
        self._product = product

    def _blocks(self, heading: str, product: str, id_offset: int) -> Iterator[str]:
        """Write a section's files and yield its commands for each node. Node IDs are shifted by `id_offset`."""
        section = PAGE.read_text().partition(f"\n{heading}")[2].partition("\n## ")[0].replace("\\\n", "")
        others = [mark for marks in (JOINS, STOPS) for name, mark in marks.items() if name != product]
        others += ["unregister-controller"] if self._release == "4.3" else []
        blocks = re.findall(r"^```(\w+)\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)
        mine = [(kind, block) for kind, block in blocks if not any(mark in block for mark in others)]
        for is_for_nodes, group in groupby(mine, lambda found: _is_for_a_node(found[1])):
            known = list(group)
            for number, (kind, block) in product_of(range(self._nodes if is_for_nodes else 1), known):
                text = self._localize(_rewrite_for_node(block, id_offset + number, self._nodes, id_offset))
                if kind == "properties":
                    own = "".join(f"{name}={value}\n" for name, value in self._properties.items())
                    (self.home / text.partition("\n")[0].removeprefix("# ")).write_text(text + own)
                else:
                    yield re.sub(r"^\$ ", "", text, flags=re.MULTILINE)

    def _localize(self, printed: str) -> str:
        """Replace the guide's ports and directories with those of this run."""

        def substitute(found: re.Match[str]) -> str:
            taken = {int(port) for port in self._ports.values()}
            return f"127.0.0.1:{self._ports.setdefault(found[1], str(free_port('127.0.0.1', taken)))}"

        return re.sub(r"127\.0\.0\.1:(\d+)", substitute, printed).replace("/var/lib", str(self.home))

    def _run(self, steps: list[str]) -> None:
        ask = (
            f'ask() {{ {sys.executable} -IS {Path(__file__).parent / "ask.py"} {self._server.getsockname()[1]} "$@"; }}'
        )
        functions = [f'{name}() {{ ask {name} "$@"; }}' for name in (*TOOLS, *OWN)]
        beginning = ["PS4='+ $(date +%T) '", "set -exo pipefail", ask, *functions, BLUMFELD, SLEEP]
        log = self.home / "guide.log"
        with log.open("ab") as output:
            done = subprocess.run(
                ["bash", "-c", "\n".join([*beginning, *(f"{step}wait" for step in steps)])],
                cwd=self.home,
                env={**os.environ, "PATH": f"{os.path.dirname(sys.executable)}:{os.environ['PATH']}"},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                timeout=STEP_S,
                check=False,
            )
        assert done.returncode == 0, log.read_text()[-3000:]

    # --- Callbacks from the shell functions ---

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self._server.accept()
            except OSError:
                return
            with connection, connection.makefile("rwb") as file:
                file.write(json.dumps(self._run_command(*json.loads(file.read()))).encode())

    def _run_command(self, command: str, *arguments: str) -> dict[str, Any]:
        own: dict[str, Callable[..., None]] = {
            "up": self._up,
            "kafka-server-start.sh": self._start,
            "kafka-server-stop.sh": self._stop,
            "down": self._down,
        }
        out, error = "", ""
        try:
            if command in own:
                own[command](*arguments)
            else:
                files = {file.name: str(file) for file in self.home.iterdir()}
                tool = (TOOLS_OF_4_3 if self._release == "4.3" else TOOLS)[command]
                out = self._tools.run(tool, *[files.get(word, word) for word in arguments])
        except (ToolFailed, RuntimeError, WaitFailed) as failed:
            error = str(failed)
        return {"code": 1 if error else 0, "out": out, "err": error}

    def _up(self, _: str, config: str, _detach: str) -> None:
        """Emulate `blumfeld up --config FILE -d` and wait until the node is ready."""
        settings = self.home / config
        ready, log = str(settings.with_suffix(".json")), str(settings.with_suffix(".log"))
        node = ForkedBroker(["up", "--config", str(settings)], ready_file=ready, log_file=log)
        node.start()
        self._processes[_node_id(settings)] = node
        self._stack.callback(self._end, node)
        node.wait_ready(READY_S)

    @staticmethod
    def _end(node: ForkedBroker) -> None:
        code = node.stop()
        assert code == 0, node.tail()
        assert "Traceback" not in node.tail(100_000), node.tail(100_000)

    def _start(self, _: str, config: str) -> None:
        """Emulate `kafka-server-start.sh -daemon FILE` and wait until the node is ready."""
        settings = self.home / config
        server = KafkaServer(settings, settings.with_suffix(".log"), require_java())
        self._stack.enter_context(server)
        self._servers[_node_id(settings)] = server

    def _stop(self, option: str) -> None:
        """Emulate `kafka-server-stop.sh --node-id=ID` and wait until the node has exited."""
        self._servers[int(option.partition("=")[2])].__exit__()

    def _down(self, _: str, address: str, __: str, node: str) -> None:
        """Emulate `blumfeld down -b ADDRESS --node ID` and wait until the node has exited."""
        if address != self.address(int(node)):
            raise RuntimeError(f"{address} is not the address of node {node}")
        self._processes[int(node)].stop()


NAMED = ("node-", "node.id=", "node-id=", "--node ", "--add ", "--remove ", "--id ", "--entity-name ")
NODE = rf"(?:{'|'.join(f'(?<={name})' for name in NAMED)})[{OLD}{NEW}]\b"
CONTROLLER = "127.0.0.1:9{}93".format
PORT = rf"(?<=:9)[{OLD}{NEW}](?=9[23]\b)"


def _node_id(settings: Path) -> int:
    return int(re.findall(r"^node.id=(.*)$", settings.read_text(), re.MULTILINE)[0])


def _is_for_a_node(block: str) -> bool:
    """Return whether the code block must be repeated for each node."""
    return re.search(NODE, block) is not None


def _rewrite_for_node(block: str, higher: int, nodes: int, id_offset: int) -> str:
    """Rewrite a block about the first old or new node for another node, and expand lists of new nodes."""
    new = [id_offset + NEW + number for number in range(nodes)]
    lists = {"4,5,6": ",".join(map(str, new)), ",".join(map(CONTROLLER, (4, 5, 6))): ",".join(map(CONTROLLER, new))}
    for mark, printed in enumerate(lists):
        block = block.replace(printed, f"<{mark}>")
    text = re.sub(f"{NODE}|{PORT}", lambda found: str(max(int(found[0]) + higher, OLD)), block)
    for mark, meant in enumerate(lists.values()):
        text = text.replace(f"<{mark}>", meant)
    return text
