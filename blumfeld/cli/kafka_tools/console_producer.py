"""`kafka-console-producer`."""

from __future__ import annotations

from collections.abc import Sequence

from blumfeld.cli.kafka_tools.common import ToolParser, parse_tool_properties, run_blumfeld


def main(arguments: Sequence[str]) -> int:
    """kafka-console-producer: `blumfeld produce`."""
    parser = ToolParser("kafka-console-producer")
    parser.add_bootstrap("--broker-list")
    parser.add_argument("--topic", required=True)
    parser.add_argument("--property", "--reader-property", action="append", default=[], metavar="NAME=VALUE")
    options = parser.parse_args(arguments)
    properties = parse_tool_properties(parser, options.property, ("parse.key", "key.separator"))
    keyed = ["--key-separator", properties.get("key.separator", "\t")] if properties.get("parse.key") == "true" else []
    config = ["--command-config", options.command_config] if options.command_config else []
    return run_blumfeld(["produce", options.topic, "--quiet", "--bootstrap", options.bootstrap, *config, *keyed])
