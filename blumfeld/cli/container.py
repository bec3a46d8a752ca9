"""What the container image has beside the package: its entry point, and commands under the names that people know.

`python -m blumfeld.cli.container [ROOT]` writes them as small scripts, once, while the image is built.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence

from blumfeld.launch.answering import READY_FILE

ENTRY_POINT = "usr/local/bin/container-entrypoint"
TOOL_PLACES = ("usr/bin", "opt/kafka/bin", "opt/bitnami/kafka/bin")
"""Where Confluent's, Apache's and Bitnami's images have Kafka's commands."""
ENTRY_POINTS = (
    ENTRY_POINT,
    "etc/kafka/docker/run",
    "etc/confluent/docker/run",
    "opt/bitnami/scripts/kafka/entrypoint.sh",
    "opt/bitnami/scripts/kafka/run.sh",
)
"""What these images start with, by which a `command` that does something first ends."""


def start() -> None:
    """Options are those of `blumfeld up`, a command of ours is done, and anything else is run: `sh -c …`, say."""
    from blumfeld.cli.main import COMMANDS, main

    arguments = sys.argv[1:]
    if arguments and not arguments[0].startswith("-"):
        if arguments[0] not in COMMANDS:
            _become(arguments)
        if arguments[0] != "up":
            return main(arguments)
        arguments = arguments[1:]
    ready_file = os.environ.get(READY_FILE, "")
    is_kept = bool(ready_file) and os.access(os.path.dirname(ready_file), os.W_OK)
    return main(["up", *(("--ready-file", ready_file) if is_kept else ()), *arguments])


def _become(command: Sequence[str]) -> None:
    try:
        os.execvp(command[0], list(command))  # noqa: S606  what the user asks for, in the user's container
    except OSError as error:
        sys.exit(f"{command[0]}: {error.strerror}; a command of this image, or options of `blumfeld up`, are expected")


def run(tool: str) -> None:
    """A stand-in, to the end of the process."""
    from blumfeld.cli.kafka_tools import run_tool

    sys.exit(run_tool(tool, sys.argv[1:]))


def install(root: str) -> None:
    """Write the scripts below `root`."""
    from blumfeld.cli.kafka_tools import TOOLS

    for path in ENTRY_POINTS:
        _write(os.path.join(root, path), "start()")
    for place in TOOL_PLACES:
        for tool in TOOLS:
            for ending in ("", ".sh"):
                _write(os.path.join(root, place, tool + ending), f"run({tool!r})")


def _write(path: str, call: str) -> None:
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "w", encoding="utf-8") as script:
        script.write(f"#!{sys.executable}\nfrom blumfeld.cli.container import {call.partition('(')[0]}\n{call}\n")
    os.chmod(path, 0o755)  # noqa: S103  for everybody, as commands are


if __name__ == "__main__":
    install(*sys.argv[1:] or ["/"])
