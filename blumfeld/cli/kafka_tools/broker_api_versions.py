"""`kafka-broker-api-versions`: list the API versions that each broker supports."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from blumfeld.cli.kafka_tools.common import ToolParser, run_with_client

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


def main(arguments: Sequence[str]) -> int:
    """Print the API versions that each broker supports, and return the exit code."""
    parser = ToolParser("kafka-broker-api-versions")
    parser.add_bootstrap()

    async def show(cluster: ClusterClient) -> int:
        import blumfeld
        from blumfeld.cli.common.gap_output import print_gaps
        from blumfeld.client.admin.gaps import Gaps
        from blumfeld.protocol.keys import ApiKey
        from blumfeld.protocol.messages.api_versions import ApiVersionsRequest

        gaps = Gaps(cluster, retry_s=0)  # health checks run this tool
        request = ApiVersionsRequest(client_software_name="blumfeld", client_software_version=blumfeld.__version__)
        brokers = (await cluster.retry(cluster.metadata)).brokers
        responses = await gaps.from_brokers("API versions", lambda node: gaps.cluster.broker(node, request))
        for broker in brokers:
            if (response := responses.get(broker.node_id)) is None:
                continue
            served = response.api_keys
            names = {api.api_key: ApiKey(api.api_key).name.title().replace("_", "") for api in served}
            node = f"{broker.host}:{broker.port} (id: {broker.node_id} rack: {broker.rack or 'null'} isFenced: false)"
            versions = ",\n\t".join(
                f"{names[a.api_key]}({a.api_key}): {a.min_version} to {a.max_version}" for a in served
            )
            print(f"{node} -> (\n\t{versions}\n)")
        return await print_gaps(gaps)

    return run_with_client(parser.parse(arguments), show)
