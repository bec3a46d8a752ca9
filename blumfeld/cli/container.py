"""Entry point of the container image, and the scripts that provide Kafka's command names in it.

`python -m blumfeld.cli.container [ROOT]` writes the scripts when the image is built.
"""

from __future__ import annotations

import io
import os
import shlex
import sys
from collections.abc import Mapping, MutableMapping, Sequence
from contextlib import ExitStack

from blumfeld.cli.common.exits import ending_process, ignoring_closed_pipe
from blumfeld.config.variables import READY_MESSAGE
from blumfeld.env.printable import escape_terminal_output
from blumfeld.launch.healthcheck import READY_FILE, REGISTRY_SUFFIX

ENTRY_POINT = "usr/local/bin/container-entrypoint"
REGISTRY_LISTENER = "http://0.0.0.0:8081"
"""The default address of a schema registry in the image. A published port cannot reach the container's loopback."""
TOOL_DIRECTORIES = ("usr/bin", "opt/kafka/bin", "opt/bitnami/kafka/bin")
"""The directories of Kafka's command-line tools in the Confluent, Apache and Bitnami images."""
ENTRY_POINTS = (
    ENTRY_POINT,
    "etc/kafka/docker/run",
    "opt/bitnami/scripts/kafka/entrypoint.sh",
    "opt/bitnami/scripts/kafka/run.sh",
)
"""The entry point scripts of other Kafka images. A custom container `command` typically ends by running one."""

CONFLUENT_DIRECTORY = "etc/confluent/docker"
CONFLUENT_SCRIPTS = {
    "bash-config": "# Start scripts source this file. It has nothing to set.\n",
    "configure": "# The broker reads its variables itself. Start scripts append commands to this file.\nset -e\n",
    "ensure": "# The broker formats its storage itself. Start scripts append to this file, or overwrite it.\nset -e\n",
    "launch": """\
# `configure` may have formatted the storage with another ID, so CLUSTER_ID applies only to new storage here.
if [ -n "$CLUSTER_ID" ]; then
    export KAFKA_CLUSTER_ID="$CLUSTER_ID"
    unset CLUSTER_ID
fi
exec {entry_point} "$@"
""",
    "run": """\
set -e
{directory}/configure
{directory}/ensure
exec {entry_point} "$@"
""",
}
"""The start-up steps of Confluent's image. They are shell scripts because Testcontainers edits them."""

STARTED_LINES = """\
Start-up lines of Apache Kafka, for tools that wait for them:
  [BrokerLifecycleManager id={node_id}] Transitioning from RECOVERY to RUNNING.
  [KafkaServer id={node_id}] started
  [KafkaRaftServer nodeId={node_id}] Kafka Server started"""

GENERATED_CONFIGS = (
    "/etc/kafka/kafka.properties",
    "/opt/kafka/config/server.properties",
    "/opt/kafka/config/kraft/server.properties",
)
"""Files that other images generate from `KAFKA_*` variables. This image reads the variables directly."""


def start() -> None:
    """Run the container's command line.

    Options are passed to `blumfeld up`, a Blumfeld subcommand is run directly, and any other command is executed as a
    program. Without arguments, start a broker, or a schema registry if the environment configures only a registry.
    """
    from blumfeld.cli.main import COMMANDS, main

    os.environ.setdefault("SCHEMA_REGISTRY_LISTENERS", REGISTRY_LISTENER)
    arguments = sys.argv[1:] or (["registry"] if is_registry_container(os.environ) else [])
    if arguments[:1] == ["registry"]:
        url_file = _writable_ready_file()
        return main(["registry", *(("--url-file", url_file + REGISTRY_SUFFIX) if url_file else ()), *arguments[1:]])
    if arguments and not arguments[0].startswith("-"):
        if arguments[0] not in COMMANDS:
            _exec(arguments)
        if arguments[0] != "up":
            return main(arguments)
        arguments = arguments[1:]
    return start_broker(arguments)


def start_broker(arguments: Sequence[str]) -> None:
    """Run `blumfeld up` in the container.

    When the broker is ready, it writes the ready file and logs the same start-up lines as Apache Kafka.
    """
    from blumfeld.cli.main import main

    normalize_listeners(os.environ)
    os.environ.setdefault(READY_MESSAGE, STARTED_LINES)
    ready_file = _writable_ready_file()
    main(["up", *(("--ready-file", ready_file) if ready_file else ()), *arguments])


