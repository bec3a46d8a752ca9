"""`kafka-server-start`: start the broker, as the image's entry point does."""

from __future__ import annotations

from collections.abc import Sequence

from blumfeld.cli.container import config_file_of, start_broker
from blumfeld.cli.kafka_tools.common import ToolParser


def main(arguments: Sequence[str]) -> int:
    """Start the broker with a properties file and any `--override` settings."""
    parser = ToolParser("kafka-server-start")
    parser.add_argument("file", metavar="server.properties")
    parser.add_argument("--override", action="append", default=[], metavar="NAME=VALUE")
    options = parser.parse_args(arguments)
    file = config_file_of(options.file)
    settings = [text for setting in options.override for text in ("--set", setting)]
    start_broker([*(("--config", file) if file else ()), *settings])
    return 0
