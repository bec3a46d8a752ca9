"""The control ports of our own brokers, asked without blocking: what Kafka's protocol does not tell, and faults.

`await visit.controls.ask(1, "requests", api="produce")` answers what the verb answers (`GET` of a port describes all).
Knows no verb. The ports are looked up for each question: a broker that was started again has another one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.client.control_port import ControlRefused, decode_response, endpoint_url, no_response
from blumfeld.env import web

if TYPE_CHECKING:
    from blumfeld.client.admin.snapshots import Steps

TIMEOUT_S: Final = 10.0
STEP_S: Final = 60.0
"""How long a step may take of several: a snapshot has all that a broker has, and what is given up is half done."""
LARGEST_BYTES: Final = 16 << 20
"""Of an answer: that about 500 clients may have more than one megabyte."""
SHORTLY_S: Final = 2.0
"""How long a page waits that does without those that do not answer."""
REST_S: Final = 10.0
"""How long one that was silent for so long is left alone by pages."""


class Told(NamedTuple):
    """What nodes answered, and why others did not, by node id."""

    answers: dict[int, Any]
    failures: dict[int, str]


class Controls:
    """The ports by node id, as `find` gives them at any time; none where a cluster has none.

    `ready_files`: from which they are.
    """

    def __init__(self, find: Callable[[], Mapping[int, str]] = dict, ready_files: Sequence[str] = ()) -> None:
        self._find = find
        self._ready_files = ready_files
        self._silent: dict[int, tuple[float, ControlRefused]] = {}
        """Nodes that pages need not wait for, until when, and what was wrong."""

    @property
    def options(self) -> list[str]:
        """How command lines name the cluster. Addresses may have a secret, so they are not shown."""
        return [word for file in self._ready_files for word in ("--ready-file", file)]

    @property
    def nodes(self) -> list[int]:
        """Who can be asked."""
        return sorted(self._find())

    def __bool__(self) -> bool:
        return bool(self._find())

    async def ask(self, node: int, verb: str, /, **arguments: Any) -> Any:
        """Ask one node. Raises ControlRefused."""
        return await self._ask(node, verb, arguments, TIMEOUT_S)

    async def _ask(self, node: int, verb: str, arguments: Mapping[str, Any], timeout_s: float) -> Any:
        name = f"node {node}"
        url = endpoint_url(name, self._find().get(node), verb)
        try:
            response = await web.ask(url, data=arguments, timeout_s=timeout_s, largest_bytes=LARGEST_BYTES)
        except (OSError, ValueError) as error:
            raise no_response(name, error) from error
        return decode_response(name, response.status, response.body)

    async def take(self, steps: Steps[int]) -> None:
        """Ask what `steps` say, one after the other. Raises what went wrong."""
        try:
            node, verb, what = next(steps)
            while True:
                try:
                    answer = await self._ask(node, verb, what, STEP_S)
                except BaseException as error:  # noqa: BLE001  the steps end as they have to, and raise it
                    node, verb, what = steps.throw(error)
                else:
                    node, verb, what = steps.send(answer)
        except StopIteration:
            return

    async def ask_each(self, verb: str, /, **arguments: Any) -> Told:
        """Ask every node, side by side; what is wrong with some concerns none of the others."""
        nodes = self.nodes
        asked = (self._ask_shortly(node, verb, arguments) for node in nodes)
        told = Told({}, {})
        for node, answer in zip(nodes, await asyncio.gather(*asked, return_exceptions=True), strict=True):
            if isinstance(answer, ControlRefused):
                told.failures[node] = str(answer)
            elif isinstance(answer, BaseException):
                raise answer
            else:
                told.answers[node] = answer
        return told

    async def _ask_shortly(self, node: int, verb: str, arguments: Mapping[str, Any]) -> Any:
        now = asyncio.get_running_loop().time
        until, failure = self._silent.get(node, (0.0, None))
        if failure is not None and now() < until:
            raise failure
        try:
            answer = await self._ask(node, verb, arguments, SHORTLY_S)
        except ControlRefused as error:
            if isinstance(error.__cause__, TimeoutError):
                self._silent[node] = now() + REST_S, error
            raise
        self._silent.pop(node, None)
        return answer
