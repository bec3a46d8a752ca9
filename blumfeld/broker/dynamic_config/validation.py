"""Broker-side validation of config changes before they are forwarded to the controller.

The broker checks only what requires its own static configuration. The controller does all other validation and stores
the configs.

Invariant: values are validated with the same parser that later applies them, so no invalid broker config reaches the
metadata through a broker.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Generic, TypeVar

from blumfeld.broker.forwarding import forward
from blumfeld.broker.metadata.published_image import MAX_CHANGE_WAIT_MS, wait_for_changes, wait_for_metadata
from blumfeld.broker.network.connection_limits import ConnectionLimits
from blumfeld.cluster.controller.config_messages import validate_value
from blumfeld.cluster.controller.decision import ApiError
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.config.kafka_config import Layer, Source
from blumfeld.config.options import LISTENER_PREFIX, find_option
from blumfeld.config.rules import rule_violations
from blumfeld.config.tables import oauth, sasl, tls
from blumfeld.config.values import ConfigError, Dynamic
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_configs import AlterConfigsRequest
from blumfeld.protocol.messages.incremental_alter_configs import (
    IncrementalAlterConfigsRequest,
)

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.config.kafka_config import Config

_CHANGEABLE = (
    ConfigResourceType.TOPIC,
    ConfigResourceType.BROKER,
    ConfigResourceType.BROKER_LOGGER,
    ConfigResourceType.CLIENT_METRICS,
    ConfigResourceType.GROUP,
)


_SASL_PROPERTIES = frozenset(option.name for option in (*sasl.OPTIONS, *oauth.OPTIONS))
_TLS_PROPERTIES = frozenset(option.name for option in tls.OPTIONS)

_DUPLICATE_RESOURCE = ApiError(ErrorCode.INVALID_REQUEST, "Each resource must appear at most once.")

_Request = TypeVar("_Request", AlterConfigsRequest, IncrementalAlterConfigsRequest)
_Resource = TypeVar("_Resource", AlterConfigsRequest.Resource, IncrementalAlterConfigsRequest.Resource)


class ConfigChanges(Generic[_Resource]):
    """The state of one config change request: the resources to forward and the result for each resource.

    A resource that fails this broker's validation gets its result at once and is not forwarded to the controller.
    """

    def __init__(
        self, requested: Sequence[_Resource], validate: Callable[[ConfigResource, _Resource], ApiError | None]
    ) -> None:
        self.resources = [ConfigResource(part.resource_type, part.resource_name) for part in requested]
        self.to_forward: list[_Resource] = []
        self._results: dict[ConfigResource, ApiError] = {}
        counts = Counter(self.resources)
        for resource, part in zip(self.resources, requested, strict=True):
            error = validate(resource, part) if counts[resource] == 1 else _DUPLICATE_RESOURCE
            if error is None:
                self.to_forward.append(part)
            else:
                self._results[resource] = error

    async def validate_async(self, validate: Callable[[ConfigResource, _Resource], Awaitable[ApiError | None]]) -> None:
        """Await `validate` for each config resource that is to be forwarded to the controller.

        A resource that fails is removed from `to_forward`, and the error becomes its result.
        """
        requested, self.to_forward = self.to_forward, []
        for part in requested:
            resource = ConfigResource(part.resource_type, part.resource_name)
            error = await validate(resource, part)
            if error is None:
                self.to_forward.append(part)
            else:
                self._results[resource] = error

    async def send_to_controller(
        self,
        broker: Broker,
        context: Context,
        request: _Request,
        altered: Callable[[Mapping[str, str], _Resource], Iterable[str]],
    ) -> None:
        """Forward a request for `to_forward`, record the controller's results, and wait until the changes apply."""
        if not self.to_forward:
            return
        before = broker.image
        response = await forward(broker, context, request)
        for part in response.responses:
            resource = ConfigResource(part.resource_type, part.resource_name)
            self._results[resource] = ApiError(ErrorCode(part.error_code), part.error_message)
        if not request.validate_only:
            await self._wait_until_applied(broker, before, altered)

    async def _wait_until_applied(
        self, broker: Broker, before: MetadataImage, altered: Callable[[Mapping[str, str], _Resource], Iterable[str]]
    ) -> None:
        """Wait until this broker's metadata shows all config changes that the controller accepted.

        `before` is the metadata from before the request. `altered` returns the names of the configs that the request
        changes for one resource.
        """
        changed = [
            (resource, name)
            for part in self.to_forward
            if not self._results[resource := ConfigResource(part.resource_type, part.resource_name)].is_failure
            for name in altered(before.configs.of(resource), part)
        ]
        if changed:
            await wait_for_changes(
                broker, before, lambda image: [image.configs.of(resource).get(name) for resource, name in changed]
            )
        if (ConfigResource(ConfigResourceType.BROKER, str(broker.node_id)), "cordoned.log.dirs") in changed:
            await wait_for_metadata(broker, lambda image: _is_cordon_registered(broker, image), MAX_CHANGE_WAIT_MS)

    def results(self) -> Iterator[tuple[ConfigResource, ApiError]]:
        """Return each resource with its result, in request order."""
        return ((resource, self._results[resource]) for resource in self.resources)


