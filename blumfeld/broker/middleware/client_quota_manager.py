"""Middleware that enforces client quotas (KIP-13, KIP-124, KIP-219).

It is installed only while quotas exist. A client over its quota gets a throttle time in the response, and its
connection is muted for that long. Quota lookup and rate arithmetic are in `security/quotas/`.

The quotas count the bytes of Produce requests, the bytes of fetch responses, and the time that requests take on the
event loop (a `request_percentage` of 100 is all of one event loop's time). Followers and transaction markers are
exempt, and acks=0 requests are exempt from the request time quota.

Invariants:
- Clients without a quota are unaffected.
- A client with a quota has one request in progress per connection, even for Produce.
- A Fetch over the quota gets a response without records, and the withheld bytes are not counted. However, if the
  response exceeds `consumer_byte_rate` and the client has fetched nothing else in the quota window, the client gets the
  records and is throttled afterwards. Otherwise, records that alone exceed the quota could never be delivered. A
  ShareFetch always gets its records and is throttled afterwards.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.broker.middleware.chain import Middleware
from blumfeld.broker.request_types import OrderedResponse
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.fetch import FetchResponse
from blumfeld.security.quotas.limits import Entity, Limits, QuotaKey
from blumfeld.security.quotas.meters import Meters
from blumfeld.security.quotas.rates import MS, Rate, Window

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.request_types import AnyResponse, Handler
    from blumfeld.config.kafka_config import Config
    from blumfeld.protocol.messages.fetch import FetchRequest
    from blumfeld.protocol.messages.produce import ProduceRequest
    from blumfeld.protocol.messages.share_fetch import ShareFetchRequest

PRODUCED: Final = "producer_byte_rate"
CONSUMED: Final = "consumer_byte_rate"
TIME: Final = "request_percentage"
MUTATIONS: Final = "controller_mutation_rate"
KINDS: Final = (PRODUCED, CONSUMED, TIME, MUTATIONS)

EXEMPT: Final = frozenset(
    {ApiKey.API_VERSIONS, ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE, ApiKey.WRITE_TXN_MARKERS}
)
MUTATING: Final = frozenset({ApiKey.CREATE_TOPICS, ApiKey.DELETE_TOPICS, ApiKey.CREATE_PARTITIONS})
SESSIONS_VERSION: Final = 7
PERCENT: Final = 100
_MAX_INT: Final = 2**31 - 1
_SESSION_ID: Final = slice(6, 10)  # in an encoded Fetch response, after the throttle time and error code

ChargeQuota = Callable[["AnyResponse | None", float], "tuple[AnyResponse | None, int]"]
"""The type of a function that charges a finished request to the client's quotas.

It takes the response and the processing time in seconds. It returns the response to send and the throttle time in ms.
"""


class Allowance(NamedTuple):
    """A client's measured usage rate and its configured limit for one quota type."""

    used: Rate
    rate: float

    def charge(self, amount: float, now_ms: int) -> int:
        """Record usage and return the throttle time in milliseconds."""
        self.used.record(amount, now_ms)
        return self.used.throttle_ms(self.rate, now_ms)


