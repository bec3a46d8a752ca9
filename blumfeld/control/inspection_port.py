"""The inspection port: the part of the control API that `up --console` needs to show clients, replicas and rebalances.

A node opens it only for a console, and only if it has no control port.

Invariants:
- No endpoint changes the cluster, and every path starts with a secret.
- Client requests cost nothing extra until the console lists clients, and again `LOG_IDLE_S` after it last did.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

from blumfeld.control.injection.fault_injector import FaultInjector
from blumfeld.control.port import Port
from blumfeld.control.routes import unknown_endpoint

ENDPOINTS: Final = ("changes", "clients", "rebalances", "replicas", "requests")
LOG_IDLE_S: Final = 300.0
_LOG_READERS: Final = ("clients", "requests")


class InspectionPort(Port):
    """The HTTP server for one node's inspection endpoints."""

    _log_timeout: asyncio.TimerHandle | None = None

    async def call(self, name: str, query: dict[str, str], arguments: dict[str, Any]) -> bytes:
        if name not in ENDPOINTS:
            raise unknown_endpoint(name, ENDPOINTS)
        if name in _LOG_READERS:
            self._cancel_log_timeout()
            self._log_timeout = asyncio.get_running_loop().call_later(LOG_IDLE_S, self._stop_log)
        return await super().call(name, query, arguments)

    async def close(self) -> None:
        self._cancel_log_timeout()
        await super().close()

    def _cancel_log_timeout(self) -> None:
        if self._log_timeout is not None:
            self._log_timeout.cancel()

    def _stop_log(self) -> None:
        if self._node is not None and self._node.set_middleware is not None:
            self._node.component(FaultInjector).stop_log()
