"""`kafka-server-start`."""

from __future__ import annotations

from collections.abc import Sequence

from blumfeld.cli.kafka_tools.common import ToolParser, run_blumfeld


def main(arguments: Sequence[str]) -> int:
    """kafka-server-start: `blumfeld up`."""
    parser = ToolParser("kafka-server-start")
    parser.add_argument("file", metavar="server.properties")
    parser.add_argument("--override", action="append", default=[], metavar="NAME=VALUE")
    options = parser.parse_args(arguments)
    settings = [text for setting in options.override for text in ("--set", setting)]
    return run_blumfeld(["up", "--config", options.file, *settings])
