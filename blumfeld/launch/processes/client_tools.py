"""The scripts that provide Kafka's client tools, such as `kafka-topics`, to the command of `blumfeld run`."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Mapping
from typing import Final

import blumfeld

CLIENT_TOOLS: Final = (
    *("kafka-topics", "kafka-configs", "kafka-acls", "kafka-consumer-groups", "kafka-metadata-quorum", "kafka-cluster"),
    *("kafka-broker-api-versions", "kafka-console-producer", "kafka-console-consumer", "kafka-get-offsets"),
)
_PYTHON: Final = "BLUMFELD_TOOL_PYTHON"
"""The variable that names the interpreter for batch files, whose encoding cannot represent every path."""
_LAUNCHER: Final = "launcher.py"
_LAUNCHER_TEXT: Final = """\
import sys
sys.path.append({root!a})
from blumfeld.cli.container import run
run(sys.argv.pop(1))
"""


def install_client_tools(directory: str, environment: Mapping[str, str]) -> dict[str, str]:
    """Write the tools into the new `directory`, and return the variables that make them available in `environment`.

    The directory comes last in PATH, so that an installation of Apache Kafka's own tools takes precedence.
    """
    os.mkdir(directory)
    launcher = os.path.join(directory, _LAUNCHER)
    _write(launcher, _LAUNCHER_TEXT.format(root=os.path.dirname(os.path.dirname(os.path.abspath(blumfeld.__file__)))))
    has_batch_files = "PATHEXT" in environment
    for tool in CLIENT_TOOLS:
        path = os.path.join(directory, tool)
        # Not `#!python`, which fails if the interpreter's path is long or contains a space.
        script = f'#!/bin/sh\nexec {shlex.join([sys.executable, "-P", launcher, tool])} "$@"\n'
        _write(f"{path}.sh", script)
        if has_batch_files:
            _write(f"{path}.bat", f'@"%{_PYTHON}%" -P "%~dp0{_LAUNCHER}" {tool} %*\r\n')
        if os.sep == "/":  # on Windows, `shutil.which` could prefer this file, which cannot run there
            _write(path, script)
    variables = {"PATH": os.pathsep.join(filter(None, (environment.get("PATH", os.defpath), directory)))}
    return {**variables, _PYTHON: sys.executable} if has_batch_files else variables


def _write(path: str, text: str) -> None:
    with open(path, "wb") as file:
        file.write(os.fsencode(text))
    os.chmod(path, 0o700)
