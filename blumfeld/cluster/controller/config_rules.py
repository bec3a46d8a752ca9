"""Computes effective config values on the controller and validates dynamic configs.

Dynamic configs are layered over the static configuration of the controller's node.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.cluster.controller.config_messages import validate_value
from blumfeld.cluster.controller.decision import NO_ERROR, ApiError
from blumfeld.cluster.controller.default_replication import TARGETS
from blumfeld.cluster.controller.topic_names import invalid_topic_name
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.config.describe import ConfigEntry, describe_topic
from blumfeld.config.kafka_config import Config
from blumfeld.config.options import BROKER_OPTIONS, TOPIC_OPTIONS
from blumfeld.config.topics import MIN_ISR, topic_config, topic_default
from blumfeld.config.values import Option, Type, format_value
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.configs import ConfigsImage
    from blumfeld.cluster.metadata.image import MetadataImage

MAX_VALUE_LENGTH: Final = 32_767

_NO_REMOTE_STORAGE = (
    "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage."
)
_UNCLEAN = "unclean.leader.election.enable"


class ElectionRules(NamedTuple):
    """The topic configs that affect leader elections."""

    min_in_sync: int
    """The minimum ISR size that is required to commit records."""
    unclean: bool
    """Whether an out-of-sync replica can be elected when no in-sync replica is available."""


class _EffectiveConfig:
    """The node's configuration with dynamic broker configs applied, and cached values derived from it."""

    __slots__ = ("config", "defaults", "elections", "layers")

    def __init__(self, static: Config, layers: tuple[Mapping[str, str], Mapping[str, str]]) -> None:
        self.layers = layers
        self.config = static.with_dynamic(*layers) if any(layers) else static
        self.elections = ElectionRules(self.config.int(MIN_ISR), self.config.bool(_UNCLEAN))
        self.defaults: list[ConfigEntry] | None = None


class ConfigRules:
    """Resolves and validates configs for one controller.

    Args:
        config: The node's static configuration.
        node_id: The node whose per-broker dynamic configs apply.
    """

    def __init__(self, config: Config, node_id: int) -> None:
        self._static = config
        self._node_id = node_id
        self._cache: tuple[ConfigsImage, _EffectiveConfig] | None = None
        """A cache that is replaced atomically, because worker threads also use it, possibly with an older image."""

    def for_elections(self, image: MetadataImage, topic: str) -> ElectionRules:
        """Return the min.insync.replicas and unclean.leader.election.enable values in effect for a topic."""
        rules, overrides = self._effective(image).elections, image.configs.of_topic(topic)
        if MIN_ISR in overrides:
            rules = rules._replace(min_in_sync=int(overrides[MIN_ISR]))
        if _UNCLEAN in overrides:
            rules = rules._replace(unclean=overrides[_UNCLEAN].strip().lower() == "true")
        return rules

    @property
    def static_min_in_sync(self) -> int:
        """The min.insync.replicas value in this node's static configuration."""
        return self._static.int(MIN_ISR)

    def describe_new_topic(self, image: MetadataImage, configs: Mapping[str, str]) -> list[ConfigEntry]:
        """Return all effective configs of a new topic with the given overrides, ordered by name."""
        effective = self._effective(image)
        if configs:
            return list(describe_topic(effective.config, configs))
        if effective.defaults is None:
            effective.defaults = list(describe_topic(effective.config, {}))
        return effective.defaults

    def default(self, image: MetadataImage, resource: ConfigResource, name: str) -> str | None:
        """Return the value that a config has when it is not set on the resource."""
        option = option_of(resource, name)
        if option is None:
            return None
        if resource.type == ConfigResourceType.TOPIC:
            return format_value(option, topic_default(self._effective(image).config, option))
        return format_value(option, option.default)

    def validate(self, image: MetadataImage, resource: ConfigResource, configs: Mapping[str, str]) -> ApiError:
        """Validate the complete set of dynamic configs of a resource, and return an error or NO_ERROR."""
        for value in configs.values():
            if len(value) > MAX_VALUE_LENGTH:
                return ApiError(
                    ErrorCode.INVALID_CONFIG,
                    "The configuration value cannot be added because it exceeds the maximum value size of"
                    f" {MAX_VALUE_LENGTH} bytes.",
                )
        match resource.type:
            case ConfigResourceType.TOPIC:
                visible = {name: value for name, value in configs.items() if name not in TARGETS}
                return self._validate_topic(image, resource.name, visible)
            case ConfigResourceType.BROKER:
                return _validate_broker_name(resource.name)
            case ConfigResourceType.CLIENT_METRICS:
                from blumfeld.cluster.controller.other_configs import validate_client_metrics

                return validate_client_metrics(resource.name, configs)
            case ConfigResourceType.GROUP:
                from blumfeld.cluster.controller.other_configs import validate_group

                return validate_group(self._effective(image).config, resource.name, configs)
            case other:
                return ApiError(ErrorCode.INVALID_REQUEST, f"Unknown resource type {type_name(other)}")

    def _validate_topic(self, image: MetadataImage, name: str, configs: Mapping[str, str]) -> ApiError:
        if not name:
            return ApiError(ErrorCode.INVALID_REQUEST, "Default topic resources are not allowed.")
        invalid = invalid_topic_name(name)
        if invalid is not None:
            return ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, invalid)
        error = _validate_names(configs, TOPIC_OPTIONS, "Unknown topic config name: {}")
        if error.is_failure:
            return error
        for key, text in configs.items():
            reason = validate_value(TOPIC_OPTIONS[key], text)
            if reason is not None:
                return ApiError(ErrorCode.INVALID_CONFIG, reason)
        if configs.get("remote.storage.enable", "").strip().lower() == "true":
            return ApiError(ErrorCode.INVALID_CONFIG, _NO_REMOTE_STORAGE)
        if "min.compaction.lag.ms" in configs or "max.compaction.lag.ms" in configs:
            return self._validate_compaction_lag(image, configs)
        return NO_ERROR

    def _validate_compaction_lag(self, image: MetadataImage, configs: Mapping[str, str]) -> ApiError:
        names = ("min.compaction.lag.ms", "max.compaction.lag.ms")
        values = topic_config(self._effective(image).config, configs)
        low, high = values[names[0]], values[names[1]]
        assert isinstance(low, int)
        assert isinstance(high, int)
        if low <= high:
            return NO_ERROR
        message = f"conflict topic config setting {names[0]} ({low}) > {names[1]} ({high})"
        return ApiError(ErrorCode.INVALID_CONFIG, message)

    def _effective(self, image: MetadataImage) -> _EffectiveConfig:
        """Return the effective configuration for `image`. It is rebuilt only when dynamic broker configs change."""
        cached, configs = self._cache, image.configs
        if cached is not None and cached[0] is configs:
            return cached[1]
        layers = (configs.cluster_defaults, configs.of_broker(self._node_id))
        if cached is not None and cached[1].layers[0] is layers[0] and cached[1].layers[1] is layers[1]:
            effective = cached[1]
        else:
            effective = _EffectiveConfig(self._static, layers)
        self._cache = configs, effective
        return effective