def is_registry_container(environment: Mapping[str, str]) -> bool:
    """Return whether the environment variables configure only a schema registry and no broker."""
    broker_suffixes = ("_NODE_ID", "_BROKER_ID", "_PROCESS_ROLES", "_LISTENERS")
    is_broker = any(name.startswith("KAFKA_") and name.endswith(broker_suffixes) for name in environment)
    return bool(environment.get("SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS")) and not is_broker


def _writable_ready_file() -> str:
    """Return the path of the image's ready file, or an empty string if it cannot be written."""
    path = os.environ.get(READY_FILE, "")
    return path if path and os.access(os.path.dirname(path), os.W_OK) else ""


def normalize_listeners(environment: MutableMapping[str, str]) -> None:
    """Remove the trailing comma that Testcontainers for .NET leaves in listener variables."""
    for name in ("KAFKA_LISTENERS", "KAFKA_ADVERTISED_LISTENERS", "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"):
        if name in environment:
            environment[name] = environment[name].removesuffix(",")


def config_file_of(path: str) -> str | None:
    """Return the path of the config file to read, or None.

    The result is None if `path` is a missing file that is listed in `GENERATED_CONFIGS`. Other Kafka images generate
    these files at start-up, so scripts written for those images pass these paths. Blumfeld's image has no such files.
    """
    return None if os.path.abspath(path) in GENERATED_CONFIGS and not os.path.lexists(path) else path


def _exec(command: Sequence[str]) -> None:
    try:
        os.execvp(command[0], list(command))  # noqa: S606  runs the user's own container command
    except OSError as error:
        sys.exit(
            f"Cannot run {command[0]}: {error.strerror}. The container's arguments must be either a command that "
            "exists in this image or options for `blumfeld up`."
        )


def run(tool: str) -> None:
    """Run the emulated Kafka tool named `tool` and exit with its exit code."""
    from blumfeld.cli.kafka_tools import run_tool

    finishes_its_work = tool not in ("kafka-console-consumer", "kafka-server-start")
    if finishes_its_work and isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(encoding="utf-8", errors="replace", line_buffering=True)
    escape_terminal_output()
    with ExitStack() as streams:
        if tool != "kafka-server-start":  # `blumfeld up` sets up its own streams
            streams.enter_context(ending_process())
        if finishes_its_work:
            streams.enter_context(ignoring_closed_pipe("stdout"))
            streams.enter_context(ignoring_closed_pipe("stderr"))
        sys.exit(run_tool(tool, sys.argv[1:]))


def install(root: str) -> None:
    """Write the entry point and tool scripts under the directory `root`."""
    from blumfeld.cli.kafka_tools import TOOLS

    for path in ENTRY_POINTS:
        _write(os.path.join(root, path), _python_script("start()"))
    for tool_directory in TOOL_DIRECTORIES:
        for tool in TOOLS:
            for suffix in ("", ".sh"):
                _write(os.path.join(root, tool_directory, tool + suffix), _python_script(f"run({tool!r})"))
    directory = os.path.abspath(os.path.join(root, CONFLUENT_DIRECTORY))
    entry_point = os.path.abspath(os.path.join(root, ENTRY_POINT))
    for name, text in CONFLUENT_SCRIPTS.items():
        body = text.format(directory=shlex.quote(directory), entry_point=shlex.quote(entry_point))
        # Not sh: dash drops variables with a hyphen in their name, such as those for SCRAM-SHA-512.
        _write(os.path.join(directory, name), f"#!/usr/bin/env bash\n{body}")


def _python_script(call: str) -> str:
    return f"#!{sys.executable}\nfrom blumfeld.cli.container import {call.partition('(')[0]}\n{call}\n"


def _write(path: str, text: str) -> None:
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "w", encoding="utf-8") as script:
        script.write(text)
    os.chmod(path, 0o755)  # noqa: S103  commands must be executable by all users


if __name__ == "__main__":
    install(*sys.argv[1:] or ["/"])
