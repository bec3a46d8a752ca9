"""`cub`, the readiness check of Confluent's images."""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING

from blumfeld.cli.kafka_tools.common import ToolParser, run_with_client

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


def main(arguments: Sequence[str]) -> int:
    """Wait until a schema registry or the expected number of brokers is available, and return the exit code."""
    if arguments and arguments[0] == "sr-ready":
        return _wait_for_registry(arguments[1:])
    parser = ToolParser("cub", epilog="For a schema registry, run: cub sr-ready HOST PORT SECONDS")
    parser.add_argument("action", choices=["kafka-ready", "sr-ready"])
    parser.add_argument("brokers", type=int)
    parser.add_argument("timeout", type=float, metavar="SECONDS")
    parser.add_bootstrap("-b", "--bootstrap_broker_list", config_synonyms=("-c", "--config"), last_config_wins=True)
    options = parser.parse(arguments)

    async def wait(cluster: ClusterClient) -> None:
        import asyncio

        try:
            async with asyncio.timeout(options.timeout):
                while (found := len((await cluster.retry(cluster.metadata)).brokers)) < options.brokers:
                    print(f"Expected {options.brokers} brokers but found only {found}.")
                    await asyncio.sleep(1)
        except TimeoutError:
            raise ValueError(f"the cluster is not ready after {options.timeout:g} s") from None

    return run_with_client(options, wait, options.timeout)


def _wait_for_registry(arguments: Sequence[str]) -> int:
    """Wait until the registry responds, and check that the response is its config."""
    from contextlib import closing
    from http.client import HTTPConnection, HTTPException

    parser = ToolParser("cub sr-ready")
    parser.add_argument("host")
    parser.add_argument("port", type=int)
    parser.add_argument("timeout", type=int, metavar="SECONDS")
    options = parser.parse(arguments)
    deadline = time.monotonic() + options.timeout
    while True:
        try:
            with closing(HTTPConnection(options.host, options.port, max(deadline - time.monotonic(), 1))) as connection:
                connection.request("GET", "/config")
                response = connection.getresponse()
                body = response.read(1 << 20).decode(errors="replace")
        except (OSError, HTTPException) as error:
            problem = str(error)
            if time.monotonic() < deadline:
                time.sleep(0.5)
                continue
        else:
            if response.status == 200 and "compatibilityLevel" in body:
                return 0
            problem = f"GET /config returned {response.status}: {body[:200]}"
        print(f"The schema registry at {options.host}:{options.port} is not ready: {problem}", file=sys.stderr)
        return 1
