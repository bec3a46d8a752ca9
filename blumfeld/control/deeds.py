"""A summary of one connection's activity since request logging began: its topics, groups and errors.

The summary has a bounded size. The least recently used names are evicted first.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.control.request_log import Line

MOST_TOPICS: Final = 50
MOST_GROUPS: Final = 10
MOST_REFUSALS: Final = 10
_WRITING: Final = ApiKey.PRODUCE.name
_READING: Final = frozenset({ApiKey.FETCH.name, ApiKey.SHARE_FETCH.name})
_USUAL: Final = frozenset({"MEMBER_ID_REQUIRED", "REBALANCE_IN_PROGRESS"})
"""Error codes that are a normal part of the group protocol and are therefore not recorded."""


@dataclass(slots=True)
class Refusal:
    """All occurrences of one error code that a connection received from one API."""

    first_ms: int
    last_ms: int = 0
    times: int = 0
    topics: dict[str, int] = field(default_factory=dict)
    """The topics of the failed requests, each with the time of its last failure."""


@dataclass(slots=True)
class Deeds:
    """The activity of one connection. Times are Unix milliseconds."""

    writes: dict[str, int] = field(default_factory=dict)
    """The topics produced to, each with the time of the last request. `reads` and `groups` have the same form."""
    reads: dict[str, int] = field(default_factory=dict)
    groups: dict[str, int] = field(default_factory=dict)
    transaction: str = ""
    """The transactional ID that the connection used most recently."""
    requests: int = 0
    last_api: str = ""
    last_ms: int = 0
    throttled_ms: int = 0
    """The duration of the most recent quota throttle."""
    throttled_at_ms: int = 0
    """The time of the most recent quota throttle."""
    refusals: dict[tuple[str, str], Refusal] = field(default_factory=dict)
    """The errors received, by API name and error name."""

    def begin(self, line: Line, request: Any) -> None:
        """Record the arrival of a request."""
        self.requests += 1
        self.last_api, self.last_ms = line.api, line.at_ms
        if line.api == _WRITING:
            _note(self.writes, line.topics, line.at_ms, MOST_TOPICS)
            self.transaction = request.transactional_id or self.transaction
        elif line.api in _READING:
            _note(self.reads, line.topics, line.at_ms, MOST_TOPICS)
        group = getattr(request, "group_id", None)
        if group and isinstance(group, str):
            _note(self.groups, (group,), line.at_ms, MOST_GROUPS)

    def end(self, line: Line, throttled_ms: int) -> None:
        """Record the errors and throttle time of a response."""
        if throttled_ms:
            self.throttled_ms, self.throttled_at_ms = throttled_ms, line.at_ms
        for error in line.errors:
            if error in _USUAL:
                continue
            refusal = self.refusals.pop((line.api, error), None) or Refusal(line.at_ms)
            refusal.last_ms = line.at_ms
            refusal.times += 1
            _note(refusal.topics, line.topics, line.at_ms, MOST_TOPICS)
            self.refusals[line.api, error] = refusal
            if len(self.refusals) > MOST_REFUSALS:
                del self.refusals[next(iter(self.refusals))]

    def described(self) -> dict[str, Any]:
        """Return the activity as JSON data. This is safe on another thread, because each collection is copied
        atomically.
        """
        return {
            "writes": dict(self.writes),
            "reads": dict(self.reads),
            "groups": list(self.groups),
            "transaction": self.transaction,
            "requests": self.requests,
            "last_api": self.last_api,
            "last_ms": self.last_ms,
            "throttled_ms": self.throttled_ms,
            "throttled_at_ms": self.throttled_at_ms,
            "refusals": [
                {
                    "api": api,
                    "error": error,
                    "topics": list(each.topics),
                    "times": each.times,
                    "first_ms": each.first_ms,
                    "last_ms": each.last_ms,
                }
                for (api, error), each in list(self.refusals.items())
            ],
        }


def _note(known: dict[str, int], names: Iterable[str], at_ms: int, most: int) -> None:
    for name in names:
        known[name] = at_ms
    while len(known) > most:
        del known[min(known, key=known.__getitem__)]
