"""Emulations of the Apache Kafka command-line tools that health checks and init jobs call.

The container image installs them at the same paths as Kafka's tools (see `container.py`). Each emulation accepts the
common options of the Kafka tool, prints the same format, and rejects every other option. It also waits for a broker as
long as the Kafka tool does, because scripts run these tools to wait until a broker has started.

Each tool is a module with a function `main(arguments) -> exit code`, and is imported only when it runs.
"""

from __future__ import annotations

from collections.abc import Sequence
from importlib import import_module

TOOLS = {
    "kafka-topics": "topics",
    "kafka-configs": "configs",
    "kafka-acls": "acls",
    "kafka-consumer-groups": "consumer_groups",
    "kafka-metadata-quorum": "metadata_quorum",
    "kafka-storage": "storage",
    "kafka-broker-api-versions": "broker_api_versions",
    "kafka-cluster": "cluster",
    "kafka-console-producer": "console_producer",
    "kafka-console-consumer": "console_consumer",
    "kafka-get-offsets": "get_offsets",
    "kafka-server-start": "server_start",
    "zookeeper-server-start": "zookeeper",
    "cub": "cub",
    "nc": "netcat",
}
"""The module that implements each tool, by the name of the original Kafka tool. Some images add the suffix `.sh`."""


def run_tool(name: str, arguments: Sequence[str]) -> int:
    """Run a tool and return its exit code."""
    return int(import_module(f"{__name__}.{TOOLS[name]}").main(arguments))
