"""Sends Raft requests to other replicas and posts their responses and failures as events.

Only a refused connection counts as evidence that the peer's process is down. A lost connection or a timeout does not.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Protocol

from blumfeld.cluster.raft.core.events import Event, Failure, PeerUnreachable, RequestFailed, ResponseReceived, Send
from blumfeld.concurrency.task_set import TaskSet
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.schema import UnsupportedFieldError
from blumfeld.rpc.node_client import NodeConnectionError, Refused, UnsupportedByPeer

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core import messages
    from blumfeld.cluster.raft.core.voters import Endpoint
    from blumfeld.protocol.schema import R, Request

_log = logging.getLogger("blumfeld.cluster.raft.calls")

_FETCH_TIMEOUT_MS = 2_000


class PeerLinks(Protocol):
    """A pool of connections to the controller listeners of other nodes, keyed by address."""

    async def send(self, host: str, port: int, request: Request[R], *, timeout_ms: float) -> R:
        """Send `request` and return the decoded response.

        Raises ProtocolError or `NodeConnectionError`. Two subclasses of `NodeConnectionError` give the cause: `Refused`
        means that the peer's process is down, and `UnsupportedByPeer` means that the peer is too old for the request.
        """
        ...


class NetworkChannel:
    """Sends the outgoing requests of one replica, like Kafka's `KafkaNetworkChannel`.

    Args:
        post: receives the event that results from each request.
    """

    def __init__(self, links: PeerLinks, cluster_id: str, listener: str, post: Callable[[Event], None]) -> None:
        self._links = links
        self._cluster_id = cluster_id
        self._listener = listener
        self._post = post
        self._tasks = TaskSet()
        self.refusing: set[int] = set()
        """The ids of the nodes that refused the last connection and have sent no message since."""
        self.last_errors: dict[tuple[str, int], str | None] = {}
        """The error of the last request to each address.

        The value is None if that request received a response.
        """
        self.accepts: Callable[[Endpoint, messages.Response], Awaitable[bool]] | None = None
        """An optional check of each response before it is passed to the Raft state machine.

        A response that fails the check is treated as lost.
        """

    def send(self, effect: Send) -> None:
        self._tasks.start(self._send_request(effect))

    async def close(self) -> None:
        """Cancel all in-flight requests."""
        await self._tasks.stop_ignoring_errors()

    async def fetch(self, endpoint: Endpoint, request: messages.FetchRequest) -> messages.FetchResponse:
        """Send a Fetch request and return the response directly, without involving the Raft state machine.

        Raises NodeConnectionError or ProtocolError.
        """
        from blumfeld.cluster.raft.rpc import fetches

        wire_request = fetches.write_fetch(request, self._cluster_id)
        wire_response = await self._links.send(endpoint.host, endpoint.port, wire_request, timeout_ms=_FETCH_TIMEOUT_MS)
        return fetches.read_fetch_response(wire_response, self._listener)

    async def _send_request(self, effect: Send) -> None:
        from blumfeld.cluster.raft.rpc import apis  # a quorum of one never needs the wire messages

        endpoint = effect.endpoint
        request = apis.write_request(effect.request, self._cluster_id)
        failure = Failure.LOST
        try:
            wire_response = await self._links.send(endpoint.host, endpoint.port, request, timeout_ms=effect.timeout_ms)
            if getattr(wire_response, "error_code", None) == ErrorCode.INCONSISTENT_CLUSTER_ID:
                raise InconsistentClusterError(f"{endpoint.host}:{endpoint.port}: belongs to another cluster")
            response = apis.read_response(wire_response, self._listener)
        except Refused as error:
            failure = Failure.REFUSED
            self._record_error(endpoint, error)
            if effect.node_id is not None:
                self.refusing.add(effect.node_id)
                self._post(PeerUnreachable(effect.node_id, str(error)))
        except (UnsupportedByPeer, UnsupportedFieldError) as error:
            _log.info("Node %s does not support %s: %s", effect.node_id, type(request).__name__, error)
            failure = Failure.UNSUPPORTED
        except NodeConnectionError as error:
            self._record_error(endpoint, error)
            _log.debug("No response to %s: %s", type(request).__name__, error)
        except (ProtocolError, ValueError) as error:
            _log.warning(
                "Invalid response from %s:%d to %s: %s", endpoint.host, endpoint.port, type(request).__name__, error
            )
        else:
            self.last_errors[endpoint.host, endpoint.port] = None
            if effect.node_id is not None:
                self.refusing.discard(effect.node_id)
            if self.accepts is None or await self.accepts(endpoint, response):
                self._post(ResponseReceived(effect.correlation_id, response))
                return
        self._post(RequestFailed(effect.correlation_id, failure))

    def _record_error(self, endpoint: Endpoint, error: NodeConnectionError) -> None:
        self.last_errors[endpoint.host, endpoint.port] = str(error)


class InconsistentClusterError(NodeConnectionError):
    """The peer responded with INCONSISTENT_CLUSTER_ID, so it belongs to another cluster."""
