"""Queries the metadata quorum of running nodes."""

from __future__ import annotations

import asyncio
from typing import Any

from blumfeld.env.environment import Env
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest
from blumfeld.protocol.schema import Request
from blumfeld.rpc.node_client import NodeClient, NodeConnectionError
from tests.cluster_e2e.helpers import METADATA_TOPIC

HOST = "127.0.0.1"


def ask(port: int, request: Request) -> Any:
    async def ask() -> Any:
        link = NodeClient(Env.real(), HOST, port)
        try:
            return await link.send(request, timeout_ms=10_000)
        finally:
            link.close()

    return asyncio.run(ask())


def voters(port: int) -> dict[int, bytes]:
    """Return the directory ID of each voter, by node ID."""
    topic = DescribeQuorumRequest.Topic
    requested = topic(topic_name=METADATA_TOPIC, partitions=[topic.Partition(partition_index=0)])
    try:
        found = ask(port, DescribeQuorumRequest(topics=[requested])).topics
    except NodeConnectionError:
        return {}
    return {v.replica_id: v.replica_directory_id for v in found[0].partitions[0].current_voters} if found else {}
