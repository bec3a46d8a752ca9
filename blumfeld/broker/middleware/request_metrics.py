"""Count requests by API and version, and measure the latency of a sample of them.

About `SAMPLES_PER_SECOND` requests per API version are timed, in phases with Kafka's names:

- `requestqueue`: until the scheduler runs the connection.
- `local`: until the handler returns or starts to wait.
- `remote`: until the wait for replicas, records, members, the controller or a thread ends.
- `responsequeue`: until the connection moves the response to its send buffer. That happens after all earlier responses,
  the next time the scheduler runs the connection.
- `responsesend`: until the operating system has accepted all but 1 MiB of the response (256 KiB with TLS). This
  includes the wait before the write, while the scheduler runs the other connections of the same queue.

Invariant: sampling depends on the number and rate of requests, never on their duration.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from blumfeld.broker.middleware.chain import Middleware
from blumfeld.broker.middleware.observer_guard import ObserverGuard
from blumfeld.broker.request_types import Api, PendingResponse
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from blumfeld.broker.request_types import Context, Handler, Peer, Start
    from blumfeld.protocol.messages.fetch import FetchRequest
    from blumfeld.protocol.primitives import Buffer

PHASES: Final = ("requestqueue", "local", "remote", "responsequeue", "responsesend")
LatencySample: TypeAlias = tuple[float, float, float, float, float, float]
"""A request's end time followed by the duration of each phase, in seconds."""
MAX_SAMPLES: Final = 1024
SAMPLES_PER_SECOND: Final = 10
_REPLICA_STATE_VERSION: Final = 15


class RequestCounter:
    """The request count and sampling state of one API version."""

    __slots__ = ("name", "next", "number", "timed", "timed_at", "version")

    def __init__(self, name: str, version: int) -> None:
        self.name = name
        self.version = version
        self.number = 0
        self.next = 1
        """The sequence number of the next request to time."""
        self.timed = 0
        """The sequence number of the last timed request. `timed_at` is its arrival time."""
        self.timed_at = 0.0

    def time_next(self, now: float) -> None:
        """Choose the next request whose latency will be measured.

        The number of requests between two measurements follows the request rate, but at most doubles each time.
        """
        since, elapsed_s = self.number - self.timed, now - self.timed_at
        interval = int(since / elapsed_s / SAMPLES_PER_SECOND) if elapsed_s > 0 else 2 * since
        self.next = self.number + min(max(interval, 1), 2 * since)
        self.timed, self.timed_at = self.number, now


