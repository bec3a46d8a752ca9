"""Describe and alter the configs of topics, brokers and groups."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.errors import check
from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResponse
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from blumfeld.protocol.messages.list_config_resources import ListConfigResourcesRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.schema import R, Request


class ConfigResourceType(IntEnum):
    """The type of a config resource, with its protocol value."""

    TOPIC = 2
    BROKER = 4
    BROKER_LOGGER = 8
    GROUP = 32


class ConfigSource(IntEnum):
    """The source of a config value, with its protocol value. TOPIC, BROKER, ALL_BROKERS and GROUP are dynamic."""

    TOPIC = 1
    BROKER = 2
    ALL_BROKERS = 3
    FILE = 4
    DEFAULT = 5
    LOGGER = 6
    CLIENT_METRICS = 7
    GROUP = 8


class Operation(IntEnum):
    """An IncrementalAlterConfigs operation. APPEND and SUBTRACT apply to list-valued configs."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


class ConfigChange(NamedTuple):
    """One operation on one config."""

    name: str
    operation: Operation
    value: str | None = None


EVERY_BROKER: Final = ""
"""The resource name of the cluster-wide broker defaults."""
_TOPICS_PER_REQUEST: Final = 250
_OVERRIDE_SOURCES: Final = {
    ConfigResourceType.TOPIC: ConfigSource.TOPIC,
    ConfigResourceType.BROKER: ConfigSource.BROKER,
    ConfigResourceType.BROKER_LOGGER: ConfigSource.LOGGER,
    ConfigResourceType.GROUP: ConfigSource.GROUP,
}


@dataclass(frozen=True, slots=True)
class ConfigEntry:
    """One config of one resource. `value` is None if the config is sensitive or unset."""

    name: str
    value: str | None
    source: int
    is_own: bool
    """Whether the value is a dynamic override on this resource."""
    is_read_only: bool
    is_secret: bool
    documentation: str
    synonyms: tuple[tuple[int, str, str | None], ...] = ()
    """The (source, name, value) of each config that can supply the value, highest precedence first."""


def config_resources(
    resource_type: ConfigResourceType, names: Iterable[str], keys: list[str] | None = None
) -> list[DescribeConfigsRequest.Resource]:
    """Return the resources of a DescribeConfigs request for the config `keys`, or for all configs by default."""
    resource = DescribeConfigsRequest.Resource
    return [resource(resource_type=resource_type, resource_name=name, configuration_keys=keys) for name in names]


class Configs:
    """An admin client for DescribeConfigs and IncrementalAlterConfigs requests."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster

    async def describe(self, resource_type: ConfigResourceType, name: str) -> list[ConfigEntry]:
        """Return all configs of a topic, a group or a broker, sorted by config name.

        For a broker, `name` is the broker ID, or EVERY_BROKER for the cluster-wide defaults.
        """
        resources = config_resources(resource_type, [name])
        request = DescribeConfigsRequest(resources=resources, include_synonyms=True, include_documentation=True)

        async def attempt() -> list[ConfigEntry]:
            result = (await self._send(resource_type, name, request)).results[0]
            check(result.error_code, f"configs of {resource_type.name.lower()} {name}", result.error_message)
            return sorted(
                (_config_entry(_override_source(resource_type, name), config) for config in result.configs),
                key=lambda config: config.name,
            )

        return await self._cluster.retry(attempt)

    async def configured_groups(self) -> list[str]:
        """Return the IDs of the groups that have configs. Return none if the cluster lacks KIP-1142."""
        if not await self._cluster.supports(ListConfigResourcesRequest, 1):
            return []
        request = ListConfigResourcesRequest(resource_types=[ConfigResourceType.GROUP])
        response = await self._cluster.retry(partial(self._cluster.any_broker, request))
        check(response.error_code, "group configs")
        return [resource.resource_name for resource in response.config_resources]

    async def describe_many(
        self, resource_type: ConfigResourceType, names: Iterable[str], keys: Iterable[str]
    ) -> dict[str, dict[str, str | None]]:
        """Return the values of the config `keys` for each topic or group.

        Those that do not exist, or that the client is not authorized to describe, are omitted.
        """
        resources = config_resources(resource_type, names, list(keys))
        values = {}
        for start in range(0, len(resources), _TOPICS_PER_REQUEST):
            request = DescribeConfigsRequest(resources=resources[start : start + _TOPICS_PER_REQUEST])
            response = await self._cluster.retry(partial(self._cluster.any_broker, request))
            for result in response.results:
                if not result.error_code:
                    values[result.resource_name] = {config.name: config.value for config in result.configs}
        return values

    async def change(self, resource_type: ConfigResourceType, name: str, changes: Mapping[str, str | None]) -> None:
        """Set the given configs and leave the others unchanged. A value of None deletes the override."""
        operations = [
            ConfigChange(key, Operation.DELETE if value is None else Operation.SET, value)
            for key, value in changes.items()
        ]
        await self.alter(resource_type, name, operations)

    async def alter(
        self,
        resource_type: ConfigResourceType,
        name: str,
        changes: Iterable[ConfigChange],
        *,
        validate_only: bool = False,
    ) -> None:
        """Apply `changes` to one resource atomically.

        Raises:
            RequestFailed: The cluster rejected a change.
        """
        resource_class = IncrementalAlterConfigsRequest.Resource
        configs = [
            resource_class.Config(name=change.name, config_operation=change.operation, value=change.value)
            for change in changes
        ]
        resource = resource_class(resource_type=resource_type, resource_name=name, configs=configs)
        request = IncrementalAlterConfigsRequest(resources=[resource], validate_only=validate_only)

        async def attempt() -> None:
            result = (await self._send(resource_type, name, request)).responses[0]
            check(result.error_code, f"configs of {resource_type.name.lower()} {name}", result.error_message)

        await self._cluster.retry(attempt)

    async def _send(self, resource_type: ConfigResourceType, name: str, request: Request[R]) -> R:
        """Send a config request and return the response.

        A request about the configs or loggers of one broker goes to that broker. Other requests go to any broker.
        """
        if resource_type in (ConfigResourceType.BROKER, ConfigResourceType.BROKER_LOGGER) and name != EVERY_BROKER:
            await self._cluster.metadata([])
            return await self._cluster.broker(int(name), request)
        return await self._cluster.any_broker(request)


def _override_source(resource_type: ConfigResourceType, name: str) -> ConfigSource:
    return (
        ConfigSource.ALL_BROKERS
        if resource_type is ConfigResourceType.BROKER and name == EVERY_BROKER
        else _OVERRIDE_SOURCES[resource_type]
    )


def _config_entry(override_source: ConfigSource, config: DescribeConfigsResponse.Result.Config) -> ConfigEntry:
    return ConfigEntry(
        name=config.name,
        value=config.value,
        source=config.config_source,
        is_own=config.config_source == override_source,
        is_read_only=config.read_only,
        is_secret=config.is_sensitive,
        documentation=config.documentation or "",
        synonyms=tuple((synonym.source, synonym.name, synonym.value) for synonym in config.synonyms),
    )
