"""Compare the request logs of two clusters, to find a service that uses another cluster than the assertions."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.control.client import ControlError
from blumfeld.registry import SCHEMAS_TOPIC
from blumfeld.testing.kafka import Kafka, connection_of

if TYPE_CHECKING:
    from blumfeld.testing.cluster import Cluster
    from blumfeld.testing.faults.request_log import Request


class Traffic:
    """The topics that were used on one cluster during the test. Clients are those other than the test kit's."""

    def __init__(self, cluster: Cluster) -> None:
        by_clients: list[Request] = []
        by_kit: list[Request] = []
        self.is_complete = False
        state = cluster.isolation_steps.state
        if state.logs_requests:
            with suppress(ControlError, RuntimeError):  # the brokers are stopped or have no control port
                by_clients = cluster.requests()
                by_kit = cluster.requests(client_id="blumfeld-testing")
                self.is_complete = not state.restarted
        requests = by_clients + by_kit
        self.has_clients = bool(by_clients)
        self.is_read_by_test = any(request.api == "FETCH" and SCHEMAS_TOPIC not in request.topics for request in by_kit)
        self.used_by_clients = {topic for request in by_clients for topic in request.topics}
        self.written = {topic for request in requests if request.api == "PRODUCE" for topic in request.topics}
        self.read = {topic for request in requests if request.api.endswith("FETCH") for topic in request.topics}


def find_mistake(kafka: Kafka, shared: Traffic, *, has_address: bool) -> str | None:
    """Describe the evidence that the service was meant to use the cluster of `kafka`, or return None."""
    marked, read_topics = Traffic(kafka.cluster), connection_of(kafka).read_topics
    # Without a client on the marked cluster, the test itself wrote every record that it read.
    lacks_service = has_address and marked.is_complete and not marked.has_clients
    unwritten = read_topics - marked.written
    if output := (read_topics if lacks_service else unwritten) & (shared.written - shared.read):
        return f"a client wrote to {', '.join(sorted(output))} on the shared broker"
    unread = marked.written - read_topics - (marked.read & marked.used_by_clients)
    if (has_address or unwritten) and (missed := unread & (shared.used_by_clients - shared.written)):
        return f"a client waited for {', '.join(sorted(missed))} on the shared broker"
    if not lacks_service or shared.is_read_by_test:
        return None
    if shared.has_clients and (unwritten or not read_topics):
        return "the test's clients used only the shared broker"
    if unwritten and not kafka.cluster.isolation_steps.state.has_seed:
        return "the test uses the address of the shared broker"
    return None
