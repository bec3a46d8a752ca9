"""A Java process that runs Apache Kafka's log code and tools on Blumfeld's files."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

from tests.interop.java import program_command, require_java
from tests.interop.java_tools import JavaTools

PROGRAM = Path(__file__).parent / "java" / "Logs.java"
FILES = (".log", ".index", ".timeindex", ".txnindex", ".snapshot")
ERROR_MARKERS = ("Found", "mismatch", "Mismatch", "isvalid: false", "corrupt", "Exception", "misplaced")
GAPS = "Non-consecutive"


class KafkaLogs:
    """A running `java/Logs.java`; that file lists the commands."""

    def __init__(self) -> None:
        command = program_command(require_java(), PROGRAM)
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
        )

    def ask(self, *words: object) -> dict[str, Any]:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(*words, file=self._process.stdin, flush=True)
        while line := self._process.stdout.readline():
            if line.startswith("{"):
                result: dict[str, Any] = json.loads(line)
                assert "error" not in result, result
                return result
        raise AssertionError("the Java process exited")

    def close(self) -> None:
        self._process.communicate(timeout=30)


def files_of(directory: Path) -> list[Path]:
    """List the files of a partition that DumpLogSegments can read."""
    return sorted(path for path in directory.iterdir() if path.suffix in FILES)


def dump(*files: Path, options: tuple[str, ...] = ("--deep-iteration",), has_gaps: bool = False) -> str:
    """Run DumpLogSegments, assert that it reports no problem, and return its output. `has_gaps` allows offset gaps."""
    names = ",".join(str(file) for file in files)
    output = JavaTools().run("DumpLogSegments", *options, "--files", names)
    for marker in ERROR_MARKERS if has_gaps else (*ERROR_MARKERS, GAPS):
        assert marker not in output, output[output.index(marker) :][:1000]
    return output
