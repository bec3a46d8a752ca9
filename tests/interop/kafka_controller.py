"""Starts an Apache Kafka controller."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.interop.java import java_command, require_java
from tests.interop.java_tools import tool

CLUSTER_ID = "AAAAAAAAQAC5AAAAAAAAAA"
HOST = "127.0.0.1"

NAME = "CONTROLLER"


@contextmanager
def kafka_controller(
    directory: Path, port: int, *format_options: str, **properties: str
) -> Iterator[subprocess.Popen[bytes]]:
    """Format and start an Apache Kafka controller as node 1."""
    settings = {
        "process.roles": "controller",
        "node.id": "1",
        "listeners": f"{NAME}://{HOST}:{port}",
        "controller.listener.names": NAME,
        "listener.security.protocol.map": f"{NAME}:PLAINTEXT",
        "log.dirs": str(directory / "data"),
    } | {name.replace("_", "."): value for name, value in properties.items()}
    directory.mkdir(parents=True, exist_ok=True)
    file = directory / "server.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    if not (directory / "data" / "meta.properties").exists():
        tool("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", str(file), *format_options)
    command = java_command(require_java())
    with (directory / "server.log").open("wb") as log:
        process = subprocess.Popen([*command, "kafka.Kafka", str(file)], stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.kill()
        process.wait()
