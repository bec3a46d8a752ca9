"""A bounded log of a broker's client requests and their outcomes. The oldest entries are dropped first."""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Iterable
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.broker.context import InTurn
from blumfeld.control.deeds import Deeds
from blumfeld.control.refusing import errors_in
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.keys import response_class
from blumfeld.protocol.schema import Request, Response

if TYPE_CHECKING:
    from blumfeld.broker.context import Context
    from blumfeld.broker.dispatch import Introduction, Peer
    from blumfeld.control.fault import Part
    from blumfeld.env.clock import Clock
    from blumfeld.protocol.keys import ApiKey
    from blumfeld.security.principal import Principal

MOST_LINES: Final = 10_000
MOST_PARTS: Final = 100
"""The maximum number of partitions recorded for one request."""
LONGEST_NAME: Final = 249
"""The length to which topic names and client IDs are truncated, which is the longest legal topic name."""
LARGEST_OPENED: Final = 64 << 10
"""The size above which an already encoded response is not decoded to find its error codes."""
MOST_CONNECTIONS: Final = 2_000
"""The maximum number of tracked connections. The least recently active one is evicted first."""


class Who(NamedTuple):
    """The identity of the client on an open or closed connection."""

    listener: str
    connection_id: int
    host: str
    port: int
    principal: Principal
    introduction: Introduction

    @classmethod
    def at(cls, peer: Peer) -> Who:
        """Copy a peer's identity without keeping a reference to the peer, which would keep its connection alive."""
        return cls(peer.listener, peer.connection_id, peer.host, peer.port, peer.principal, peer.introduction)


@dataclass(slots=True)
class Line:
    """One request in the log."""

    api: str
    version: int
    client_id: str
    host: str
    at_ms: int
    topics: dict[str, list[int]]
    began_s: float
    deeds: Deeds
    took_ms: float | None = None
    """The time taken to respond, or None while the response is pending."""
    errors: list[str] = field(default_factory=list)

    def described(self) -> dict[str, Any]:
        """Return the entry as JSON data."""
        return {
            "api": self.api,
            "version": self.version,
            "client_id": self.client_id,
            "host": self.host,
            "at_ms": self.at_ms,
            "took_ms": None if self.took_ms is None else round(self.took_ms, 3),
            "topics": self.topics,
            "errors": self.errors,
        }


class RequestLog:
    """The most recent client requests of one broker."""

    def __init__(self) -> None:
        self.lines: deque[Line] = deque(maxlen=MOST_LINES)
        self.known: dict[tuple[str, int], tuple[Who, Deeds]] = {}
        """Each connection's identity and activity by (listener, connection ID), least recently active first."""
        self._clock: Clock

    def know(self, peer: Peer) -> Deeds:
        """Mark a connection as the most recently active, and return its activity record."""
        key = peer.listener, peer.connection_id
        known = self.known.pop(key, None)
        if known is None:
            if len(self.known) >= MOST_CONNECTIONS:
                del self.known[next(iter(self.known))]
            known = Who.at(peer), Deeds()
        elif known[0].principal is not peer.principal:  # the client has authenticated since its last request
            known = Who.at(peer), known[1]
        self.known[key] = known
        return known[1]

    def begin(
        self, key: ApiKey, context: Context, request: Request, about: Iterable[Part] | None, clock: Clock
    ) -> Line:
        """Add an entry for a newly received request and return it."""
        self._clock = clock
        topics: dict[str, list[int]] = {}
        for topic, index in islice(about or (), MOST_PARTS):
            topics.setdefault(topic[:LONGEST_NAME], []).extend([] if index is None else [index])
        line = Line(
            key.name,
            context.api_version,
            context.client_id[:LONGEST_NAME],
            context.client_host,
            clock.time_ms(),
            topics,
            clock.monotonic(),
            self.know(context.peer),
        )
        if not context.peer.introduction.client_id:  # the client sent no ApiVersions request
            context.peer.introduction.client_id = line.client_id
        line.deeds.begin(line, request)
        self.lines.append(line)
        return line

    def answered(self, line: Line, answer: Any, version: int) -> Any:
        """Complete a log entry when its response is ready, and pass the response or its awaitable through."""
        if not isinstance(answer, Awaitable):
            self._end(line, answer, version)
            return answer
        later = self._later(line, answer, version)
        return InTurn(later) if isinstance(answer, InTurn) else later

    async def _later(self, line: Line, coming: Awaitable[Any], version: int) -> Any:
        answer = await coming
        self._end(line, answer, version)
        return answer

    def _end(self, line: Line, answer: Response | EncodedResponse | None, version: int) -> None:
        line.took_ms = (self._clock.monotonic() - line.began_s) * 1000
        if isinstance(answer, EncodedResponse):
            if answer.size > LARGEST_OPENED:
                return
            answer = response_class(answer.KEY).decode(b"".join(answer.encode_parts(version)), version)
        if answer is not None:
            line.errors = sorted({error.name for error in errors_in(answer)})
            line.deeds.end(line, getattr(answer, "throttle_time_ms", 0))