def _is_cordon_registered(broker: Broker, image: MetadataImage) -> bool:
    """Return whether the controller knows this broker's cordoned directories, which a heartbeat reports."""
    own = image.cluster.brokers.get(broker.node_id)
    cordoned = broker.replicas.logs.placement.cordoned_directory_ids()
    return own is None or set(own.cordoned_directories or ()) == set(cordoned)


def validate_resource(
    broker: Broker, resource: ConfigResource, names: Sequence[str], nulls: Sequence[str]
) -> ApiError | None:
    """Validate the type, name and config keys of a resource, and return an error or None.

    `nulls` lists the config keys whose value in the request is null.
    """

    def invalid(message: str) -> ApiError:
        return ApiError(ErrorCode.INVALID_REQUEST, message)

    if len(set(names)) < len(names):
        return invalid("Error due to duplicate config keys")
    if nulls:
        return invalid(f"Null value not supported for : {', '.join(nulls)}")
    if resource.type not in _CHANGEABLE:
        return invalid(f"Unknown resource type {resource.type}")
    for_all = resource.type == ConfigResourceType.BROKER and not resource.name
    if for_all or resource.type not in (ConfigResourceType.BROKER, ConfigResourceType.BROKER_LOGGER):
        return None
    try:
        node_id = int(resource.name, 10)
    except ValueError:
        return invalid(f"Node id must be an integer, but it is: {resource.name}")
    if node_id != broker.node_id and resource.type == ConfigResourceType.BROKER_LOGGER:
        return invalid(f"Unexpected node id. Expected {broker.node_id}, but received {resource.name}")
    if node_id != broker.node_id:
        return invalid(f"Unexpected broker id, expected {broker.node_id}, but received {resource.name}")
    return None


def _changes_existing_listener(static: Config, name: str, text: str) -> bool:
    """Return whether setting the config `name` to the value `text` would reconfigure an existing listener.

    `name` has the form `listener.name.<listener>.<property>`. It is compared with the broker's static configuration.
    """
    listener = name[len(LISTENER_PREFIX) :].partition(".")[0]
    present = next((layer.properties[name] for layer in reversed(static.layers) if name in layer.properties), None)
    names = {part.partition("://")[0].strip().lower() for part in static.list("listeners")}
    return listener in names and text != present


def validate_broker_configs(static: Config, configs: Mapping[str, str], *, per_broker: bool) -> ApiError | None:
    """Validate dynamic broker configs and return an error or None.

    `per_broker` is true for this broker's own configs and false for cluster defaults.
    """
    read_only, per_broker_only, unprefixed = [], [], []
    for name, text in sorted(configs.items()):
        option = find_option(name)
        if option is None:
            continue  # unknown configs are stored unchecked, as in Apache Kafka
        if option.dynamic is Dynamic.READ_ONLY and name == option.name:
            read_only.append(name)
            continue
        reason = validate_value(option, text)
        if reason is not None:
            return ApiError(ErrorCode.INVALID_REQUEST, reason)
        if option.name in _SASL_PROPERTIES and name != option.name and _changes_existing_listener(static, name, text):
            listener = name[len(LISTENER_PREFIX) :].partition(".")[0].upper()
            message = (
                f"Configs cannot be updated dynamically for existing listener ListenerName({listener}), "
                "restart broker or create a new listener for update"
            )
            return ApiError(ErrorCode.INVALID_REQUEST, message)
        if option.dynamic is Dynamic.PER_BROKER and not per_broker:
            per_broker_only.append(name)
        if option.dynamic is Dynamic.PER_BROKER and name in _TLS_PROPERTIES:
            unprefixed.append(name)
    for names, message in (
        (read_only, "Cannot update these configs dynamically"),
        (unprefixed, "These security configs can be dynamically updated only per-listener using the listener prefix"),
        (per_broker_only, "Cannot update these configs at default cluster level, broker id must be specified"),
    ):
        if names:
            return ApiError(ErrorCode.INVALID_REQUEST, f"{message}: [{', '.join(names)}]")
    combined = static.with_layer(Layer("dynamic config", configs, Source.DYNAMIC_BROKER))
    for error in rule_violations(combined):
        if error.name in configs:
            return ApiError(ErrorCode.INVALID_REQUEST, str(error))
    try:
        ConnectionLimits(combined)  # parses the connection limits
    except ConfigError as error:
        return ApiError(ErrorCode.INVALID_REQUEST, str(error))
    return None
