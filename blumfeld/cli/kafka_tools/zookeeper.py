"""`zookeeper-server-start`: do nothing. Testcontainers runs it in the broker's container by default."""

from __future__ import annotations

from collections.abc import Sequence

from blumfeld.cli.kafka_tools.common import ToolParser


def main(arguments: Sequence[str]) -> int:
    """Run the tool and return its exit code."""
    parser = ToolParser("zookeeper-server-start")
    parser.add_argument("-daemon", action="store_true")
    parser.add_argument("file", metavar="zookeeper.properties")
    parser.parse_args(arguments)
    print("ZooKeeper is not started: this image stores its metadata with KRaft.")
    return 0
