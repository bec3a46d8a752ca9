"""`kafka-storage`: `random-uuid`, `format` (through `blumfeld format`) and `info`."""

from __future__ import annotations

import io
import os
import sys
from argparse import Namespace
from collections.abc import Sequence
from contextlib import redirect_stdout
from typing import TYPE_CHECKING

from blumfeld.cli.container import config_file_of, normalize_listeners
from blumfeld.cli.kafka_tools.common import ToolParser, kafka_release, run_blumfeld

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

_FORMAT_FLAGS = {"--ignore-formatted": "-g", "--standalone": "-s", "--no-initial-controllers": "-N"}


def main(arguments: Sequence[str]) -> int:
    """Run the emulated `kafka-storage` tool and return its exit code."""
    parser = ToolParser("kafka-storage")
    commands = parser.add_subparsers(dest="command", required=True, parser_class=ToolParser)
    commands.add_parser("random-uuid")
    commands.add_parser("info").add_argument("--config", "-c", required=True)
    formatting = commands.add_parser("format")
    formatting.add_argument("--config", "-c", required=True)
    formatting.add_argument("--cluster-id", "-t", required=True)
    formatting.add_argument("--add-scram", "-S", action="append", default=[])
    formatting.add_argument("--feature", "-f", action="append", default=[])
    formatting.add_argument("--release-version", "-r")
    formatting.add_argument("--initial-controllers", "-I")
    for flag, short in _FORMAT_FLAGS.items():
        formatting.add_argument(flag, short, dest="flags", action="append_const", const=flag, default=[])
    options = parser.parse_args(arguments)
    if options.command == "random-uuid":
        print(_random_uuid())
        return 0
    normalize_listeners(os.environ)
    file = config_file_of(options.config)
    if options.command == "info":
        return _info(_load(file, None))
    return _format(options, file)


def _random_uuid() -> str:
    from base64 import urlsafe_b64encode
    from uuid import uuid4

    while (text := urlsafe_b64encode(uuid4().bytes).decode().rstrip("=")).startswith("-"):
        pass  # a leading dash would be parsed as an option
    return text


def _load(file: str | None, cluster_id: str | None) -> Config:
    import click

    from blumfeld.cli.servers.startup_errors import report_startup_errors
    from blumfeld.launch.settings.planning import StartOptions
    from blumfeld.launch.settings.resolution import resolve

    try:
        with report_startup_errors():
            return resolve(StartOptions(config_file=file, cluster_id=cluster_id), os.environ, dry=True).config
    except click.ClickException as error:
        sys.exit(f"Error: {error.message}")


def _meta_properties(directory: str) -> str:
    from blumfeld.storage.directories.checkpoint import META_PROPERTIES

    return os.path.join(directory, META_PROPERTIES)


def _format(options: Namespace, file: str | None) -> int:
    values = [
        ("config", file),
        ("cluster-id", options.cluster_id),
        ("release-version", options.release_version),
        ("initial-controllers", options.initial_controllers),
        *(("add-scram", user) for user in options.add_scram),
        *(("feature", feature) for feature in options.feature),
    ]
    config = _load(file, options.cluster_id)
    new = [directory for directory in config.log_dirs if not os.path.exists(_meta_properties(directory))]
    try:
        with redirect_stdout(io.StringIO()):
            run_blumfeld(["format", *options.flags, *(f"--{name}={v}" for name, v in values if v is not None)])
    except SystemExit as end:
        if end.code:
            raise
    metadata = config.optional_str("metadata.log.dir") or config.log_dirs[0]
    for directory in new:
        kind = "metadata" if directory == metadata else "data"
        version = options.release_version or kafka_release()
        print(f"Formatting {kind} directory {directory} with metadata.version {version}.")
    if not new:
        print("All of the log directories are already formatted.")
    return 0


def _info(config: Config) -> int:
    from blumfeld.storage.directories.checkpoint import decode_properties
    from blumfeld.storage.directories.data_format import DATA_FORMAT_KEY

    if not config.keeps_data:
        print("No directories specified.")
        return 0
    found, problems = [], []
    metadata: dict[str, str] = {}
    for directory in sorted(config.log_dirs):
        if not os.path.isdir(directory):
            problems.append(f"{directory} {'is not a directory' if os.path.exists(directory) else 'does not exist'}")
            continue
        found.append(directory)
        try:
            with open(_meta_properties(directory), "rb") as file:
                properties = decode_properties(file.read())
        except FileNotFoundError:
            problems.append(f"{directory} is not formatted.")
        except (OSError, ValueError) as error:
            problems.append(f"Error loading {_meta_properties(directory)}: {error}")
        else:
            properties.pop(DATA_FORMAT_KEY, None)  # Apache Kafka prints only its own keys
            metadata = metadata or properties
            problems += [
                f"Mismatched {kind} IDs between storage directories."
                for kind in ("cluster", "node")
                if properties.get(f"{kind}.id") != metadata.get(f"{kind}.id")
            ]
    _print_section("log directory", "log directories", found)
    if metadata:
        print(f"Found metadata: {{{', '.join(f'{name}={value}' for name, value in sorted(metadata.items()))}}}\n")
    _print_section("problem", "problems", problems)
    return 1 if problems else 0


def _print_section(singular: str, plural: str, lines: Sequence[str]) -> None:
    if lines:
        print(f"Found {singular if len(lines) == 1 else plural}:")
        print("".join(f"  {line}\n" for line in lines))
