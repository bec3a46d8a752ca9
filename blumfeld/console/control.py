"""An asynchronous client for the nodes' control ports.

A control port is an HTTP API that injects faults and reports state that the Kafka protocol does not expose.

`await visit.controls.ask(1, "requests", api="produce")` returns the JSON response of node 1's `requests` endpoint. A
`GET` on a control port lists its endpoints. Port addresses are looked up for every request, because a restarted broker
may listen on a different port.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.client.admin.snapshots import RETRY_S
from blumfeld.client.control_port import ControlError, decode_response, endpoint_url, no_response
from blumfeld.env import web

if TYPE_CHECKING:
    from blumfeld.client.admin.snapshots import Step, Steps

TIMEOUT_S: Final = 10.0
STEP_TIMEOUT_S: Final = 60.0
"""The timeout of each control request that saves or restores a cluster snapshot.

It is long because one request processes all of a broker's data, and abandoning it leaves the work half done.
"""
MAX_RESPONSE_BYTES: Final = 16 << 20
"""The maximum response size. The description of 500 clients can exceed one megabyte."""
SHORT_TIMEOUT_S: Final = 2.0
"""The timeout of a control request that goes to all nodes. Pages are rendered without the nodes that time out."""
BACKOFF_S: Final = 10.0
"""How long an unresponsive node is skipped after a control request to it times out.

This applies only to requests that are sent to all nodes.
"""


class NodeResponses(NamedTuple):
    """The results of a control request that was sent to all nodes.

    `answers` maps node IDs to responses, and `failures` maps node IDs to error messages.
    """

    answers: dict[int, Any]
    failures: dict[int, str]


class Controls:
    """A client for the control ports of all nodes. It is falsy if the cluster has no control ports.

    Args:
        find: Returns the current control port URLs by node ID.
        ready_files: The files to which the nodes wrote these URLs at startup (`--ready-file`).
    """

    def __init__(self, find: Callable[[], Mapping[int, str]] = dict, ready_files: Sequence[str] = ()) -> None:
        self._find = find
        self._ready_files = ready_files
        self._unresponsive: dict[int, tuple[float, ControlError]] = {}
        """The nodes whose last control request timed out.

        Each entry holds the time until which the node is skipped, and the error.
        """

    @property
    def options(self) -> list[str]:
        """The `--ready-file` options with which a CLI command finds this cluster's control ports.

        The URLs are not passed directly, because they can contain a secret.
        """
        return [word for file in self._ready_files for word in ("--ready-file", os.path.abspath(file))]

    @property
    def nodes(self) -> list[int]:
        """The IDs of the nodes that have a control port."""
        return sorted(self._find())

    def __bool__(self) -> bool:
        return bool(self._find())

    async def ask(self, node: int, endpoint: str, /, **arguments: Any) -> Any:
        """Call an endpoint on one node and return its JSON response. Raises `ControlError` on failure."""
        return await self._request(node, endpoint, arguments, TIMEOUT_S)

    async def _request(self, node: int, endpoint: str, arguments: Mapping[str, Any], timeout_s: float) -> Any:
        name = f"node {node}"
        url = endpoint_url(name, self._find().get(node), endpoint)
        try:
            response = await web.http_request(
                url, data=arguments, timeout_s=timeout_s, max_response_bytes=MAX_RESPONSE_BYTES
            )
        except (OSError, ValueError) as error:
            raise no_response(name, error) from error
        return decode_response(name, response.status, response.body)

    async def run_steps(self, steps: Steps[int]) -> None:
        """Send the control requests that the generator `steps` yields, one at a time.

        The generator receives each response through `send` and each error through `throw`.
        """
        try:
            step = next(steps)
            while True:
                try:
                    response = await self._run_step(step)
                except BaseException as error:  # noqa: BLE001  the generator cleans up and re-raises the error
                    step = steps.throw(error)
                else:
                    step = steps.send(response)
        except StopIteration:
            return

    async def _run_step(self, step: Step[int] | None) -> Any:
        if step is None:
            await asyncio.sleep(RETRY_S)
            return asyncio.get_running_loop().time()
        return await self._request(*step, STEP_TIMEOUT_S)

    async def ask_each(self, endpoint: str, /, **arguments: Any) -> NodeResponses:
        """Call a control endpoint on all nodes concurrently, and return each node's response or error.

        A node whose request timed out is skipped for the next `BACKOFF_S` seconds.
        """
        nodes = self.nodes
        calls = (self._request_with_backoff(node, endpoint, arguments) for node in nodes)
        results = NodeResponses({}, {})
        for node, response in zip(nodes, await asyncio.gather(*calls, return_exceptions=True), strict=True):
            if isinstance(response, ControlError):
                results.failures[node] = str(response)
            elif isinstance(response, BaseException):
                raise response
            else:
                results.answers[node] = response
        return results

    async def _request_with_backoff(self, node: int, endpoint: str, arguments: Mapping[str, Any]) -> Any:
        now = asyncio.get_running_loop().time
        until, failure = self._unresponsive.get(node, (0.0, None))
        if failure is not None and now() < until:
            raise failure
        try:
            response = await self._request(node, endpoint, arguments, SHORT_TIMEOUT_S)
        except ControlError as error:
            if isinstance(error.__cause__, TimeoutError):
                self._unresponsive[node] = now() + BACKOFF_S, error
            raise
        self._unresponsive.pop(node, None)
        return response
