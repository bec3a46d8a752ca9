"""Supervises the exactly-once consume-transform-produce processors of a robustness run.

Each processor has its own transactional ID and group, and processes the whole input. Processors that use the same
client library share a process (`transformers/`), because transactions mostly wait. Some transactions are aborted, and a
few are left open until they time out. Output values are `name:transaction:source partition:source offset`, spread over
all output partitions.

This module starts the processes, records their output, and restarts a process that is silent for too long. It always
stops them with SIGKILL.
"""

from __future__ import annotations

import os
import select
import shutil
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import IO

from bench.peers.jars import JarsMissing, kafka_jars
from tests.interop.java import java_command
from tests.robustness.history import History, ProcessorHistory, Transaction

JAVA = "java"
PROGRAM = Path(__file__).parent / "transformers" / "Transformer.java"
PATIENCE_S = 30.0
"""How long a processor may be silent before it is restarted. Its own timeouts are at most 10 s, so silence means that
the client or machine hangs. That is not a violation; a hung cluster shows up as transactions that stay open.
"""
POLL_INTERVAL_S = 1.0
ABANDONED = 0.002
"""The fraction of transactions that are left open."""
START_S = 60.0
"""The additional time allowed for a process to start on a busy machine."""
CLIENT_SILENCE_TIMEOUTS_S = {"kafka-python": 10.0}
"""Shorter silence timeouts for clients that are known to hang."""


def has_java() -> bool:
    """Return whether Java and the Apache Kafka client JARs are available."""
    if shutil.which(JAVA) is None:
        return False
    try:
        kafka_jars()
    except JarsMissing:
        return False
    return True


class Transformers:
    """The processors of one client library: a key of `CLIENTS` or `java`. Their standard error goes to `log`."""

    def __init__(
        self,
        history: History,
        log: Path,
        client: str,
        count: int,
        servers: str,
        source: str,
        target: str,
        partitions: int,
        abandoned: float = ABANDONED,
    ) -> None:
        self._all = {f"{client}-{n}": ProcessorHistory(f"{client}-{n}", source, target) for n in range(count)}
        history.transformers += self._all.values()
        self._log = log
        self._client = client
        self._arguments = servers, source, target, str(partitions), str(abandoned)
        self._lives = dict.fromkeys(self._all, 0)
        self._last_event_at: dict[str, float] = {}
        self._ending = False
        self._process: subprocess.Popen[bytes] | None = None
        self._thread = threading.Thread(target=self._run, name=client, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def finish(self) -> None:
        self._ending = True
        while self._thread.is_alive():
            if self._process is not None:
                self._process.kill()
            self._thread.join(0.1)

    @property
    def has_committed(self) -> bool:
        """Whether any of the processors has committed a transaction."""
        return any(transaction.committed for one in self._all.values() for transaction in one.transactions)

    def _command(self) -> list[str]:
        if self._client == JAVA:
            command = [*java_command(kafka_jars()), str(PROGRAM)]
        else:
            command = [sys.executable, "-m", "tests.robustness.transformers", self._client]
        processors = [f"{name}:{self._lives[name]}:{len(one.transactions)}" for name, one in self._all.items()]
        return [*command, *self._arguments, *processors]

    def _run(self) -> None:
        timeout_s = CLIENT_SILENCE_TIMEOUTS_S.get(self._client, PATIENCE_S)
        while not self._ending:
            with (
                self._log.open("ab") as log,
                subprocess.Popen(self._command(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log) as process,
            ):
                self._process = process
                assert process.stdout is not None
                silent = self._listen(process, process.stdout, timeout_s)
            if silent is not None:
                self._note(silent, f"no output for {timeout_s:.0f} s")
            elif not self._ending:
                next(iter(self._all.values())).failures.append(f"the {self._client} process exited")

    def _listen(self, process: subprocess.Popen[bytes], output: IO[bytes], timeout_s: float) -> ProcessorHistory | None:
        """Read events until the process exits. Return the processor whose silence caused a kill, if any."""
        silent, rest = None, b""
        self._last_event_at = dict.fromkeys(self._all, time.monotonic() + START_S)
        while True:
            if silent is None:
                is_there = select.select([output], [], [], POLL_INTERVAL_S)[0]
                name, at = min(self._last_event_at.items(), key=lambda entry: entry[1])
                if time.monotonic() - at > timeout_s:
                    silent = self._all[name]
                    process.kill()
                elif not is_there:
                    continue
            chunk = os.read(output.fileno(), 1 << 16)
            if not chunk:
                return silent
            *lines, rest = (rest + chunk).split(b"\n")
            for line in lines:
                name, _, what = line.decode().partition(" ")
                self._last_event_at[name] = time.monotonic()
                self._handle_event(self._all[name], what)

    def _handle_event(self, one: ProcessorHistory, line: str) -> None:
        match line.split(" "):
            case "took", *places:
                taken = [place.split(":") for place in places]
                one.transactions.append(
                    Transaction(tuple((int(partition), int(offset)) for partition, offset in taken))
                )
            case "committing", at:
                one.transactions[-1].committing = float(at)
            case ["committed"]:
                one.transactions[-1].committed = True
            case ["aborted"]:
                one.transactions[-1].committed = False
            case "left", "open":
                one.transactions[-1].left = True
                self._lives[one.name] += 1
            case "setback", *_:
                self._note(one, line.removeprefix("setback "))
            case ["waits"]:
                pass
            case _:
                one.failures.append(f"{one.name} printed an unknown event: {line!r}")

    @staticmethod
    def _note(one: ProcessorHistory, why: str) -> None:
        one.setbacks.append(f"{time.monotonic():.3f} {why}")