class QuotaEnforcement(Middleware):
    """The middleware that enforces one broker's client quotas.

    Args:
        monotonic: The clock, in seconds.
        config: The configuration with the quota window settings.
    """

    def __init__(self, monotonic: Callable[[], float], config: Config) -> None:
        self._monotonic = monotonic
        seconds = config.int("quota.window.size.seconds")
        self._window = Window(config.int("quota.window.num"), seconds * MS)
        self._limits: dict[str, Limits] = {}
        self._used: dict[str, Meters[QuotaKey, Rate]] = {
            kind: Meters(lambda: Rate(self._window)) for kind in (PRODUCED, CONSUMED, TIME)
        }

    def update_quotas(self, quotas: Mapping[Entity, Mapping[str, float]]) -> None:
        """Replace the configured client quotas, keeping the usage that has been recorded so far."""
        by_kind = {kind: Limits(kind, quotas) for kind in KINDS}
        self._limits = {kind: limits for kind, limits in by_kind.items() if limits}

    @property
    def kinds(self) -> frozenset[str]:
        """The quota types that are currently configured."""
        return frozenset(self._limits)

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        if key in EXEMPT:
            return handler
        if key is ApiKey.PRODUCE and self.kinds & {PRODUCED, TIME}:
            return self._produce(handler)
        if key is ApiKey.FETCH and self.kinds & {CONSUMED, TIME}:
            return self._fetch(handler)
        if key is ApiKey.SHARE_FETCH and self.kinds & {CONSUMED, TIME}:
            return self._share_fetch(handler)
        if TIME in self._limits or (key in MUTATING and MUTATIONS in self._limits):
            return self._other(handler)
        return handler

    # Handler wrappers by request type.

    def _produce(self, handler: Handler) -> Handler:
        def produce(broker: Broker, context: Context, request: ProduceRequest) -> Any:
            produced, time = self._allowance(PRODUCED, context), self._allowance(TIME, context)
            if produced is None and time is None:
                return handler(broker, context, request)
            size = _frame_bytes(request)

            def charge(response: AnyResponse | None, spent_s: float) -> tuple[AnyResponse | None, int]:
                wait_ms = 0 if produced is None else produced.charge(size, self._now_ms())
                if time is not None and request.acks:
                    wait_ms = max(wait_ms, self._charge_time(time, spent_s))
                return response, wait_ms

            return self._handle(handler, broker, context, request, charge)

        return produce

    def _fetch(self, handler: Handler) -> Handler:
        def fetch(broker: Broker, context: Context, request: FetchRequest) -> Any:
            if request.replica_id >= 0 or request.replica_state.replica_id >= 0:
                return handler(broker, context, request)
            consumed, time = self._allowance(CONSUMED, context), self._allowance(TIME, context)
            if consumed is None and time is None:
                return handler(broker, context, request)
            if consumed is not None:
                request.max_bytes = min(request.max_bytes, self._window_bytes(consumed))

            def charge(response: AnyResponse | None, spent_s: float) -> tuple[AnyResponse | None, int]:
                assert response is not None
                now_ms, version, wait_ms = self._now_ms(), context.api_version, 0
                if time is not None:
                    wait_ms = self._charge_time(time, spent_s)
                if consumed is not None:
                    response = response if isinstance(response, EncodedResponse) else EncodedResponse(response, version)
                    is_first = consumed.used.is_idle(now_ms)
                    over_ms = consumed.charge(response.size, now_ms)
                    if over_ms and is_first:
                        return response, max(wait_ms, over_ms)
                    wait_ms = max(wait_ms, over_ms)
                    if wait_ms:
                        consumed.used.record(-response.size, now_ms)
                return (
                    (_empty_fetch_response(broker, request, response, version), wait_ms) if wait_ms else (response, 0)
                )

            return self._handle(handler, broker, context, request, charge)

        return fetch

    def _share_fetch(self, handler: Handler) -> Handler:
        """Wrap the ShareFetch handler to enforce the client's quotas.

        A client over its quota still receives the records that it acquired, and is throttled afterwards.
        """

        def share_fetch(broker: Broker, context: Context, request: ShareFetchRequest) -> Any:
            consumed, time = self._allowance(CONSUMED, context), self._allowance(TIME, context)
            if consumed is None and time is None:
                return handler(broker, context, request)
            if consumed is not None:
                request.max_bytes = min(request.max_bytes, self._window_bytes(consumed))

            def charge(response: AnyResponse | None, spent_s: float) -> tuple[AnyResponse | None, int]:
                assert response is not None
                wait_ms = 0 if time is None else self._charge_time(time, spent_s)
                if consumed is not None:
                    response = (
                        response
                        if isinstance(response, EncodedResponse)
                        else EncodedResponse(response, context.api_version)
                    )
                    wait_ms = max(wait_ms, consumed.charge(response.size, self._now_ms()))
                return response, wait_ms

            return self._handle(handler, broker, context, request, charge)

        return share_fetch

    def _other(self, handler: Handler) -> Handler:
        def other(subject: Any, context: Context, request: Any) -> Any:
            time = self._allowance(TIME, context)

            def charge(response: AnyResponse | None, spent_s: float) -> tuple[AnyResponse | None, int]:
                controller_throttle_ms = getattr(response, "throttle_time_ms", 0)  # set by the controller
                return response, controller_throttle_ms if time is None else max(
                    controller_throttle_ms, self._charge_time(time, spent_s)
                )

            return self._handle(handler, subject, context, request, charge)

        return other

    # Shared helpers.

    def _handle(self, handler: Handler, subject: Any, context: Context, request: Any, charge: ChargeQuota) -> Any:
        """Call a request handler, charge the request to the client's quotas, and throttle the client if needed."""
        since = self._monotonic()
        result = handler(subject, context, request)
        spent_s = self._monotonic() - since
        if isinstance(result, Awaitable):
            return OrderedResponse(self._charge_async(context, result, spent_s, charge))
        response, wait_ms = charge(result, spent_s)
        return OrderedResponse(self._throttle_async(context, response, wait_ms)) if wait_ms else response

    async def _charge_async(
        self, context: Context, awaitable: Awaitable[AnyResponse | None], spent_s: float, charge: ChargeQuota
    ) -> AnyResponse | None:
        timed = _Timed(awaitable, self._monotonic)
        result = await timed
        response, wait_ms = charge(result, spent_s + timed.spent_s)
        return await self._throttle_async(context, response, wait_ms) if wait_ms else response

    async def _throttle_async(self, context: Context, response: AnyResponse | None, wait_ms: int) -> AnyResponse | None:
        """Throttle the client and return the response.

        This is a coroutine so that the connection is muted only after this request's response has been queued.
        """
        return throttle_response(context, response, wait_ms)

    def _allowance(self, kind: str, context: Context) -> Allowance | None:
        limits = self._limits.get(kind)
        limit = None if limits is None else limits.find(context.principal.name, context.client_id)
        return (
            None
            if limit is None
            else Allowance(self._used[kind].get_or_create(limit.quota_key, self._now_ms()), limit.rate)
        )

    def _charge_time(self, allowance: Allowance, spent_s: float) -> int:
        """Record processing time against the request quota and return the throttle time in milliseconds.

        The throttle time is at most `quota.window.size.seconds`.
        """
        return min(allowance.charge(spent_s * PERCENT, self._now_ms()), self._window.sample_ms)

    def _window_bytes(self, allowance: Allowance) -> int:
        """Return the number of bytes that a byte rate quota allows over the length of the quota window.

        The length excludes the window's current sample.
        """
        return int(min(allowance.rate * self._window.full_ms / MS, _MAX_INT))

    def _now_ms(self) -> int:
        return int(self._monotonic() * MS)


