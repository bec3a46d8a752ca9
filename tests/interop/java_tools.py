"""Runs Apache Kafka's command-line tools in one JVM."""

from __future__ import annotations

import subprocess

from tests.interop.java import java_command, require_java
from tests.interop.java_program import JavaProgram

TOOLS = "org.apache.kafka.tools"
_shared: list[JavaProgram] = []
"""The JVM shared by all users without JVM options. It starts on first use and exits with this process."""


class ToolFailed(Exception):
    """A tool exited with a non-zero code. The message contains its output."""


class JavaTools:
    """A runner for tool classes. Unqualified class names are looked up in `org.apache.kafka.tools`."""

    def __init__(self, *options: str) -> None:
        """Use the shared JVM, or a dedicated JVM if `options` are given."""
        self._programs = [JavaProgram("Tools.java", *options)] if options else _shared

    def run(self, tool: str, *arguments: str) -> str:
        """Run a tool and return its standard output. Raises `ToolFailed`."""
        if not self._programs:
            self._programs.append(JavaProgram("Tools.java"))
        try:
            response = self._programs[0].ask(tool if "." in tool else f"{TOOLS}.{tool}", *arguments)
        except BaseException:  # after a test timeout, the next test would read the pending response as its own
            self._programs.pop().kill()
            raise
        if response["code"]:
            raise ToolFailed(f"{tool} {' '.join(arguments)}: {response['code']}\n{response['out']}{response['err']}")
        return str(response["out"])

    def close(self) -> None:
        """Stop the JVM unless it is shared."""
        if self._programs and self._programs is not _shared:
            self._programs.pop().close()


DUMP = "org.apache.kafka.tools.DumpLogSegments"


def tool(main: str, *arguments: str, stdin: str = "") -> str:
    """Run a Java tool and return its standard output. Fail if the tool fails."""
    if not stdin:
        return JavaTools().run(main, *arguments)
    done = subprocess.run(
        [*java_command(require_java()), main, *arguments],
        input=stdin,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, f"{main} {arguments}:\n{done.stdout}\n{done.stderr}"
    return done.stdout
