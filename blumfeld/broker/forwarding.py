"""Forward clients' admin requests to the active controller (KIP-590).

If no controller responds in time, the client gets REQUEST_TIMED_OUT. If the controller rejects this broker's envelope,
the client gets a server error and the cause is logged.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Final

from blumfeld.cluster.controller.error_responses import refusal
from blumfeld.cluster.membership.controller_channel import ControllerUnavailable
from blumfeld.cluster.membership.envelope import EnvelopeRefused
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.protocol.schema import Request

_log = logging.getLogger(__name__)

LONGEST_MS: Final = 60_000


def allowed_ms(broker: Broker, timeout_ms: int | None) -> float:
    """Return the time allowed for forwarding: the client's timeout, capped by `request.timeout.ms` and at least 1."""
    limit = broker.config.int("request.timeout.ms")
    return float(min(limit, LONGEST_MS) if timeout_ms is None else max(min(timeout_ms, limit), 1))


async def forward(broker: Broker, context: Context, request: Request, timeout_ms: int | None = None) -> Any:
    """Forward a request and return the controller's response, or an error response if forwarding fails."""
    try:
        return await broker.controller.forward(
            request,
            context.header,
            client_host=context.client_host,
            timeout_ms=allowed_ms(broker, timeout_ms),
            principal=context.principal,
        )
    except ControllerUnavailable:
        return refusal(request, ErrorCode.REQUEST_TIMED_OUT, ErrorCode.REQUEST_TIMED_OUT.text)
    except EnvelopeRefused as refused:
        _log.warning(
            "Failed to forward a request: %s (the controller's super.users must include this node's principal)", refused
        )
        is_old = refused.code == ErrorCode.UNSUPPORTED_VERSION
        code = ErrorCode.UNSUPPORTED_VERSION if is_old else ErrorCode.UNKNOWN_SERVER_ERROR
        return refusal(request, code, code.text)
