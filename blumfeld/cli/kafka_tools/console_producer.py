"""`kafka-console-producer`: produce lines of standard input, using `blumfeld produce`."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence

from blumfeld.cli.kafka_tools.common import ToolParser, parse_tool_properties, run_blumfeld


def main(arguments: Sequence[str]) -> int:
    """Run the emulated `kafka-console-producer` tool and return its exit code."""
    parser = ToolParser("kafka-console-producer")
    parser.add_bootstrap("--broker-list")
    parser.add_argument("--topic", required=True)
    parser.add_argument("--property", "--reader-property", action="append", default=[], metavar="NAME=VALUE")
    options = parser.parse(arguments)
    properties = parse_tool_properties(parser, options.property, ("parse.key", "key.separator"))
    keyed = ["--key-separator", properties.get("key.separator", "\t")] if properties.get("parse.key") == "true" else []
    config = ["--command-config", options.command_config] if options.command_config else []
    bootstrap = ["--bootstrap", options.bootstrap] if options.bootstrap else []
    if not bootstrap and os.path.exists(options.command_config) and not os.path.isfile(options.command_config):
        # the file is read twice below
        parser.error("--bootstrap-server is required when the client properties come from a pipe")
    if not bootstrap and not _names_cluster(options.command_config):
        parser.error(f"--bootstrap-server is required, because {options.command_config} does not set bootstrap.servers")
    return run_blumfeld(["produce", options.topic, "--quiet", *bootstrap, *config, *keyed])


def _names_cluster(path: str) -> bool:
    from blumfeld.cli.client_config import bootstrap_servers_in, read_client_config

    try:
        return bootstrap_servers_in(read_client_config(path), path) is not None
    except ValueError as error:
        sys.exit(f"Error: {error}")
