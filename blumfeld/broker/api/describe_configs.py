"""DescribeConfigs, versions 1–4: describe topic, broker, group and client metrics configs (KIP-226, KIP-569).

A broker describes only its own configs and loggers (KIP-412).
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final

from blumfeld.broker.context import current_config
from blumfeld.broker.dynamic_config.config_descriptions import describe_client_metrics, describe_group
from blumfeld.broker.dynamic_config.loggers import levels
from blumfeld.broker.metadata.response_cache import lazy_list
from blumfeld.cluster.controller.config_rules import type_name
from blumfeld.cluster.controller.decision import ApiError
from blumfeld.cluster.controller.topic_names import invalid_topic_name
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.config.describe import ConfigEntry, describe_broker, describe_others, describe_topic
from blumfeld.config.kafka_config import Config, Layer, Source
from blumfeld.config.min_isr import ORIGIN_PREFIX, min_isr_origin
from blumfeld.config.topics import MIN_ISR
from blumfeld.config.values import Type
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Context, NodeContext, Reply

_Result = DescribeConfigsResponse.Result
_Config = DescribeConfigsResponse.Result.Config

MAX_INLINE_RESOURCES: Final = 10


def describe_configs(
    node: NodeContext, context: Context, request: DescribeConfigsRequest
) -> Reply[DescribeConfigsResponse | EncodedResponse]:
    """Describe each requested resource. Requests for many topics are handled in a worker thread."""
    config = current_config(node)
    if len(request.resources) > MAX_INLINE_RESOURCES and all(
        r.resource_type == ConfigResourceType.TOPIC for r in request.resources
    ):
        results = lazy_list(request.resources, partial(_result, node, config, request))
        version = context.api_version
        return node.worker_pool.do(lambda: EncodedResponse(DescribeConfigsResponse(results=results), version))
    return DescribeConfigsResponse(
        results=[_result(node, config, request, requested) for requested in request.resources]
    )


def _result(
    node: NodeContext, config: Config, request: DescribeConfigsRequest, requested: DescribeConfigsRequest.Resource
) -> _Result:
    resource = ConfigResource(requested.resource_type, requested.resource_name)
    entries = _entries(node, config, resource)
    if isinstance(entries, ApiError):
        return _Result(
            error_code=entries.code,
            error_message=entries.message,
            resource_type=resource.type,
            resource_name=resource.name,
            configs=[],
        )
    names = set(requested.configuration_keys or ())
    return _Result(
        error_code=ErrorCode.NONE,
        error_message="",
        resource_type=resource.type,
        resource_name=resource.name,
        configs=[_config(entry, request) for entry in entries if not names or entry.name in names],
    )


def _config(entry: ConfigEntry, request: DescribeConfigsRequest) -> _Config:
    synonyms = entry.synonyms if request.include_synonyms else ()
    return _Config(
        name=entry.name,
        value=entry.value,
        read_only=entry.read_only,
        config_source=entry.source,
        is_sensitive=entry.sensitive,
        synonyms=[_Config.Synonym(name=s.name, value=s.value, source=s.source) for s in synonyms],
        config_type=entry.type,
        documentation=entry.documentation if request.include_documentation else None,
    )


def _entries(node: NodeContext, config: Config, resource: ConfigResource) -> Iterable[ConfigEntry] | ApiError:
    match resource.type:
        case ConfigResourceType.TOPIC:
            return _topic(node, config, resource.name)
        case ConfigResourceType.BROKER:
            return _broker(node, config, resource.name)
        case ConfigResourceType.BROKER_LOGGER:
            return _validate_broker_id(node, resource.name, "") or _loggers()
        case ConfigResourceType.CLIENT_METRICS:
            if not resource.name:
                return ApiError(ErrorCode.INVALID_REQUEST, "Client metrics subscription name must not be empty")
            return describe_client_metrics(node.image.configs.of(resource))
        case ConfigResourceType.GROUP:
            if not resource.name:
                return ApiError(ErrorCode.INVALID_REQUEST, "Group name must not be empty")
            return describe_group(config, node.image.configs.of(resource))
        case other:
            return ApiError(ErrorCode.INVALID_REQUEST, f"Unexpected resource type {type_name(other)}")


def _loggers() -> Iterable[ConfigEntry]:
    return [
        ConfigEntry(name, level, Source.BROKER_LOGGER, False, False, Type.UNKNOWN, (), "")
        for name, level in levels().items()
    ]


def _topic(node: NodeContext, config: Config, name: str) -> Iterable[ConfigEntry] | ApiError:
    invalid = invalid_topic_name(name)
    if invalid is not None:
        return ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, invalid)
    if node.image.topics.get(name) is None:
        return ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "")
    overrides = node.image.configs.of_topic(name)
    origin = f"{ORIGIN_PREFIX}{min_isr_origin(config, overrides)}."
    return (
        entry._replace(documentation=entry.documentation + origin) if entry.name == MIN_ISR else entry
        for entry in describe_topic(config, overrides)
    )


def _broker(node: NodeContext, config: Config, name: str) -> Iterable[ConfigEntry] | ApiError:
    # As in Apache Kafka, both names report the node's ID, whichever of them is configured.
    if ids := {key: str(node.node_id) for key in ("broker.id", "node.id") if config[key] != node.node_id}:
        config = config.with_layer(Layer("node ID", ids))
    entries = chain(describe_broker(config), describe_others(config))
    if name:
        return _validate_broker_id(node, name, " or empty string,") or entries
    defaults = node.image.configs.cluster_defaults
    return [_as_cluster_default(entry) for entry in entries if entry.name in defaults]


def _as_cluster_default(entry: ConfigEntry) -> ConfigEntry:
    """Return a copy of a broker config entry with the cluster-wide dynamic default as its value and only source."""
    synonyms = tuple(s for s in entry.synonyms if s.source is Source.DYNAMIC_DEFAULT_BROKER)
    value = synonyms[0].value if synonyms else entry.value
    return entry._replace(value=value, source=Source.DYNAMIC_DEFAULT_BROKER, synonyms=synonyms)


def _validate_broker_id(node: NodeContext, name: str, or_empty: str) -> ApiError | None:
    if not name:
        return ApiError(ErrorCode.INVALID_REQUEST, "Broker id must not be empty")
    try:
        node_id = int(name, 10)
    except ValueError:
        return ApiError(ErrorCode.INVALID_REQUEST, f"Broker id must be an integer, but it is: {name}")
    if node_id == node.node_id:
        return None
    message = f"Unexpected broker id, expected {node.node_id}{or_empty} but received {name}"
    return ApiError(ErrorCode.INVALID_REQUEST, message)
