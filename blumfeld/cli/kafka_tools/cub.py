"""`cub`, the readiness check of Confluent's images."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from blumfeld.cli.kafka_tools.common import ToolParser, run_with_client

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


def main(arguments: Sequence[str]) -> int:
    """Wait until the expected number of brokers is available, and return the exit code."""
    parser = ToolParser("cub")
    parser.add_argument("action", choices=["kafka-ready"])
    parser.add_argument("brokers", type=int)
    parser.add_argument("timeout", type=float, metavar="SECONDS")
    parser.add_bootstrap("-b", "--bootstrap_broker_list", config_synonyms=("-c", "--config"))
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
