"""The open listeners of a broker, which are opened and closed to match the dynamic config `listeners`.

Dynamic configs are stored in the metadata log. A starting broker therefore binds its static listeners first, and
applies the dynamic config once it has caught up with that log. The broker handles no request until then, so a static
listener that the dynamic config removed never serves a request, even after a restart.

Invariant: one change is applied at a time, and a change that fails leaves the broker running.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from blumfeld.config.kafka_config import PLAN, Source
from blumfeld.config.values import ConfigError
from blumfeld.node.errors import StartError

if TYPE_CHECKING:
    from blumfeld.broker.network.listener import Listener
    from blumfeld.config.kafka_config import Config
    from blumfeld.config.listeners import Endpoint
    from blumfeld.env.disk import Disk

_log = logging.getLogger("blumfeld")


def has_default_listeners(config: Config) -> bool:
    """Return whether Blumfeld has generated the static `listeners`, and the user has chosen at most the port."""
    return {setting.origin for setting in config.settings("listeners")} - {"--port"} == {PLAN}


class BrokerListeners:
    """The manager of a broker's open listeners, which opens and closes them as the config changes.

    Args:
        static: The broker's configuration without dynamic configs.
        configured: The listeners of that configuration.
        controller_ports: The ports of this node's controller listeners.
        open_listener: Binds a listener that queues requests until serving starts. Raises StartError and ConfigError.
        on_changed: Called after a dynamic change has opened or closed listeners.
        has_ip_rules: Returns whether the broker has an authorizer or a limit per IP address. Those can name 127.0.0.1,
            so the default listener then does not accept `::1`.
    """

    def __init__(
        self,
        static: Config,
        configured: tuple[Endpoint, ...],
        controller_ports: Sequence[int],
        open_listener: Callable[[Endpoint, Config], Awaitable[Listener]],
        on_changed: Callable[[], None],
        has_ip_rules: Callable[[], bool],
    ) -> None:
        self._static = static
        self._configured = configured
        self._controller_ports = controller_ports
        self._open_listener = open_listener
        self._on_changed = on_changed
        self._default = configured[0] if has_default_listeners(static) else None
        self._has_ip_rules = has_ip_rules
        self._had_ip_rules = False  # when the loopback addresses were last assigned
        self._open: dict[Endpoint, Listener] = {}
        self.serving: list[Listener] = []
        """The open listeners in the configured order. The list is updated in place."""
        self._config = static
        self._desired = configured
        self._follows = False
        self._is_serving = False
        self._task: asyncio.Task[None] | None = None

    @property
    def bound(self) -> list[Endpoint]:
        """The open listeners with the ports that they are bound to."""
        return [endpoint._replace(port=listener.port) for endpoint, listener in self._open.items()]

    async def start(self, disk: Disk, node_id: int) -> None:
        """Bind the static listeners. Raises StartError and ConfigError.

        A listener may fail if the dynamic config in the metadata log on `disk` has moved or removed it.
        """
        for endpoint in self._configured:
            try:
                await self._add(endpoint, self._static)
            except (StartError, ConfigError):
                from blumfeld.node.stored_config import stored_listeners

                stored = {end.name: end for end in await stored_listeners(disk, self._static, node_id)}
                if stored.get(endpoint.name) == endpoint:
                    raise
                if endpoint.name in stored:
                    await self._add(stored[endpoint.name], self._static)
        if self._default is not None:  # a script that waits for the port starts its clients now
            await self._assign_loopbacks(tuple(self._open))

    async def follow(self) -> None:
        """Open and close listeners to match the dynamic `listeners` config, now and whenever that config changes."""
        if self._default is None:
            await self._assign_loopbacks(self._desired)
        self._follows = True
        self._schedule()
        if self._task is not None:
            await self._task

    def serve(self) -> None:
        """Start handling requests on all listeners."""
        self._is_serving = True
        for listener in self.serving:
            listener.serve()

    def configure(self, config: Config) -> None:
        """Update the listeners for a new broker configuration, including dynamic configs."""
        previous, self._config = self._config, config
        names = ("listeners", "listener.security.protocol.map")
        if all(config[name] == previous[name] for name in names):
            return
        self._desired = self._configured
        if any(setting.source is not Source.STATIC_BROKER for name in names for setting in config.settings(name)):
            from blumfeld.broker.dynamic_config.listener_changes import dynamic_listeners

            try:
                self._desired = dynamic_listeners(self._static, config).broker
            except ConfigError as error:
                _log.warning(
                    "Ignoring an invalid dynamic listener config and using the static listeners: %s. Correct or "
                    "delete the dynamic config",
                    error,
                )
        self._schedule()

    def limits_changed(self) -> None:
        """Open or close the default listener's `::1` socket if the result of `has_ip_rules` has changed."""
        if self._are_loopbacks_outdated():
            self._schedule()

    def _are_loopbacks_outdated(self) -> bool:
        return self._default is not None and self._has_ip_rules() != self._had_ip_rules

    async def stop(self) -> None:
        """Close all listeners."""
        self._follows = False
        if self._task is not None:
            await asyncio.wait([self._task])
        for listener in reversed(self.serving):
            await listener.stop()

    def _schedule(self) -> None:
        is_idle = self._task is None or self._task.done()
        if self._follows and is_idle and (self._desired != tuple(self._open) or self._are_loopbacks_outdated()):
            self._task = asyncio.get_running_loop().create_task(self._apply_changes())

    async def _apply_changes(self) -> None:
        applied = tuple(self._open)
        while self._follows:
            if applied != self._desired:
                applied = self._desired
                await self._apply(applied)
                self._on_changed()
            elif self._are_loopbacks_outdated():
                await self._assign_loopbacks(applied)
            else:
                return

    async def _apply(self, desired: tuple[Endpoint, ...]) -> None:
        closed = {endpoint.name: endpoint for endpoint in self._open if endpoint not in desired}
        for endpoint in closed.values():
            await self._open[endpoint].stop()
            self.serving.remove(self._open.pop(endpoint))
        await self._assign_loopbacks(desired)  # frees the addresses that new listeners need
        for endpoint in desired:
            if endpoint not in self._open and not await self._try_add(endpoint) and endpoint.name in closed:
                await self._try_add(closed[endpoint.name])  # the previous address is better than none
        order = [endpoint.name for endpoint in desired]
        self._open = dict(sorted(self._open.items(), key=lambda item: order.index(item[0].name)))
        self.serving[:] = self._open.values()
        await self._assign_loopbacks(desired)

    async def _assign_loopbacks(self, desired: tuple[Endpoint, ...]) -> None:
        """Let a wildcard or default listener accept the other family's loopback address, unless its port is shared."""
        ports = [*self._controller_ports, *(listener.port for listener in self.serving)]
        ports += [endpoint.port for endpoint in desired if endpoint not in self._open]
        self._had_ip_rules = self._has_ip_rules()
        default = None if self._had_ip_rules else self._default
        for endpoint, listener in self._open.items():
            await listener.accept_other_loopback(ports.count(listener.port) == 1, is_default=endpoint == default)

    async def _try_add(self, endpoint: Endpoint) -> bool:
        try:
            await self._add(endpoint, self._config)
        except (StartError, ConfigError) as error:
            _log.error("Cannot open the listener %s while applying the dynamic config `listeners`: %s", endpoint, error)
            return False
        return True

    async def _add(self, endpoint: Endpoint, config: Config) -> None:
        listener = self._open[endpoint] = await self._open_listener(endpoint, config)
        self.serving.append(listener)
        if self._is_serving:
            listener.serve()
