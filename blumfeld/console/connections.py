"""Group the brokers' connections by the client that opened them.

Connections belong to the same client if they have the same client ID, software, host and user. The input is the
response of the control ports' `clients` endpoint. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from blumfeld.env.printable import join_first
from blumfeld.protocol.errors import ErrorCode

RECENT_MS: Final = 60_000
"""How long an error or a throttle counts as recent."""

_EXPLANATIONS: Final[Mapping[str, str]] = {
    "NOT_ENOUGH_REPLICAS": "The write was rejected because the ISR is smaller than min.insync.replicas.",
    "NOT_ENOUGH_REPLICAS_AFTER_APPEND": "The records were written, but the ISR shrank below min.insync.replicas.",
    "NOT_LEADER_OR_FOLLOWER": "The partition has a new leader. Clients refresh their metadata and retry automatically.",
    "OFFSET_OUT_OF_RANGE": (
        "The fetch offset is outside the log. The consumer's auto.offset.reset setting decides where it resumes."
    ),
    "INVALID_PRODUCER_EPOCH": (
        "The producer was fenced by another producer with the same transactional ID, or its transaction timed out."
    ),
    "PRODUCER_FENCED": "The producer was fenced by another producer with the same transactional ID.",
    "UNKNOWN_MEMBER_ID": (
        "The member was removed from the group because it exceeded its session timeout or max.poll.interval.ms."
    ),
    "ILLEGAL_GENERATION": "The group has rebalanced since the member last joined. The member will rejoin.",
    "UNKNOWN_TOPIC_OR_PARTITION": "The topic or partition does not exist, or the client is not authorized to see it.",
    "TOPIC_AUTHORIZATION_FAILED": "No ACL allows this operation on the topic, or an ACL denies it.",
    "GROUP_AUTHORIZATION_FAILED": "No ACL allows this operation on the group, or an ACL denies it.",
}
"""Explanations of the error codes whose standard Kafka message is not helpful to application developers."""


class ClientIdentity(NamedTuple):
    """The fields that identify a client across connections and brokers."""

    client_id: str
    software: str
    host: str
    user: str


class Connection(NamedTuple):
    """One connection between a client and a broker."""

    broker: int
    port: int
    listener: str
    is_open: bool
    requests: int
    last_api: str
    last_ms: int


@dataclass(slots=True)
class ErrorSummary:
    """All occurrences of one error code that a client received from one API."""

    api: str
    error: str
    topics: set[str]
    first_ms: int
    last_ms: int
    times: int

    @property
    def reason(self) -> str:
        """An explanation of the error code, or an empty string if the code is unknown."""
        known = ErrorCode.__members__.get(self.error)
        return _EXPLANATIONS.get(self.error) or ("" if known is None else known.text)


@dataclass(slots=True)
class Client:
    """A client's activity, merged from all of its connections.

    `writes` and `reads` map each topic to the time of the last access, in Unix milliseconds.
    """

    identity: ClientIdentity
    connections: list[Connection] = field(default_factory=list)
    writes: dict[str, int] = field(default_factory=dict)
    reads: dict[str, int] = field(default_factory=dict)
    groups: set[str] = field(default_factory=set)
    transactions: set[str] = field(default_factory=set)
    throttled: tuple[int, int] = (0, 0)
    """The time and the duration of the most recent quota throttle, both in milliseconds."""
    errors: dict[tuple[str, str], ErrorSummary] = field(default_factory=dict)

    @property
    def is_open(self) -> bool:
        """Whether the client has at least one open connection."""
        return any(item.is_open for item in self.connections)

    @property
    def last_ms(self) -> int:
        """The time of the client's last logged request, or 0 if the log has none."""
        return max(item.last_ms for item in self.connections)

    def throttled_ms(self, now_ms: int) -> int:
        """Return the duration of the last quota throttle if it was recent, or 0 otherwise."""
        at_ms, wait_ms = self.throttled
        return wait_ms if now_ms - at_ms < RECENT_MS else 0

    @property
    def last_error(self) -> ErrorSummary | None:
        """The most recent error that the client received, if any."""
        return max(self.errors.values(), key=lambda item: item.last_ms, default=None)

    def add(self, broker: int, report: Mapping[str, Any]) -> None:
        """Merge one connection, as reported by `broker`, into this client."""
        self.connections.append(
            Connection(
                broker,
                report["port"],
                report["listener"],
                report["open"],
                report["requests"],
                report["last_api"],
                report["last_ms"],
            )
        )
        for last_access, names in (self.writes, report["writes"]), (self.reads, report["reads"]):
            for name, at_ms in names.items():
                last_access[name] = max(last_access.get(name, 0), at_ms)
        self.groups.update(report["groups"])
        self.transactions.update(filter(None, (report["transaction"],)))
        self.throttled = max(self.throttled, (report["throttled_at_ms"], report["throttled_ms"]))
        for item in report["refusals"]:
            key = item["api"], item["error"]
            known = self.errors.get(key)
            if known is None:
                self.errors[key] = ErrorSummary(
                    *key, set(item["topics"]), item["first_ms"], item["last_ms"], item["times"]
                )
                continue
            known.topics.update(item["topics"])
            known.first_ms = min(known.first_ms, item["first_ms"])
            known.last_ms = max(known.last_ms, item["last_ms"])
            known.times += item["times"]


def group_into_clients(responses: Mapping[int, Iterable[Mapping[str, Any]]]) -> list[Client]:
    """Build the list of clients from each broker's response to the `clients` control endpoint."""
    found: dict[ClientIdentity, Client] = {}
    for broker, response in responses.items():
        for item in response:
            software = f"{item['software']} {item['version']}".strip()
            identity = ClientIdentity(item["client_id"], software, item["host"], item["user"].removeprefix("User:"))
            found.setdefault(identity, Client(identity)).add(broker, item)
    return list(found.values())


def abbreviate(names: Iterable[str], limit: int = 3) -> str:
    """Join the first `limit` names in sorted order and count the rest, as in `bills, orders and 4 more`."""
    return join_first(sorted(names), limit)
