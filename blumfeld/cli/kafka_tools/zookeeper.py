"""A no-op `zookeeper-server-start`, which Testcontainers runs in the broker's container by default."""

from __future__ import annotations

from collections.abc import Sequence

from blumfeld.cli.kafka_tools.common import ToolParser


def main(arguments: Sequence[str]) -> int:
    """Print a notice that ZooKeeper is not started, and return exit code 0."""
    parser = ToolParser("zookeeper-server-start")
    parser.add_argument("-daemon", action="store_true")
    parser.add_argument("file", metavar="zookeeper.properties")
    parser.parse_args(arguments)
    print("ZooKeeper is not started: this image stores its metadata with KRaft.")
    return 0
