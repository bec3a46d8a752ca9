"""Dynamic configs in the metadata image, stored by resource exactly as set, without defaults or validation.

Invariant: a resource without configs has no entry.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import IntEnum
from typing import Any, Final, NamedTuple

from blumfeld.protocol.messages.metadata_log import ConfigRecord
from blumfeld.protocol.schema import Record


class ConfigResourceType(IntEnum):
    """The type of a config resource, with Kafka's numeric ids."""

    UNKNOWN = 0
    TOPIC = 2
    BROKER = 4
    BROKER_LOGGER = 8
    CLIENT_METRICS = 16
    GROUP = 32


class ConfigResource(NamedTuple):
    """The topic, broker or other resource that a config belongs to.

    A broker resource with an empty name holds the cluster-wide defaults.
    """

    type: int
    name: str

    @classmethod
    def topic(cls, name: str) -> ConfigResource:
        return cls(ConfigResourceType.TOPIC, name)

    @classmethod
    def broker(cls, broker_id: int | None) -> ConfigResource:
        return cls(ConfigResourceType.BROKER, "" if broker_id is None else str(broker_id))


_NO_CONFIGS: Mapping[str, str] = {}
_TOPIC: Final = ConfigResourceType.TOPIC


class ConfigsImage(NamedTuple):
    """All dynamic configs, by resource."""

    resources: Mapping[ConfigResource, Mapping[str, str]] = {}

    def of(self, resource: ConfigResource) -> Mapping[str, str]:
        return self.resources.get(resource, _NO_CONFIGS)

    def of_topic(self, name: str) -> Mapping[str, str]:
        resources: Mapping[Any, Mapping[str, str]] = self.resources
        return resources.get(
            (_TOPIC, name), _NO_CONFIGS
        )  # a plain tuple equals a ConfigResource and is faster to build

    def of_broker(self, broker_id: int) -> Mapping[str, str]:
        """Return the dynamic configs of one broker, excluding the cluster-wide defaults."""
        return self.resources.get(ConfigResource(ConfigResourceType.BROKER, str(broker_id)), _NO_CONFIGS)

    @property
    def cluster_defaults(self) -> Mapping[str, str]:
        """The dynamic configs that apply to all brokers."""
        return self.resources.get(ConfigResource(ConfigResourceType.BROKER, ""), _NO_CONFIGS)

    def to_records(self) -> Iterator[Record]:
        for resource, configs in self.resources.items():
            for name, value in configs.items():
                yield ConfigRecord(resource_type=resource.type, resource_name=resource.name, name=name, value=value)


class ConfigsDelta:
    """The changes to dynamic configs, relative to a metadata image.

    `changed` maps each resource to its changed configs. A value of None marks a deleted config.
    """

    __slots__ = ("changed", "image")

    def __init__(self, image: ConfigsImage) -> None:
        self.image = image
        self.changed: dict[ConfigResource, dict[str, str | None]] = {}

    def replay_config(self, record: ConfigRecord) -> None:
        resource = ConfigResource(record.resource_type, record.resource_name)
        self.changed.setdefault(resource, {})[record.name] = record.value

    def replay_topic_removed(self, name: str) -> None:
        """Delete the configs of a removed topic. The metadata log has no separate records for that."""
        resource = ConfigResource.topic(name)
        deletions: dict[str, str | None] = dict.fromkeys(self.image.of(resource))
        if deletions:
            self.changed[resource] = deletions
        else:
            self.changed.pop(resource, None)

    def apply(self) -> ConfigsImage:
        resources = dict(self.image.resources)
        for resource, changes in self.changed.items():
            merged = {**resources.get(resource, _NO_CONFIGS), **changes}
            configs = {name: value for name, value in merged.items() if value is not None}
            if configs:
                resources[resource] = configs
            else:
                resources.pop(resource, None)
        return ConfigsImage(resources)
