"""The events that `observer.py` records and `checks/` analyses, and their JSON form."""

from __future__ import annotations

import re
from dataclasses import dataclass, field, fields
from typing import Any, Final, NotRequired, TypedDict, get_args

NO_RESPONSE: Final = "NO_RESPONSE"
"""The `error` of a request to which the client got no response."""
_OWN_CLIENT_ID: Final = re.compile(r"blumfeld(-(testing|console|registry|cli|tools|seed|doctor|completion))?")


def is_own_client(client_id: str) -> bool:
    """Return whether a client ID belongs to one of Blumfeld's fixtures, services or commands."""
    return _OWN_CLIENT_ID.fullmatch(client_id) is not None


@dataclass(slots=True, kw_only=True)
class Event:
    """Something that a client did. In JSON, `kind` is the name of the subclass in lower case."""

    connection: str
    client_id: str
    software: str
    version: str
    own: bool
    """Whether the client is one of Blumfeld's own."""
    at_ms: int
    sequence: int
    """The order of the requests on one broker. The events of one request share it."""
    error: str = ""
    """The name of the error code that the client saw, `NO_RESPONSE`, or an empty string."""
    cluster_id: str = ""
    log: str = ""
    """The ID of the observer's log. Like `cluster_id`, it is set when the brokers' logs are merged."""
    test: str | None = None
    """The test that was running, which only the audit sets."""


@dataclass(slots=True, kw_only=True)
class Write(Event):
    """A produced batch."""

    topic: str
    partition: int
    topic_id: str
    partition_count: int
    offset: int
    """The offset of the first record, or -1 if it is unknown or the batch was not written."""
    count: int
    acks: int
    idempotent: bool
    transactional_id: str
    digests: list[int] = field(default_factory=list)
    """A checksum of the key and value of each of the first records. Blumfeld's own clients have none."""
    keys: list[str] = field(default_factory=list)
    """The distinct keys of the same records, as quoted text."""


@dataclass(slots=True, kw_only=True)
class Position(Event):
    """A connection's first fetch of a partition, or its first after an error."""

    topic: str
    partition: int
    offset: int


@dataclass(slots=True, kw_only=True)
class Read(Event):
    """A fetch that returned an error, or the records from `offset` up to `end` (exclusive)."""

    topic: str
    topic_id: str
    partition: int
    offset: int
    end: int
    read_committed: bool
    unverified: int = 0
    """The number of offsets before `end` that may be missing from a response that was too large to scan."""


@dataclass(slots=True, kw_only=True)
class Latest(Event):
    """A ListOffsets request for the end of a partition, and the offset in the response."""

    topic: str
    partition: int
    offset: int
    log_start_offset: int = 0


@dataclass(slots=True, kw_only=True)
class Commit(Event):
    """An offset commit for one partition. `transactional_id` is empty outside a transaction."""

    group: str
    member: str
    transactional_id: str
    topic: str
    partition: int
    offset: int


@dataclass(slots=True, kw_only=True)
class Committed(Event):
    """An OffsetFetch request for one partition, and the offset in the response (-1 if the group has none)."""

    group: str
    topic: str
    partition: int
    offset: int


@dataclass(slots=True, kw_only=True)
class Member(Event):
    """A join, a member's first heartbeat on a connection, or a heartbeat that failed."""

    group: str
    member: str
    static: bool
    is_join: bool
    protocol_type: str = ""
    protocol: str = ""
    """The protocol, such as an assignor, that the group chose. Both names are known only for a classic join."""


@dataclass(slots=True, kw_only=True)
class Leave(Event):
    """A request to remove a member from its group."""

    group: str
    member: str
    reason: str = ""
    """The client's own explanation (KIP-800)."""


@dataclass(slots=True, kw_only=True)
class Begin(Event):
    """An AddOffsetsToTxn request, which begins or extends a transaction."""

    transactional_id: str
    api: str


@dataclass(slots=True, kw_only=True)
class End(Event):
    """The end of a transaction. `api` is `END_TXN`, or `INIT_PRODUCER_ID`, which aborts any open transaction."""

    committed: bool
    transactional_id: str
    api: str


@dataclass(slots=True, kw_only=True)
class Created(Event):
    """The automatic creation of a topic."""

    topic: str


@dataclass(slots=True, kw_only=True)
class Setting(Event):
    """A timeout, interval or other number that a client set for a group."""

    group: str
    name: str
    value: int


@dataclass(slots=True, kw_only=True)
class Closed(Event):
    """A connection that was found closed when the log was read."""


PartitionEvent = Write | Position | Read | Latest | Commit | Committed
GroupEvent = Commit | Committed | Member | Leave | Setting
TransactionEvent = Write | Commit | Begin | End


class Log(TypedDict):
    """The response of the `evidence` endpoint, which `chaos/stop` also includes."""

    log: str
    cluster_id: str
    cursor: list[int]
    dropped: int
    topics: list[str]
    events: list[dict[str, Any]]
    api_versions: NotRequired[list[tuple[str, str, int]]]
    """The client ID, API name and version of the requests by which `libraries.py` recognises a client."""


_KINDS: Final[dict[str, type[Event]]] = {
    kind.__name__.lower(): kind for kind in get_args(PartitionEvent | GroupEvent | TransactionEvent | Created | Closed)
}


def to_json(event: Event) -> dict[str, Any]:
    """Return an event as JSON data, without the attributes that are set after the log is read."""
    values = [(item.name, getattr(event, item.name)) for item in fields(event)]
    values.insert(values.index(("error", event.error)), ("kind", type(event).__name__.lower()))
    return {name: value for name, value in values if name not in ("cluster_id", "log", "test")}


def from_json(log: Log) -> list[Event]:
    """Return the events of a log, each with the log's `cluster_id` and ID."""
    events = []
    for event in log["events"]:
        values: dict[str, Any] = {**event, "cluster_id": log["cluster_id"], "log": log["log"]}
        events.append(_KINDS[values.pop("kind")](**values))
    return events
