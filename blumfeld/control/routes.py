"""The table of control port endpoints, which drives request routing and the OpenAPI document.

An endpoint is a function `endpoint(node, *, name: type = default, ...)` that returns JSON data or an awaitable of it.
Its keyword parameters are the request's arguments, and the first line of its docstring is its OpenAPI summary. Its
module is imported on first use. An endpoint raises `BadRequest` to reject a request.
"""

from __future__ import annotations

import inspect
import json
from collections.abc import Awaitable, Callable, Mapping
from difflib import get_close_matches
from importlib import import_module
from typing import Any, Final

from blumfeld.control.node import BadRequest, Node

ENDPOINTS: Final[Mapping[str, str]] = {
    "changes": "changes:list_changes",
    "clients": "clients:list_clients",
    "clock": "clock:show",
    "clock/advance": "clock:advance",
    "clock/freeze": "clock:freeze",
    "clock/resume": "clock:resume",
    "disk/fail": "disk:fail",
    "disk/full": "disk:full",
    "faults": "faults:list_faults",
    "faults/add": "faults:add",
    "faults/remove": "faults:remove",
    "isr/hold": "isr:hold",
    "links/cut": "links:cut",
    "links/delay": "links:delay",
    "node": "routes:node",
    "rebalances": "rebalances:list_rebalances",
    "replicas": "replicas:list_replicas",
    "requests": "requests:list_requests",
    "requests/forget": "requests:forget",
    "troubles": "troubles:list_faults",
    "troubles/end": "troubles:end",
    "reset": "state:reset",
    "state/clear": "state:clear",
    "state/hold": "state:hold",
    "state/release": "state:release",
    "snapshots": "snapshots:list_snapshots",
    "snapshots/forget": "snapshots:forget",
    "snapshots/lay": "snapshots:lay",
    "snapshots/publish": "snapshots:publish",
    "snapshots/restore": "snapshots:restore",
    "snapshots/save": "snapshots:save",
    "verbs": "routes:openapi",
    "wait/assigned": "waiting:assigned",
    "wait/consumed": "waiting:consumed",
}
"""The `module:function` in this package that implements each endpoint."""

READ_ONLY: Final = frozenset(
    {
        *("changes", "clients", "clock", "faults", "node", "rebalances", "replicas", "requests", "snapshots"),
        *("troubles", "verbs"),
    }
)
"""The read-only endpoints, which also accept GET."""

_TYPES: Final[Mapping[str, tuple[tuple[type, ...], str]]] = {
    "str": ((str,), "string"),
    "int": ((int,), "integer"),
    "float": ((int, float), "number"),
    "bool": ((bool,), "boolean"),
    "list": ((list,), "array"),
    "dict": ((dict,), "object"),
}
"""The accepted Python types and the JSON Schema type name for each parameter annotation."""


def find_endpoint(name: str) -> Callable[..., Any]:
    """Return the function that implements an endpoint. Raises LookupError with a suggestion if there is none."""
    location = ENDPOINTS.get(name)
    if location is None:
        suggestions = get_close_matches(name, ENDPOINTS, n=1) or [", ".join(ENDPOINTS)]
        raise LookupError(f"unknown endpoint {name!r}; try {suggestions[0]}")
    module, _, function = location.partition(":")
    found: Callable[..., Any] = getattr(import_module(f"blumfeld.control.{module}"), function)
    return found


def call_endpoint(node: Node, name: str, arguments: Mapping[str, Any]) -> Any:
    """Validate the arguments and call an endpoint. Return its result, which may be an awaitable.

    Raises LookupError for an unknown endpoint and `BadRequest` for invalid arguments.
    """
    function = find_endpoint(name)
    allowed = _arguments(function)
    for argument, value in arguments.items():
        if argument not in allowed:
            suggestions = get_close_matches(argument, allowed, n=1) or [", ".join(allowed) or "no arguments"]
            raise BadRequest(f"{name}: unknown argument {argument!r}; expected {suggestions[0]}")
        kinds, type_name = _type(allowed[argument])
        if value is None:
            if "None" not in str(allowed[argument].annotation):
                raise BadRequest(f"{name}: {argument} must not be null")
        elif not isinstance(value, kinds) or (isinstance(value, bool) and bool not in kinds):
            raise BadRequest(f"{name}: {argument} must be of type {type_name}, got {value!r}")
    missing = [
        parameter_name
        for parameter_name, kind in allowed.items()
        if kind.default is kind.empty and parameter_name not in arguments
    ]
    if missing:
        raise BadRequest(f"{name} requires {' and '.join(missing)}")
    return function(node, **arguments)


def parse_query(name: str, query: Mapping[str, str]) -> dict[str, Any]:
    """Convert an endpoint's query parameters from text to their JSON types."""
    allowed = _arguments(find_endpoint(name)) if query else {}
    return {
        argument: text if argument not in allowed or _type(allowed[argument])[1] == "string" else _value(text)
        for argument, text in query.items()
    }


def _value(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        return text


def _arguments(function: Callable[..., Any]) -> dict[str, inspect.Parameter]:
    return {
        name: kind for name, kind in inspect.signature(function).parameters.items() if kind.kind is kind.KEYWORD_ONLY
    }


def _type(parameter: inspect.Parameter) -> tuple[tuple[type, ...], str]:
    return _TYPES[str(parameter.annotation).partition(" | ")[0].partition("[")[0]]


def node(node: Node) -> dict[str, Any]:
    """Return this node's ID, the cluster ID and the ID of the active controller."""
    return {
        "id": node.member.node_id,
        "cluster_id": node.member.cluster_id,
        "active_controller": node.raft.leader_id if node.raft.has_leader_contact else None,
    }


def openapi(node: Node) -> Awaitable[dict[str, Any]]:
    """Return this OpenAPI description of the control port."""
    return node.member.computing.do(
        lambda: _openapi_document(node)
    )  # on the worker thread, because it imports every endpoint


def _openapi_document(node: Node) -> dict[str, Any]:
    return {
        "openapi": "3.1.0",
        "info": {"title": f"Blumfeld control API of node {node.member.node_id}", "version": "1"},
        "paths": {f"/{name}": _path(name) for name in ENDPOINTS},
    }


def _path(name: str) -> dict[str, Any]:
    function = find_endpoint(name)
    arguments = _arguments(function)
    operation: dict[str, Any] = {
        "operationId": name.replace("/", "_"),
        "summary": (inspect.getdoc(function) or "").partition("\n")[0],
        "responses": {
            "200": {"description": "The endpoint's result", "content": {"application/json": {}}},
            "400": {
                "description": 'The request was rejected; the body is {"error": message}',
                "content": {"application/json": {}},
            },
        },
    }
    if name in READ_ONLY:
        operation["parameters"] = [
            {"name": parameter_name, "in": "query", "schema": _schema(kind)}
            for parameter_name, kind in arguments.items()
        ]
    elif arguments:
        schema = {
            "type": "object",
            "properties": {parameter_name: _schema(kind) for parameter_name, kind in arguments.items()},
            "required": [parameter_name for parameter_name, kind in arguments.items() if kind.default is kind.empty],
        }
        operation["requestBody"] = {"content": {"application/json": {"schema": schema}}}
    return {"get" if name in READ_ONLY else "post": operation}


def _schema(parameter: inspect.Parameter) -> dict[str, Any]:
    type_name = _type(parameter)[1]
    schema: dict[str, Any] = {"type": [type_name, "null"] if "None" in str(parameter.annotation) else type_name}
    return schema if parameter.default in (parameter.empty, None) else {**schema, "default": parameter.default}
