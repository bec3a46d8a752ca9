"""One cluster seen from outside: its brokers, links to them, metadata, and requests sent to the right one.

Owns the links and the metadata fetched last. Retries what Kafka's errors call retriable until the caller's time is up.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Container, Iterable
from copy import copy
from typing import TYPE_CHECKING, Any, TypeVar

from blumfeld.client.errors import ClientError, NoBroker, NoKafka, OutOfReach, RequestFailed, UnsupportedByPeer, check
from blumfeld.concurrency.backoff import Backoff
from blumfeld.concurrency.time_slicing import yield_to_loop
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.create_partitions import CreatePartitionsRequest
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.delete_topics import DeleteTopicsRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.protocol.messages.metadata import MetadataRequest, MetadataResponse
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.rpc.connection_pool import ConnectionPool
from blumfeld.rpc.node_client import CONNECT_TIMEOUT_MS, HandshakeFailed, Link, LinkError, LoginFailed, Unreachable
from blumfeld.security.access import OPEN

if TYPE_CHECKING:
    from blumfeld.env.environment import Env
    from blumfeld.protocol.schema import Request
    from blumfeld.security.access import Access

T = TypeVar("T")

DEFAULT_TIMEOUT_S = 30.0
REQUEST_TIMEOUT_MS = 30_000
RETRY_S = 0.02
MAX_RETRY_S = 0.25
DEFAULT_PORT = 9092
_SERVER = re.compile(
    r"(?:(?P<protocol>\w+)://)?(?:\[(?P<ipv6>[\w.:%]+)\]|(?P<host>[\w.%-]+))(?::(?P<port>[0-9]{1,9}))?/?"
)
_GUARDED = {"SSL", "SASL_PLAINTEXT", "SASL_SSL"}
_NOT_LET_IN = (HandshakeFailed, LoginFailed)
_OTHER_PROTOCOLS = {"HTTP", "HTTPS"}


def parse_servers(bootstrap_servers: str, access: Access = OPEN) -> list[tuple[str, int]]:
    """`host:port,host,[::1]:port` → addresses, also as they stand in `advertised.listeners` (`PLAINTEXT://host:port`).
    `access`: how they will be spoken to.

    Raises ValueError with the part that is wrong.
    """
    servers = []
    for part in filter(None, (p.strip() for p in bootstrap_servers.split(","))):
        found = _SERVER.fullmatch(part)
        port = int(found["port"] or DEFAULT_PORT) if found else 0
        if found is None or not 0 < port < 65536:
            raise ValueError(f"bootstrap server {part!r}: expected host:port[,host:port…], an IPv6 host in brackets")
        protocol = (found["protocol"] or "").upper()
        if protocol in _OTHER_PROTOCOLS:
            raise ValueError(f"bootstrap server {part!r}: only listeners that speak Kafka's protocol can be asked")
        if protocol in _GUARDED and access == OPEN:
            needed = f"security.protocol={protocol} and the like in a file for --command-config"
            raise ValueError(f"bootstrap server {part!r}: a listener with TLS or SASL needs {needed}")
        servers.append((found["ipv6"] or found["host"], port))
    if not servers:
        raise ValueError("no bootstrap server given: expected host:port[,host:port…]")
    return servers


class ClusterClient:
    """Requests to one cluster.

    Args:
        env: clock and network.
        bootstrap_servers: comma-separated host:port.
        client_id: shown in the brokers' logs.
        timeout_s: how long a call retries before it raises.
        unknown_topic_s: how long it retries where a topic is not known; as long as anything else if left out.
        request_timeout_ms: how long a broker may take to answer, before another one is asked or this one again.
        connect_timeout_ms: how long connecting and logging in may take.
        access: what it takes to be let in.
    """

    def __init__(
        self,
        env: Env,
        bootstrap_servers: str,
        *,
        client_id: str = "blumfeld",
        timeout_s: float = DEFAULT_TIMEOUT_S,
        unknown_topic_s: float | None = None,
        request_timeout_ms: int = REQUEST_TIMEOUT_MS,
        connect_timeout_ms: float = CONNECT_TIMEOUT_MS,
        access: Access = OPEN,
    ) -> None:
        self._env = env
        self._client_id = client_id
        self.bootstrap_servers = bootstrap_servers
        self.timeout_s = timeout_s
        self._unknown_topic_s = timeout_s if unknown_topic_s is None else unknown_topic_s
        self.request_timeout_ms = request_timeout_ms
        self._connect_timeout_ms = connect_timeout_ms
        self._access = access
        self._bootstrap = [self._link(host, port) for host, port in parse_servers(bootstrap_servers, access)]
        self._answered_last: list[Link] = []
        """One at most."""
        self._addresses: dict[int, tuple[str, int]] = {}
        self._pool = ConnectionPool(self._addresses.get, self._link)
        self._controller_id = -1

    @property
    def env(self) -> Env:
        """The clock and the network."""
        return self._env

    def patient(self, timeout_s: float, request_timeout_ms: int | None = None) -> ClusterClient:
        """The same client, whose calls retry for so long, and whose brokers may take so long to answer.

        What is known of brokers they have in common, and the links, which this one closes.
        """
        other = copy(self)
        other.timeout_s = timeout_s
        other.request_timeout_ms = request_timeout_ms or self.request_timeout_ms
        return other

    def _link(self, host: str, port: int) -> Link:
        return Link(
            self._env,
            host,
            port,
            client_id=self._client_id,
            request_timeout_ms=float(self.request_timeout_ms),
            connect_timeout_ms=self._connect_timeout_ms,
            access=self._access,
        )

    async def close(self) -> None:
        """Close every connection."""
        for link in [*self._bootstrap, *self._pool]:
            link.close()
        await yield_to_loop()

    async def retry(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Call `attempt` until it succeeds, fails for good, or time is up; then the last error is raised."""
        began = self._env.clock.monotonic()
        backoff = Backoff(RETRY_S, MAX_RETRY_S)
        while True:
            try:
                return await attempt()
            except (RequestFailed, NoBroker, LinkError) as error:
                if self._env.clock.monotonic() + backoff.next_delay_s() > began + self.patience_s(error):
                    raise
            await asyncio.sleep(backoff.delay_s)

    def patience_s(self, error: ClientError | LinkError) -> float:
        """How long what failed so is tried again, from the first time on."""
        if isinstance(error, _NOT_LET_IN) or isinstance(error.__cause__, _NOT_LET_IN):
            return 0.0
        if not isinstance(error, RequestFailed):
            return self.timeout_s
        if error.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            return self._unknown_topic_s
        return self.timeout_s if error.code.retriable else 0.0

    async def any_broker(self, request: Request) -> Any:
        """Send to whichever broker answers. Raises NoBroker, and NoKafka where the last that answered is none."""
        last: LinkError | None = None
        links = sorted([*self._pool, *self._bootstrap], key=lambda link: link not in self._answered_last)
        for link in links:
            try:
                answer = await link.send(request, timeout_ms=self.request_timeout_ms)
                self._answered_last[:] = [link]
                return answer
            except LinkError as error:
                last = error
            except ProtocolError as error:
                if link is links[-1]:
                    raise NoKafka(f"what answers there is no Kafka broker: {error}") from error
        raise NoBroker(f"no broker could be reached: {last}") from last

    async def supports(self, request_class: type[Request], version: int) -> bool:
        """Return whether the broker that responded last supports this version of a request."""
        if not self._answered_last:
            await self.metadata([])
        try:
            return await self._answered_last[0].version_for(request_class) >= version
        except UnsupportedByPeer:
            return False

    async def broker(
        self,
        node_id: int,
        request: Request,
        *,
        timeout_ms: float | None = None,
        max_version: int | None = None,
    ) -> Any:
        """Send to one broker, known by node id from metadata."""
        try:
            return await self._link_to(node_id).send(
                request, timeout_ms=timeout_ms or self.request_timeout_ms, max_version=max_version
            )
        except Unreachable as error:
            raise OutOfReach(f"broker {node_id} can't be reached where the cluster says it is: {error}") from error

    async def tell_broker(self, node_id: int, request: Request) -> None:
        """Send what has no answer to one broker; see `Link.tell`."""
        await self._link_to(node_id).tell(request)

    def _link_to(self, node_id: int) -> Link:
        link = self._pool.get(node_id)
        if link is None:
            raise NoBroker(f"broker {node_id} is not known")
        return link

    def connection_to(self, node_id: int) -> Link:
        """A connection of the caller's own, for requests that others must not wait behind."""
        address = self._addresses.get(node_id)
        if address is None:
            raise NoBroker(f"broker {node_id} is not known")
        return self._link(*address)

    async def metadata(self, topics: Iterable[str] | None = None, *, create: bool = False) -> MetadataResponse:
        """Cluster metadata: of all topics (None) or of those named. Errors of topics are left in the response."""
        wanted = None if topics is None else [MetadataRequest.Topic(name=name) for name in topics]
        request = MetadataRequest(topics=wanted, allow_auto_topic_creation=create)
        response: MetadataResponse = await self.any_broker(request)
        for broker in response.brokers:
            self._know(broker.node_id, broker.host, broker.port)
        self._controller_id = response.controller_id
        return response

    def _know(self, node_id: int, host: str, port: int) -> None:
        """Where a broker is now."""
        if self._addresses.get(node_id) != (host, port):
            self._addresses[node_id] = host, port
            self._pool.close_stale()

    async def topic(
        self, name: str, *, create: bool = False, leading: Container[int] | None = None
    ) -> MetadataResponse.Topic:
        """One topic, once it exists and its partitions have leaders: those of `leading`, or all."""

        return await self.retry(lambda: self.topic_now(name, create=create, leading=leading))

    async def topic_now(
        self, name: str, *, create: bool = False, leading: Container[int] | None = None
    ) -> MetadataResponse.Topic:
        """As `topic`, in one attempt."""
        found = (await self.metadata([name], create=create)).topics[0]
        missing = found.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        check(found.error_code, f"topic {name}", "no such topic" if missing else None)
        for partition in found.partitions:
            if leading is None or partition.partition_index in leading:
                check(partition.error_code, f"{name}-{partition.partition_index}")
        return found

    async def create_topic(
        self,
        name: str,
        partitions: int = -1,
        replication_factor: int = -1,
        configs: dict[str, str] | None = None,
    ) -> None:
        """Create a topic; returns when its leaders serve. -1: the cluster's default."""
        config_type = CreateTopicsRequest.Topic.Config
        topic = CreateTopicsRequest.Topic(
            name=name,
            num_partitions=partitions,
            replication_factor=replication_factor,
            assignments=[],
            configs=[config_type(name=key, value=value) for key, value in (configs or {}).items()],
        )
        request = CreateTopicsRequest(topics=[topic], timeout_ms=int(self.timeout_s * 1000))

        async def attempt() -> None:
            result = (await self.any_broker(request)).topics[0]
            check(result.error_code, f"creating topic {name}", result.error_message)

        await self.retry(attempt)
        await self.topic(name)

    async def add_partitions(self, name: str, count: int) -> None:
        """Have a topic have `count` partitions, more than now; returns when their leaders serve."""
        before = len((await self.topic(name, leading=())).partitions)
        topic = CreatePartitionsRequest.Topic(name=name, count=count, assignments=None)
        request = CreatePartitionsRequest(topics=[topic], timeout_ms=int(self.timeout_s * 1000), validate_only=False)

        async def attempt() -> None:
            result = (await self.any_broker(request)).results[0]
            check(result.error_code, f"topic {name}", result.error_message)

        async def is_visible() -> None:
            # The broker may still serve metadata from before the change.
            if len((await self.topic_now(name, leading=range(before, count))).partitions) < count:
                raise RequestFailed(ErrorCode.LEADER_NOT_AVAILABLE, f"new partitions of topic {name}")

        await self.retry(attempt)
        await self.retry(is_visible)

    async def delete_topic(self, name: str) -> None:
        """Delete a topic."""
        request = DeleteTopicsRequest(
            topics=[DeleteTopicsRequest.Topic(name=name, topic_id=ZERO_UUID)],
            timeout_ms=int(self.timeout_s * 1000),
        )

        async def attempt() -> None:
            result = (await self.any_broker(request)).responses[0]
            check(result.error_code, f"topic {name}", result.error_message)

        await self.retry(attempt)

    async def coordinator(self, name: str, *, of_transactions: bool = False) -> int:
        """The node id of a group's coordinator, or of a transactional id's."""

        async def attempt() -> int:
            request = FindCoordinatorRequest(key_type=int(of_transactions), coordinator_keys=[name])
            response = await self.any_broker(request)
            found = response.coordinators[0]
            kind = "transaction" if of_transactions else "group"
            check(found.error_code, f"coordinator of {kind} {name}", found.error_message)
            self._know(found.node_id, found.host, found.port)
            return int(found.node_id)

        return await self.retry(attempt)