def option_of(resource: ConfigResource, name: str) -> Option | None:
    """Return the definition of a topic or broker config, or None if the config is unknown."""
    if resource.type == ConfigResourceType.TOPIC:
        return TOPIC_OPTIONS.get(name)
    if resource.type == ConfigResourceType.BROKER:
        return BROKER_OPTIONS.get(name)
    return None


def is_known(resource: ConfigResource, name: str) -> bool:
    """Return whether this version defines a config. A broker accepts any name."""
    if resource.type == ConfigResourceType.TOPIC:
        return name in TOPIC_OPTIONS
    if resource.type == ConfigResourceType.GROUP:
        from blumfeld.config.group_options import GROUP_OPTIONS

        return name in GROUP_OPTIONS
    if resource.type == ConfigResourceType.CLIENT_METRICS:
        from blumfeld.cluster.controller.other_configs import CLIENT_METRICS_CONFIGS

        return name in CLIENT_METRICS_CONFIGS
    return True


def is_list(resource: ConfigResource, name: str) -> bool:
    option = option_of(resource, name)
    return option is not None and option.type is Type.LIST


def type_name(resource_type: int) -> str:
    try:
        return ConfigResourceType(resource_type).name
    except ValueError:
        return ConfigResourceType.UNKNOWN.name


def _validate_names(configs: Mapping[str, str], known: object, message_template: str) -> ApiError:
    assert isinstance(known, Mapping | frozenset)
    for name in configs:
        if name not in known:
            return ApiError(ErrorCode.INVALID_CONFIG, message_template.format(name))
    return NO_ERROR


def _validate_broker_name(name: str) -> ApiError:
    if not name:
        return NO_ERROR
    try:
        broker_id = int(name, 10)
    except ValueError:
        return ApiError(ErrorCode.INVALID_REQUEST, "Unable to parse broker name as a base 10 number.")
    if broker_id < 0:
        return ApiError(ErrorCode.INVALID_REQUEST, "Invalid negative broker ID.")
    return NO_ERROR
