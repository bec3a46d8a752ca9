"""Read the brokers' request logs, as in `cluster.requests(client_id="kitchen", api="fetch")`."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.control.client import ControlError
from blumfeld.testing.faults.request_faults import join_api_names, running_brokers

if TYPE_CHECKING:
    from blumfeld.testing.faults.targets import Broker, HasBrokers


class Request(NamedTuple):
    """One client request and its outcome, as returned by `Cluster.requests`.

    Attributes:
        api: The API's name, such as `PRODUCE`.
        version: The API version of the request.
        client_id: The client ID in the request header.
        broker: The node ID of the broker that received the request.
        topics: The partition indexes that the request named, by topic.
        errors: The names of the error codes in the response.
        at: The time at which the request arrived.
        took_ms: The time taken to respond, or None if the response is still pending.
    """

    api: str
    version: int
    client_id: str
    broker: int
    topics: dict[str, list[int]]
    errors: list[str]
    at: datetime
    took_ms: float | None


def start_logging(broker: Broker) -> None:
    """Make a broker log requests, and keep those that it has logged."""
    with suppress(ControlError):  # the broker has no control port or is stopping
        broker.control.send("requests", last=0)


def clear_requests(cluster: HasBrokers) -> None:
    """Clear the request log of every running broker, and start logging if necessary."""
    for handle in cluster.brokers.values():
        if handle.is_running:
            with suppress(ControlError):  # the broker has no control port or is stopping
                handle.control.send("requests/clear")


def list_requests(
    cluster: HasBrokers, *, client_id: str | None, api: str | Sequence[str], topic: str | None
) -> list[Request]:
    """Return the matching requests of all running brokers, oldest first."""
    apis = join_api_names(api)
    found = [
        (logged["at_ms"], handle.id, logged)
        for handle in running_brokers(cluster)
        for logged in handle.control.call("requests", client_id=client_id, api=apis, topic=topic)
    ]
    found.sort(key=lambda entry: entry[0])
    return [
        Request(
            logged["api"],
            logged["version"],
            logged["client_id"],
            broker,
            logged["topics"],
            logged["errors"],
            datetime.fromtimestamp(at_ms / 1000, UTC),
            logged["took_ms"],
        )
        for at_ms, broker, logged in found
    ]
