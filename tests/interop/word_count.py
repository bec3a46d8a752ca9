"""Runs a Kafka Streams application that counts words."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from blumfeld.testing import Kafka
from tests.interop.java import program_command, require_java

PROGRAM = Path(__file__).parent / "java" / "WordCount.java"

TIMEOUT_S = 240


class WordCount:
    """The word count application, run in a separate process."""

    def __init__(self, kafka: Kafka, name: str, directory: Path, protocol: str) -> None:
        self.name, self.source, self.target = name, f"{name}-lines", f"{name}-counts"
        self._arguments = (kafka.bootstrap_servers, name, self.source, self.target, str(directory), protocol)
        self._log = directory / "log"

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run the application for the duration of the block, then kill it with SIGKILL."""
        with self._log.open("ab") as log:
            command = [*program_command(require_java(), PROGRAM), *self._arguments]
            process = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            yield
            assert process.poll() is None, self._log.read_text()[-2000:]
        finally:
            process.kill()
            process.wait()
