"""A request fault: the requests that it matches, how often it fires, and its effect.

This module only decides whether a fault fires; `fault_injector.py` applies the effect.

Invariants:
- Requests from other nodes, `blumfeld.testing` and the console match only if the fault's `client_id` filter names their
  client ID.
- A request counts once, however many partitions it names. `after`, `times` and `probability` count only matching
  requests.
"""

from __future__ import annotations

import re
from asyncio import Event
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from blumfeld.env.entropy import Entropy
    from blumfeld.protocol.errors import ErrorCode

REQUEST: Final = "request"
REPLY: Final = "reply"

PartitionRef = tuple[str, int | None]
"""A topic and one of its partitions, or None for all of its partitions."""

_INTERNAL_CLIENT_ID: Final = re.compile(r"blumfeld-(testing|console|registry)|(broker|raft)-\d+(-[a-z-]+)?")


def is_internal_client(client_id: str) -> bool:
    """Return whether a client ID belongs to one of Blumfeld's own clients rather than to an application.

    These clients are other nodes, `blumfeld.testing`, the web console and the schema registry.
    """
    return _INTERNAL_CLIENT_ID.fullmatch(client_id) is not None


@dataclass(slots=True, weakref_slot=True, kw_only=True, eq=False)
class Fault:
    """A fault that is injected into matching client requests.

    At most one of `error`, `drop` and `close` is set. `delay_s` applies before the request is handled, and `throttle_s`
    applies to the response.
    """

    id: str
    apis: frozenset[ApiKey] = frozenset()
    """The APIs that the fault applies to. An empty set means all APIs."""
    client_id: str | None = None
    group: str | None = None
    topic: str | None = None
    partition: int | None = None
    condition: Callable[[Any], bool] | None = None
    """A further filter, which examines the content of a request that passes all other filters."""
    error: ErrorCode | None = None
    applied: bool = False
    """Whether the request is applied even though the response carries the error."""
    delay_s: float = 0.0
    drop: str | None = None
    """The message that this fault drops while the connection stays open: the request or the response."""
    close: str | None = None
    """The message that this fault drops by closing the connection: the request or the response."""
    throttle_s: float = 0.0
    after: int = 0
    times: int | None = None
    probability: float = 1.0
    entropy: Entropy
    matched: int = 0
    fired: int = 0
    deleted_topic_id: bytes | None = None
    """The ID by which a DeleteTopics request last named `topic`."""
    removed: Event = field(default_factory=Event)
    """The event that is set when the fault is removed."""
    holds: set[Callable[[], None]] = field(default_factory=set)
    """For each request that the fault delays and each connection that it throttles, the function that ends the wait."""
    is_released: bool = False
    """Whether the delay and the throttle no longer apply, even to a request that is in progress."""

    def should_fire(
        self,
        key: ApiKey,
        client_id: str,
        get_partitions: Callable[[], Iterable[PartitionRef] | None],
        get_groups: Callable[[], Iterable[str]] = tuple,
        request: object = None,
    ) -> bool:
        """Return whether the fault fires for a request, and update the counters.

        `get_partitions` returns the request's partitions, or None for all topics. It is called only if the fault has a
        topic filter. Likewise, `get_groups` returns the request's group IDs.
        """
        if self.apis and key not in self.apis:
            return False
        if not self.apis and self.error is not None and key is ApiKey.METADATA:
            return False  # a client needs the metadata to send the requests that are meant to fail
        if client_id != self.client_id if self.client_id is not None else is_internal_client(client_id):
            return False
        if self.group is not None and self.group not in get_groups():
            return False
        if self.topic is not None:
            partitions = get_partitions()
            if partitions is not None and not any(self.matches_partition(*part) for part in partitions):
                return False
        if self.condition is not None and not self.condition(request):
            return False
        self.matched += 1
        if self.matched <= self.after or (self.times is not None and self.fired >= self.times):
            return False
        if self.probability < 1 and self.entropy.random() >= self.probability:
            return False
        self.fired += 1
        return True

    def matches_partition(self, topic: str, partition: int | None) -> bool:
        """Return whether a topic partition matches the fault's topic and partition filters."""
        if self.topic is None:
            return True
        return topic == self.topic and (self.partition is None or partition is None or partition == self.partition)

    def to_json(self) -> dict[str, Any]:
        """Return the fault's settings and the number of times that it has fired, as JSON data."""
        settings = {
            "api": ",".join(sorted(key.name for key in self.apis)) or None,
            "client_id": self.client_id,
            "group": self.group,
            "topic": self.topic,
            "partition": self.partition,
            "error": None if self.error is None else self.error.name,
            "applied": self.applied or None,
            "delay": self.delay_s or None,
            "drop": self.drop,
            "close": self.close,
            "throttle": self.throttle_s or None,
            "after": self.after or None,
            "times": self.times,
            "probability": None if self.probability == 1 else self.probability,
        }
        return {
            "id": self.id,
            **{name: value for name, value in settings.items() if value is not None},
            "done": self.fired,
        }
