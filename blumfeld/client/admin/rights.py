"""Find out what ACLs hide from the user.

A broker omits what the user may not describe from its lists, without an error. Only a request for a name is refused.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.client.admin.gaps import LAST_REQUEST_TIMEOUT_MS
from blumfeld.client.errors import ClientError, NodeConnectionError, RequestFailed, check
from blumfeld.protocol.errors import ErrorCode, ProtocolError

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


async def may_have_authorizer(cluster: ClusterClient) -> bool:
    """Return True unless a broker confirms that it has no authorizer."""
    from blumfeld.client.admin.acls import AclFilter, ResourceType, list_acls

    try:
        await list_acls(cluster, AclFilter(ResourceType.CLUSTER))
    except (ClientError, NodeConnectionError) as error:
        return not (isinstance(error, RequestFailed) and error.code == ErrorCode.SECURITY_DISABLED)
    return True


async def is_cluster_denied(cluster: ClusterClient) -> bool:
    """Return True if a broker confirms that the user lacks Describe on the cluster."""
    from blumfeld.protocol.messages.describe_cluster import DescribeClusterRequest

    try:
        response = await cluster.any_broker(DescribeClusterRequest(include_cluster_authorized_operations=True))
    except (ClientError, NodeConnectionError):
        return False
    return not response.error_code and response.cluster_authorized_operations == 0


async def denied_topics(cluster: ClusterClient, names: Collection[str]) -> list[str]:
    """Return those of the topics that the user may not describe. They need not exist."""
    topics = (await cluster.retry(lambda: cluster.metadata(names))).topics if names else []
    return sorted(topic.name or "" for topic in topics if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED)


async def check_may_describe(cluster: ClusterClient, topic: str) -> None:
    """Raise RequestFailed if the user may not describe a topic, which need not exist."""
    if await denied_topics(cluster, [topic]):
        raise RequestFailed(ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"topic {topic}")


async def known_hidden_topics(cluster: ClusterClient) -> list[str]:
    """Return the existing topics that the user may not describe, as far as the brokers reveal them.

    An empty list proves nothing: the search needs Describe on the cluster, and skips a broker that does not respond.
    """
    if await is_cluster_denied(cluster) or not await may_have_authorizer(cluster):
        return []
    hidden: set[str] = set()
    once = cluster.with_timeouts(0, LAST_REQUEST_TIMEOUT_MS)

    async def ask(broker: int) -> None:
        with suppress(ClientError, NodeConnectionError, ProtocolError):
            hidden.update(await hidden_topics_of(once, broker))

    with suppress(ClientError, NodeConnectionError):  # an outage must not stop the command that repairs it
        await asyncio.gather(*(ask(broker.node_id) for broker in (await once.metadata([])).brokers))
    return sorted(hidden)


async def hidden_topics_of(cluster: ClusterClient, broker: int) -> list[str]:
    """Return the topics that a broker stores, and that the user may not describe.

    Raises:
        ClientError, NodeConnectionError: None was found, but the broker has not listed all its log directories.
    """
    from blumfeld.protocol.messages.describe_log_dirs import DescribeLogDirsRequest

    subject = f"log directories of broker {broker}"
    response = await cluster.broker(broker, DescribeLogDirsRequest(topics=None))
    check(response.error_code, subject)
    if not response.results:  # a denial before version 3, which added the error code
        raise RequestFailed(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, subject)
    stored = {topic.name for directory in response.results for topic in directory.topics if topic.partitions}
    hidden = await denied_topics(cluster, stored)
    if not hidden:
        for directory in response.results:
            check(directory.error_code, subject)
    return hidden
