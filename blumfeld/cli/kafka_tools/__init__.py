"""Stand-ins for the commands of Apache Kafka's distribution that health checks, init containers and notes call.

The image puts them where other images have the originals (`container.py`). Each takes the original's options and
prints what it prints, as far as those uses go, and refuses the rest: the originals work with this broker too, from
anywhere. They wait for a broker for as long as the originals do, since scripts use them to wait.

Light to import: what a tool needs is imported when it runs.
"""

from __future__ import annotations

from collections.abc import Sequence
from importlib import import_module

TOOLS = {
    "kafka-topics": "topics",
    "kafka-broker-api-versions": "broker_api_versions",
    "kafka-cluster": "cluster",
    "kafka-console-producer": "console_producer",
    "kafka-console-consumer": "console_consumer",
    "kafka-server-start": "server_start",
    "cub": "cub",
    "nc": "netcat",
}
"""The module of each tool, by the name of the original. Some images add the suffix `.sh` to the name."""


def run_tool(name: str, arguments: Sequence[str]) -> int:
    """Run a tool and return its exit code."""
    return int(import_module(f"{__name__}.{TOOLS[name]}").main(arguments))
