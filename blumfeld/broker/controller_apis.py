"""Build the dispatcher of a controller listener from the table in `cluster/controller/api_table.py`.

Requests that clients send directly (KIP-919) and requests that brokers forward in an Envelope (KIP-590) reach the same
controller handlers.
"""

from __future__ import annotations

import importlib
from collections.abc import Awaitable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from blumfeld.broker.api.api_versions import add_features, build_api_versions_response
from blumfeld.broker.dispatch import Dispatcher
from blumfeld.broker.middleware.chain import Layer
from blumfeld.broker.request_types import Api
from blumfeld.cluster.controller.api_table import CONTROLLER_APIS, ControllerApi, HandlerKind
from blumfeld.cluster.controller.context import ControllerContext
from blumfeld.cluster.controller.error_responses import adapt_to_version
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.versions import SERVED_VERSIONS

if TYPE_CHECKING:
    from blumfeld.broker.context import Context, NodeContext
    from blumfeld.broker.request_types import Handler
    from blumfeld.cluster.membership.controller_channel import LocalController
    from blumfeld.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
    from blumfeld.protocol.messages.envelope import EnvelopeRequest, EnvelopeResponse
    from blumfeld.protocol.schema import Request, Response
    from blumfeld.security.authorizer import Authorizer


class ControllerNode:
    """The components of a node that its controller listener uses."""

    def __init__(self, controller: LocalController, context: NodeContext) -> None:
        self.controller = controller
        self.context = context


def controller_dispatcher(node: ControllerNode, authorizer: Authorizer | None) -> Dispatcher:
    """Create the request dispatcher of a controller listener, with ACL checks if there is an authorizer."""
    dispatcher = Dispatcher(node, controller_table(authorizer), node.context.env.threads)
    if authorizer is not None:
        from blumfeld.broker.middleware.authorization.controller import ControllerAuthorization

        dispatcher.set_middleware(Layer.AUTHORIZATION, ControllerAuthorization(authorizer))
    return dispatcher


def controller_table(authorizer: Authorizer | None = None) -> Mapping[int, Api]:
    """Return the APIs of a controller listener, by API key.

    `authorizer` is used only to check the ACLs of requests that change log levels.
    """
    return {
        int(row.key): Api(row.key, *SERVED_VERSIONS[row.key], partial(_load, row, authorizer))
        for row in CONTROLLER_APIS.values()
    }


def _load(row: ControllerApi, authorizer: Authorizer | None) -> Handler:
    handler = _handler(row)
    if row.key is ApiKey.INCREMENTAL_ALTER_CONFIGS:
        from blumfeld.broker.dynamic_config.controller_loggers import with_log_levels

        return with_log_levels(handler, authorizer)
    return handler


def _handler(row: ControllerApi) -> Handler:
    match row.handler_kind:
        case HandlerKind.DECIDER | HandlerKind.RAFT:
            return _call_controller
        case HandlerKind.LOCAL_READ:
            return _handle_locally
        case HandlerKind.LISTENER:
            return _api_versions if row.key is ApiKey.API_VERSIONS else _envelope


async def _call_controller(node: ControllerNode, context: Context, request: Request) -> Response:
    response: Response = await node.controller.handle(
        request,
        ControllerContext(
            context.api_version,
            context.principal,
            client_host=context.client_host,
            client_id=context.client_id,
            listener=context.listener,
            connection_id=context.connection_id,
        ),
    )
    return adapt_to_version(response, context.api_version)


def _handle_locally(node: ControllerNode, context: Context, request: Request) -> Response | Awaitable[Response]:
    name = type(request).KEY.name.lower()
    read = getattr(importlib.import_module(f"blumfeld.broker.api.{name}"), name)
    response: Response | Awaitable[Response] = read(node.context, context, request)
    return response


def _api_versions(node: ControllerNode, context: Context, request: ApiVersionsRequest) -> ApiVersionsResponse:
    response = build_api_versions_response(controller_table().values(), context, request)
    if response.error_code == ErrorCode.NONE:
        add_features(response, node.context, context.api_version)
    return response


async def _envelope(node: ControllerNode, context: Context, request: EnvelopeRequest) -> EnvelopeResponse:
    from blumfeld.cluster.controller.envelope import unwrap_envelope, wrap_response
    from blumfeld.protocol.messages.envelope import EnvelopeResponse

    enclosed = unwrap_envelope(request)
    if isinstance(enclosed, ErrorCode):
        return EnvelopeResponse(response_data=None, error_code=enclosed)
    row = CONTROLLER_APIS.get(ApiKey(enclosed.header.request_api_key))
    if row is None or not row.forwardable:
        return EnvelopeResponse(response_data=None, error_code=ErrorCode.INVALID_REQUEST)
    if not node.controller.is_active:
        return EnvelopeResponse(response_data=None, error_code=ErrorCode.NOT_CONTROLLER)
    response: Any = await node.controller.handle(enclosed.request, enclosed.context)
    return wrap_response(enclosed, adapt_to_version(response, enclosed.context.api_version))
