"""Find the schema registry that a cluster advertises in the broker config `blumfeld.registry.url`.

`blumfeld up --registry` sets that config for one run, so it never outlives the registry.

Invariants:
- No credentials are sent to an advertised registry, because the user did not give its address.
- A registry is used only after it has identified this cluster. With a container's mapped ports, the advertised address
  can belong to another cluster's registry.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import closing, suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

import click

from blumfeld.cli.registry.registry_options import RegistryOptions
from blumfeld.client.admin.configs import ConfigResourceType, config_resources
from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.config.listeners import format_host
from blumfeld.env.threads import run_in_daemon_thread
from blumfeld.launch.processes.registry_environment import URL_PROPERTY
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest
from blumfeld.protocol.primitives import ZERO_UUID, uuid_to_text

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.messages.metadata import MetadataResponse

TIMEOUT_S: Final = 3.0
"""The time limit of each request to a broker or to the registry."""
_WORD: Final = r"[\w.:%~/-]+"
"""The form of an advertised host and path. Hints show the URL as an option that users paste into a shell."""


class UnusableRegistry(click.ClickException):
    """The cluster advertises a schema registry that this client cannot use. The message names the fix."""


async def find_registry(cluster: ClusterClient, *, is_required: bool = False) -> RegistryOptions | None:
    """Return the schema registry that the cluster advertises.

    Return None if it advertises none, as with Apache Kafka, or if the user may not describe broker configs.

    Raises:
        UnusableRegistry: The registry is unreachable, requires credentials or belongs to another cluster. With
            `is_required`, also if the user may not describe broker configs.
        ClientError: No broker can be reached.
    """
    metadata = await cluster.retry(lambda: cluster.metadata([]), only_timeouts=True)
    url = await _advertised_url(cluster, metadata, is_required=is_required)
    if url is None:
        return None
    registry = RegistryOptions(url, None, None, is_selected=False, is_discovered=True)
    client = registry.create_client().with_timeout(TIMEOUT_S)
    from blumfeld.schemas.registry_client import RegistryError

    try:
        identity = await run_in_daemon_thread(
            lambda: client.request("GET", "v1", "metadata", "id", topic=True), "registry"
        )
    except RegistryError as error:
        if error.status == 401:
            raise UnusableRegistry(
                f"The cluster's schema registry requires a password. Use --registry {url}, and put USER:PASSWORD in "
                "$SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO."
            ) from None
        problem = str(error).removesuffix(".")
    else:
        if await _is_same_cluster(cluster, metadata, identity):
            return registry
        problem = f"The server at {url} is not the registry of this cluster"
    raise UnusableRegistry(f"The cluster's schema registry cannot be used. {problem}. Give its URL with --registry.")


async def _advertised_url(cluster: ClusterClient, metadata: MetadataResponse, *, is_required: bool) -> str | None:
    """Return the first URL that a broker advertises. A broker that was restarted on its own advertises none."""
    for broker in sorted(metadata.brokers, key=lambda broker: broker.node_id):
        resources = config_resources(ConfigResourceType.BROKER, [str(broker.node_id)], [URL_PROPERTY])
        with suppress(ClientError, NodeConnectionError, ProtocolError, TimeoutError):
            with closing(cluster.connection_to(broker.node_id)) as connection:  # a timeout must not affect others
                async with asyncio.timeout(TIMEOUT_S):
                    response = await connection.send(DescribeConfigsRequest(resources=resources))
            if is_required and response.results[0].error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
                raise UnusableRegistry(
                    "The user is not authorized to look up the cluster's schema registry. Grant it DescribeConfigs on "
                    "the cluster, or give the registry's URL with --registry."
                )
            configs = [config for config in response.results[0].configs if config.name == URL_PROPERTY]
            if not configs:  # Apache Kafka, or access is denied: the other brokers would respond in the same way
                return None
            if configs[0].value:
                return resolve_url(configs[0].value, broker.host)
    return None


def resolve_url(advertised: str, broker_host: str) -> str:
    """Return an advertised URL without credentials, and with the broker's host in place of a wildcard address.

    Raises UnusableRegistry if `advertised` is not one HTTP URL.
    """
    try:
        url = urlsplit(advertised)
        host, port = url.hostname, url.port
    except ValueError:
        host = port = None
    if not host or url.scheme not in ("http", "https") or "," in advertised or not re.fullmatch(_WORD, host + url.path):
        raise UnusableRegistry(f"The broker config {URL_PROPERTY} is not one HTTP URL. Correct it, or use --registry.")
    with suppress(ValueError):
        host = broker_host if ip_address(host).is_unspecified else host
    return f"{url.scheme}://{format_host(host)}{f':{port}' if port else ''}{url.path}"


async def _is_same_cluster(cluster: ClusterClient, metadata: MetadataResponse, identity: object) -> bool:
    """Compare the cluster ID and, because containers often share a default one, the ID of the schemas topic."""
    match identity:
        case {"scope": {"clusters": {"kafka-cluster": cluster_id}}} if cluster_id != metadata.cluster_id:
            return False
        case {"scope": {"clusters": {"kafka-cluster": _}}, "topic": {"name": str(name), "id": topic_id}}:
            (topic,) = (await cluster.metadata([name])).topics
            if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                raise UnusableRegistry(
                    "The user is not authorized to check that the schema registry belongs to this cluster. Grant it "
                    f"Describe on the topic {name!r}, or give the registry's URL with --registry."
                )
            if topic.error_code:
                return False
            return topic.topic_id == ZERO_UUID or bool(uuid_to_text(topic.topic_id) == topic_id)  # zero before 2.8
        case {"scope": {"clusters": {"kafka-cluster": _}}}:  # Confluent's registry
            return True
    return False
