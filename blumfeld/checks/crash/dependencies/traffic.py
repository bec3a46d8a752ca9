"""Count the requests of a service to its dependencies, and choose the one that meets a fault. No I/O.

A *request* is what a client sends until the server next speaks, so a pipeline is one request. Only its size is known,
because TLS may hide the rest. A request is *routine* if the idle service sends that size again and again, as health
checks and the polls of an outbox do.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

Action = Literal["hold", "fail", "lose-reply"]
MAX_COUNTED: Final = 10_000


class Request(NamedTuple):
    """The name of a dependency, and the size of the first bytes that arrived together."""

    dependency: str
    size: int


class Hit(NamedTuple):
    """The request that met a fault, with its number and the Unix time."""

    request: Request
    number: int
    at_ms: int


def repeated(requests: Iterable[Request]) -> set[Request]:
    """Return the requests that occur more than once."""
    return {request for request, count in Counter(requests).items() if count > 1}


@dataclass(slots=True)
class Trap:
    """A fault that fires once, when a dependency gets the request with its number. Without numbers, it only counts.

    Attributes:
        requests: The requests that were counted, across all connections.
        busy_s: The time of the last request that was not routine.
        is_abandoned: Whether the connection of the hit has ended.
    """

    action: Action
    numbers: Mapping[str, int] = field(default_factory=dict)
    requests: list[Request] = field(default_factory=list)
    hit: Hit | None = None
    busy_s: float = 0.0
    is_abandoned: bool = False
    _working: set[object] = field(default_factory=set)

    def sizes(self, dependency: str) -> tuple[int, ...]:
        """Return the sizes of the counted requests to a dependency."""
        return tuple(request.size for request in self.requests if request.dependency == dependency)

    def count(self, request: Request, connection: object, now_s: float, *, is_routine: bool) -> bool:
        """Count a request, and return whether it must meet the fault.

        A routine request counts only directly after another kind on its connection, because it may be the COMMIT.
        """
        if len(self.requests) >= MAX_COUNTED or (is_routine and connection not in self._working):
            return False
        if is_routine:
            self._working.remove(connection)
        else:
            self._working.add(connection)
            self.busy_s = now_s
        self.requests.append(request)
        number = self.numbers.get(request.dependency)
        return self.hit is None and number is not None and number == len(self.sizes(request.dependency))

    def is_down(self, dependency: str) -> bool:
        """Return whether the trap has begun an outage of a dependency."""
        return self.action == "fail" and self.hit is not None and self.hit.request.dependency == dependency
