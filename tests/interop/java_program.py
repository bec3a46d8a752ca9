"""Runs a Java helper that exchanges JSON lines, so that one JVM serves many requests."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.interop.java import program_command, require_java

PROGRAMS = Path(__file__).parent / "java"


class JavaProgram:
    """A running program from `java/`, with Apache Kafka's jars on the class path."""

    def __init__(self, name: str, *options: str, jars: Sequence[str] = ()) -> None:
        """Start the program. `options` are JVM options, and `jars` are added to the class path."""
        self._process = subprocess.Popen(
            program_command(require_java(), PROGRAMS / name, *options, libraries=jars),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            encoding="utf-8",
        )

    def ask(self, *words: object) -> Any:
        """Send a request and return the response, skipping output that is not JSON."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(json.dumps(words), file=self._process.stdin, flush=True)
        while line := self._process.stdout.readline():
            with suppress(ValueError):
                return json.loads(line)
        raise AssertionError("the Java process exited")

    def close(self) -> None:
        """Close the process's input and wait for it to exit."""
        self._process.communicate(timeout=30)

    def kill(self) -> None:
        self._process.kill()
        self._process.communicate()