class RequestStats:
    """The request counts and latency samples of one node."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self.monotonic = monotonic
        self.guard = ObserverGuard("latency sampler")
        self.counted: dict[int, list[RequestCounter]] = {}
        """The counters by API key and version."""
        self.by_followers: dict[int, int] = {}
        """The number of follower fetches by version."""
        self.timed: dict[str, deque[LatencySample]] = {}
        """The most recent latency samples by request name."""

    def counters_for(self, api: Api) -> list[RequestCounter]:
        """Return the counters of an API, indexed by version."""
        if api.key not in self.counted:
            self.counted[api.key] = [RequestCounter(api.key.title, version) for version in range(api.last_version + 1)]
        return self.counted[api.key]

    def add(self, names: list[str], timed: LatencySample) -> None:
        """Record a latency sample under each name in `names`, such as Fetch and FetchConsumer."""
        with self.guard:
            for name in names:
                if name not in self.timed:
                    self.timed[name] = deque(maxlen=MAX_SAMPLES)
                self.timed[name].append(timed)

    def numbers(self) -> list[tuple[str, int, int]]:
        """Return a (request name, version, count) tuple for each API version that has been used.

        As in Kafka, Fetch is also reported as FetchFollower and FetchConsumer. As a side effect, the next request of
        each API version is selected for latency sampling. Otherwise, a drop in the request rate could delay the next
        sample for a long time.
        """
        found = []
        for counted in [counter for of_api in self.counted.values() for counter in of_api if counter.number]:
            counted.next = 0
            found.append((counted.name, counted.version, counted.number))
            if counted.name == ApiKey.FETCH.title:
                by_followers = self.by_followers.get(counted.version, 0)
                found.append(("FetchFollower", counted.version, by_followers))
                found.append(("FetchConsumer", counted.version, counted.number - by_followers))
        return found


class RequestMetrics(Middleware):
    """Middleware that counts every request and measures the latency of a sample of them."""

    def __init__(self, requests: RequestStats) -> None:
        self._requests = requests
        self._is_follower = False

    def wrap_start(self, api: Api, start: Start) -> Start:
        by_version, first_version, last_version = self._requests.counters_for(api), api.first_version, api.last_version

        def count(peer: Peer, frame: bytearray, version: int, waited_s: float) -> list[Buffer] | PendingResponse | None:
            if first_version <= version <= last_version:
                counted = by_version[version]
                counted.number += 1
                if counted.number >= counted.next:
                    return self._time(start, counted, peer, frame, waited_s)
            return start(peer, frame, version, waited_s)

        return count

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        return self._count_follower_fetches(handler) if key is ApiKey.FETCH else handler

    def _count_follower_fetches(self, fetch: Handler) -> Handler:
        def handle(subject: Any, context: Context, request: FetchRequest) -> Any:
            version = context.api_version
            is_new = version >= _REPLICA_STATE_VERSION
            if (request.replica_state.replica_id if is_new else request.replica_id) >= 0:
                self._is_follower = True
                numbers = self._requests.by_followers
                numbers[version] = numbers.get(version, 0) + 1
            return fetch(subject, context, request)

        return handle

    def _time(
        self, start: Start, counted: RequestCounter, peer: Peer, frame: bytearray, waited_s: float
    ) -> list[Buffer] | PendingResponse | None:
        requests = self._requests
        began = requests.monotonic()
        with requests.guard:
            counted.time_next(began)
        self._is_follower = False
        reply = start(peer, frame, counted.version, waited_s)
        returned = requests.monotonic()
        names = [counted.name]
        if counted.name == ApiKey.FETCH.title:
            names.append("FetchFollower" if self._is_follower else "FetchConsumer")
        if reply is not None:
            return _Timed(reply, requests, names, waited_s, began, returned)
        requests.add(names, (returned, waited_s, returned - began, 0.0, 0.0, 0.0))
        return None


class _Timed(PendingResponse):
    """A pending response that records the request's latency once the response has been sent."""

    __slots__ = ("_began", "_done", "_names", "_requests", "_returned", "_taken", "_waited_s")

    def __init__(
        self,
        reply: list[Buffer] | PendingResponse,
        requests: RequestStats,
        names: list[str],
        waited_s: float,
        began: float,
        returned: float,
    ) -> None:
        inner = PendingResponse.completed(reply) if isinstance(reply, list) else reply
        super().__init__(inner._version, inner._correlation_id, allows_pipelining=inner.allows_pipelining)
        self.is_timed = True
        self._parts, self._future = inner._parts, inner._future
        self.survives_half_close = inner.survives_half_close
        self._requests = requests
        self._names = names
        self._waited_s = waited_s
        self._began = began
        self._returned = self._done = self._taken = returned

    def when_done(self, callback: Callable[[], None]) -> None:
        if self.is_done:
            callback()
            return

        def done() -> None:
            self._done = self._requests.monotonic()
            callback()

        super().when_done(done)

    def take(self) -> list[Buffer]:
        self._taken = self._requests.monotonic()
        return super().take()

    def sent(self) -> None:
        now, returned, done, taken = self._requests.monotonic(), self._returned, self._done, self._taken
        times = (now, self._waited_s, returned - self._began, done - returned, taken - done, now - taken)
        self._requests.add(self._names, times)
