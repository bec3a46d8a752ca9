"""Helpers that run `blumfeld up` as a process, either until it is ready or until it fails."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.records import Record, build_batch
from blumfeld.testing.kafka import Kafka
from tests.helpers.forked_broker import ForkedBroker
from tests.helpers.raw import Raw
from tests.launch.mounts import Mounts

START_TIMEOUT_S = 60.0
SHORT_TIMEOUT_S = 2.0


def with_port(arguments: Sequence[str]) -> list[str]:
    """Return the `up` arguments, adding `--port 0` unless a port, plan or listener is given."""
    named = {"--port", "--plan"} & set(arguments) or any(a.startswith("listeners=") for a in arguments)
    return ["up", *arguments, *(() if named else ("--port", "0"))]


class MountedBroker(BrokerProcess):
    """A broker process that runs in a private mount namespace."""

    mounts: Mounts | None = None

    def command(self) -> list[str]:
        command = super().command()
        return command if self.mounts is None else self.mounts.command(command)


class RunningBroker:
    """A running broker process and a client connected to it."""

    def __init__(self, process: BrokerProcess, kafka: Kafka) -> None:
        self.process = process
        self.kafka = kafka

    @property
    def output(self) -> str:
        return self.process.tail(200)

    def short_timeout_client(self) -> Kafka:
        """Return a client with a short timeout, for requests that are expected to fail."""
        return Kafka(self.kafka.bootstrap_servers, timeout_s=SHORT_TIMEOUT_S)


@contextmanager
def running(
    scratch: Path, *arguments: str, mounts: Mounts | None = None, timeout_s: float = 30.0
) -> Iterator[RunningBroker]:
    """Run `blumfeld up ARGUMENTS` for the duration of the block. The output goes to the file `log`."""
    files = {"ready_file": str(scratch / "ready"), "log_file": str(scratch / "log")}
    if mounts is None:
        process = ForkedBroker(with_port(arguments), **files)
    else:
        process = MountedBroker(with_port(arguments), **files)
        process.mounts = mounts
    process.start()
    try:
        ready = process.wait_ready(START_TIMEOUT_S)
        with Kafka(ready.bootstrap_servers, timeout_s=timeout_s) as kafka:
            yield RunningBroker(process, kafka)
    finally:
        process.stop()


def failed_start_output(*arguments: str, mounts: Mounts | None = None, exit_code: int = 1) -> str:
    """Run `blumfeld up ARGUMENTS`, assert that it fails without a traceback, and return its output."""
    command = [sys.executable, "-m", "blumfeld", *with_port(arguments)]
    done = subprocess.run(
        command if mounts is None else mounts.command(command),
        capture_output=True,
        text=True,
        timeout=START_TIMEOUT_S,
        check=False,
    )
    output = done.stdout + done.stderr
    assert done.returncode == exit_code, output
    assert "Traceback" not in output
    assert output.splitlines()[-1].startswith("Error: "), output
    return output


def contents(directory: Path, exclude: Sequence[str] = (".lock",)) -> dict[str, bytes]:
    """Return the contents of every file under `directory`, for checking that nothing changed."""
    return {
        str(path.relative_to(directory)): path.read_bytes()
        for path in sorted(directory.rglob("*"))
        if path.is_file() and path.name not in exclude
    }


def append(raw: Raw, topic: str, size: int) -> int:
    """Produce one record of `size` bytes and return the error code."""
    batch = build_batch([Record(0, int(time.time() * 1000), b"k", bytes(size))])
    partition = ProduceRequest.Topic.Partition(index=0, records=batch)
    data = ProduceRequest.Topic(name=topic, partition_data=[partition])
    response = raw.ask(ProduceRequest(acks=1, timeout_ms=1000, topic_data=[data]), 9)
    return int(response.responses[0].partition_responses[0].error_code)