def throttle_response(context: Context, response: AnyResponse | None, wait_ms: int) -> AnyResponse | None:
    """Mute the connection for `wait_ms` and return the response with its throttle time set."""
    context.peer.mute(wait_ms / MS)
    return with_throttle_time(context, response, wait_ms)


def with_throttle_time(context: Context, response: AnyResponse | None, wait_ms: int) -> AnyResponse | None:
    """Return the response with its throttle time set, if it has that field."""
    if isinstance(response, EncodedResponse):
        return response.throttled(context.api_version, min(wait_ms, _MAX_INT))
    if response is not None and hasattr(response, "throttle_time_ms"):
        response.throttle_time_ms = min(wait_ms, _MAX_INT)
    return response


def _frame_bytes(request: ProduceRequest) -> int:
    """Return the size in bytes of a Produce request's frame, or 0 if the request contains no records."""
    for topic in request.topic_data:
        for partition in topic.partition_data:
            if isinstance(partition.records, memoryview):
                return len(partition.records.obj)  # type: ignore[arg-type]
    return 0


def _empty_fetch_response(broker: Broker, request: FetchRequest, response: AnyResponse, version: int) -> FetchResponse:
    """Return an empty Fetch response to replace a response that is withheld because the client is over its quota.

    If the fetch session existed before this request, its next response will include all partitions. If this request
    created the session, the session is dropped.
    """
    session_id = 0
    if version >= SESSIONS_VERSION:
        if isinstance(response, EncodedResponse):
            session_id = int.from_bytes(bytes(response.encode_parts(version)[0][_SESSION_ID]))
        else:
            session_id = response.session_id  # type: ignore[attr-defined]
        if session_id != request.session_id:
            broker.fetch_sessions.drop(session_id, broker.replicas)
            session_id = 0
        else:
            broker.fetch_sessions.resend_all(session_id)
    return FetchResponse(session_id=session_id, responses=[])


class _Timed:
    """An awaitable wrapper that measures how long the wrapped awaitable runs, excluding the time it waits."""

    __slots__ = ("_awaitable", "_monotonic", "spent_s")

    def __init__(self, awaitable: Awaitable[AnyResponse | None], monotonic: Callable[[], float]) -> None:
        self._awaitable = awaitable
        self._monotonic = monotonic
        self.spent_s = 0.0

    def __await__(self) -> Generator[Any, Any, AnyResponse | None]:
        steps = self._awaitable.__await__()
        thrown: BaseException | None = None
        while True:
            since = self._monotonic()
            try:
                awaited = next(steps) if thrown is None else steps.throw(thrown)
            except StopIteration as end:
                response: AnyResponse | None = end.value
                return response
            finally:
                self.spent_s += self._monotonic() - since
            thrown = None
            try:
                yield awaited
            except BaseException as error:  # noqa: BLE001  forwarded to the awaitable, especially cancellation
                thrown = error
