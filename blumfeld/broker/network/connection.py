"""One client connection: read request frames, start handling the requests, and write the responses in order.

Small frames are copied out of a receive buffer that all connections of a listener share. A frame that arrives in
several reads gets its own buffer, from which its records go directly to the log.

| State        | Entered when                                     | Queued requests     | Responses                   |
|--------------|--------------------------------------------------|---------------------|-----------------------------|
| OPEN         | The client connects                              | Start               | Are sent                    |
| HALF_CLOSED  | The client's input ends before the last response | Start               | Are sent for a grace period |
| CLOSING      | The broker calls `close` or `abort`              | Are dropped         | At most those buffered      |
| DISCONNECTED | The transport is closed                          | Some still start    | Are discarded               |

Invariants:
- The state only moves down the table. Backpressure and scheduling are independent of it.
- Responses are sent in request order.
- A request starts only after all earlier ones have completed, except that Produce requests may start while earlier
  Produce requests wait for replication or a flush. (Apache Kafka handles one request per connection at a time.)
- An oversized frame closes the connection before its body is read. A frame's memory grows with the bytes received, not
  with its declared length.
- Reading pauses while the client does not consume its responses or too many requests are queued. Some queueing is
  allowed because a disconnect can only be detected by reading.
- If `queued.max.request.bytes` is set, a frame that needs its own buffer is read only after its size has been reserved
  in that budget. The reservation waits while the budget is used up.
- Requests start only during a turn, which is one run of this connection by the scheduler (`concurrency/scheduler.py`).
  The responses that are ready are written when the turn ends, or earlier if they reach `FLUSH_THRESHOLD_BYTES`. A
  response that completes later needs another turn.
- After a disconnect, no responses are sent. Queued requests in `DROPPABLE_APIS` (most read-only requests, plus
  JoinGroup, SyncGroup and Heartbeat) are dropped. Other requests that were waiting only for the scheduler, or for an
  acks=0 Produce request that is being decoded or validated, still run in order.
- A disconnected connection neither holds nor waits for request memory, and has left the heartbeat poller.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from struct import Struct
from typing import TYPE_CHECKING, Final, cast

from blumfeld.broker.dispatch import PRODUCE_KEY
from blumfeld.broker.network.large_requests import LARGE_REQUEST_BYTES
from blumfeld.broker.network.request_cost import RequestCostPredictor
from blumfeld.broker.network.send_buffer import SendBuffer
from blumfeld.broker.request_types import Pause, PendingResponse
from blumfeld.concurrency.scheduler import BURST_S, LONG, OTHERS, RECORDS
from blumfeld.env.descriptors import duplicate_socket_descriptor
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from blumfeld.broker.network.listener import Listener
    from blumfeld.broker.request_types import Peer

_log = logging.getLogger("blumfeld.broker.connection")

SIZE_BYTES: Final = 4
_size_at: Final = Struct(">i").unpack_from
TLS_HANDSHAKE: Final = 0x1603  # the first two bytes of a TLS handshake
HTTP_STARTS: Final = (b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"PATC", b"OPTI", b"PRI ")
HTTP_HINT: Final = (
    "the client uses HTTP, but this port serves the Kafka protocol. For a web page, use `blumfeld up --console`"
)
MIN_FRAME_BYTES: Final = 8  # api key, api version, correlation id
FIRST_ALLOCATION_BYTES: Final = 1 << 20
CLOSE_GRACE_S: Final = 0.1
APPEND_GRACE_S: Final = 30.0
"""How long acks=0 Produce requests that are being decoded or validated may continue after a disconnect."""
MAX_QUEUED_REQUESTS: Final = 100
MANY_REQUESTS: Final = 5
"""The default number of in-flight requests per connection in Apache Kafka's clients."""
MAX_QUEUED_BYTES: Final = 64 << 10
_FETCH: Final = int(ApiKey.FETCH)

# The states of a connection, in the order of the table above. They are integers because each request checks them.
OPEN: Final = 0
HALF_CLOSED: Final = 1
CLOSING: Final = 2
DISCONNECTED: Final = 3


class Connection(asyncio.BufferedProtocol):
    """The asyncio protocol of one client connection, which reads requests and writes responses in order."""

    __slots__ = (
        "_arrived",
        "_charged",
        "_expected",
        "_filled",
        "_frame",
        "_grace_timer",
        "_has_memory",
        "_is_queued",
        "_last_key",
        "_listener",
        "_partial",
        "_peer",
        "_pending_key",
        "_queued_at",
        "_reading",
        "_replies",
        "_request_costs",
        "_send_buffer",
        "_state",
        "_transport",
        "_waited_s",
        "heartbeats_required",
        "last_activity",
        "poller_descriptor",
    )
    __deletable__ = ("_peer",)  # mypyc allows `del` only for these attributes

    def __init__(self, listener: Listener) -> None:
        self._listener = listener
        self._state = OPEN
        self._transport: asyncio.Transport | None = None
        self._peer: Peer
        self._send_buffer: SendBuffer
        self._frame: bytearray | None = None  # a partly received frame with its own buffer
        self._filled = 0
        self._expected = 0
        self._partial = b""  # up to three bytes of a size prefix
        self._arrived: list[bytearray] = []  # short queues are faster as lists than as deques
        self._replies: list[PendingResponse] = []
        self._reading = True
        self._has_memory = True  # whether the request budget admits the frame being received
        self._charged = 0  # this connection's bytes in the request budget
        self._grace_timer: asyncio.TimerHandle | None = None  # limits the work that remains after a disconnect
        self._is_queued = False  # waiting in the scheduler's queue
        self._queued_at = self._waited_s = 0.0
        self._request_costs = RequestCostPredictor()
        self._last_key = -1  # the API key of the last request started
        self._pending_key = -1  # the API key of the last request that did not complete immediately
        self.last_activity = 0.0
        self.heartbeats_required = 0
        """The number of further consecutive heartbeats after which this connection moves to the heartbeat poller."""
        self.poller_descriptor = -1
        """The file descriptor through which the heartbeat poller reads this connection.

        It is -1 while the connection's own transport does the reading.
        """

    # Transport callbacks.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        accepted = cast("asyncio.Transport", transport)  # uvloop's transports do not subclass asyncio's
        self._transport = accepted
        self._send_buffer = SendBuffer(accepted, self._on_writable)
        peer = self._listener.admit(self, accepted)
        if peer is None:
            self.close()
            return
        self._peer = peer
        self.last_activity = self._listener.monotonic()

    def get_buffer(self, sizehint: int) -> memoryview:
        frame = self._frame
        if frame is None:
            return self._listener.receive_view
        if self._filled == len(frame):
            frame.extend(bytes(min(len(frame), self._expected - len(frame))))
        return memoryview(frame)[self._filled :]

    def buffer_updated(self, nbytes: int) -> None:
        self.last_activity = now = self._listener.monotonic()
        frame = self._frame
        if frame is None:
            self._split_frames(self._listener.receive_buffer, nbytes)
        else:
            self._filled += nbytes
            if self._filled < self._expected:
                return
            self._frame = None
            self._add_request(frame)
        if self._arrived:
            self._enqueue(now)
        if len(self._arrived) != 1 or self._replies or not self._has_memory:
            self._update_reading()  # a single request that can start never pauses reading

    def eof_received(self) -> bool:
        """Handle the end of the client's input, and return whether to keep the connection open.

        The connection stays open for a short time if it has responses left to send.
        """
        if self._state >= CLOSING:
            return False
        self._record_close("client")
        self._send_buffer.flush()
        if not (self._arrived or self._replies or self._send_buffer.is_full):
            return False
        self._state = HALF_CLOSED
        self._drop_metadata_behind_fetch()
        self._later(self._stop_waiting)
        return True

    def _record_close(self, side: str) -> None:
        peer = self.peer
        if peer is not None and not peer.client_information.closed_by:
            peer.client_information.closed_by = side

    def _drop_metadata_behind_fetch(self) -> None:
        """Drop all queued requests of a disconnected client if a fetch is waiting and a Metadata request is queued.

        This prevents a deleted topic from being re-created. Deleting the fetched topic would complete the fetch. The
        queued Metadata request would then run and automatically create the topic again.
        """
        is_fetching = self._pending_key == ApiKey.FETCH and any(not reply.is_done for reply in self._replies)
        if is_fetching and any(frame[1] == ApiKey.METADATA for frame in self._arrived):
            self._arrived.clear()

    def _later(self, call: Callable[[], None]) -> None:
        asyncio.get_running_loop().call_later(CLOSE_GRACE_S, call)

    def _stop_waiting(self) -> None:
        """Abort a connection that the client has half-closed, if its responses are not ready after the grace period.

        The grace period is extended while the connection is queued in the scheduler or its send buffer is full. It is
        also extended, for a limited time, while an acks=0 Produce request is being appended.
        """
        if self._state >= CLOSING:
            return  # already closed, or closing after its last response
        is_appending = any(reply.survives_half_close for reply in self._replies)
        is_recent = self._listener.monotonic() - self.last_activity < APPEND_GRACE_S
        if self._is_queued or self._send_buffer.is_full or (is_appending and is_recent):
            self._later(self._stop_waiting)
        else:
            self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        was_due = (
            bool(self._arrived)
            and self._is_queued
            and not self._send_buffer.is_full
            and self._state < CLOSING
            and self._may_start()
        )
        # A client that closes with unread data, such as TLS session tickets, sends a reset instead of a half-close.
        appending = [reply for reply in self._replies if reply.survives_half_close and self._state < CLOSING]
        remaining = self._arrived if was_due or appending else []
        self._record_close("client" if self._state < CLOSING else "broker")
        self._state = DISCONNECTED
        self._leave_poller()
        self._listener.remove_connection(self)
        self._release_all()
        self._arrived = [frame for frame in remaining if not self._listener.dispatcher.is_droppable(frame)]
        replies, self._replies = self._replies, list(appending)
        for pending in replies:
            if pending not in appending:
                pending.cancel()
        self._frame = None
        if self._transport is not None:
            self._send_buffer.clear()
            self._transport = None
        if appending:
            self._grace_timer = asyncio.get_running_loop().call_later(APPEND_GRACE_S, self._drop_remaining_requests)
        elif not self._arrived:
            self._release_peer()
        self._assert_released()

    def _assert_released(self) -> None:
        budget = self._listener.budget
        assert self._charged == 0, "a closed connection holds request memory"
        assert budget is None or self not in budget, "a closed connection waits for request memory"
        assert self.poller_descriptor < 0, "the heartbeat poller reads a closed connection"

    def _release_peer(self) -> None:
        """Break the Connection-Peer reference cycle, because the garbage collector runs rarely."""
        assert not self._arrived, "a closed connection has requests left to start"
        assert not self._replies, "a closed connection has requests in progress"
        if self.peer is not None:
            del self._peer

    def pause_writing(self) -> None:
        self._send_buffer.pause()

    def resume_writing(self) -> None:
        self._send_buffer.resume()

    def _on_writable(self) -> None:
        """Update the activity time, and resume processing requests if the send buffer is no longer full."""
        self.last_activity = now = self._listener.monotonic()
        if not self._send_buffer.is_full:
            self._enqueue(now)

    # Methods used by the listener.

    def close(self) -> None:
        """Close the connection after the buffered responses are written."""
        self._state = max(self._state, CLOSING)
        if self._transport is not None:
            self._send_buffer.close()
            if self._reading and not self._transport.is_closing():
                self._stop_reading()

    def mute(self, seconds: float) -> Pause | None:
        """Delay the start of later requests by `seconds`, and return the pause if there is one.

        Responses to earlier requests are still sent, and a client disconnect is still detected.
        """
        if seconds > 0 and self._state < CLOSING:
            pause = Pause(seconds)
            self._replies.append(pause)
            pause.when_done(self._completed)
            return pause
        return None

    def abort(self) -> None:
        """Close the connection immediately and discard unsent data."""
        self._state = max(self._state, CLOSING)
        if self._transport is not None:
            self._transport.abort()

    @property
    def closing(self) -> bool:
        return self._state >= CLOSING

    @property
    def is_waiting(self) -> bool:
        """True if the connection has a request that is queued, in progress or waiting for memory.

        Always false for a closing, half-closed or muted connection.
        """
        if self._replies and isinstance(self._replies[0], Pause):
            return False
        return self._state == OPEN and bool(self._replies or self._arrived or not self._has_memory)

    @property
    def peer(self) -> Peer | None:
        return getattr(self, "_peer", None)

    def is_idle_since(self, instant: float) -> bool:
        """Return whether the connection has had no activity since `instant` and may be closed as idle.

        A connection that awaits a response is not idle. However, such a connection does count as idle if the broker has
        paused reading from it, because the broker would then not notice a client disconnect.
        """
        return self.last_activity < instant and not (self.is_waiting and self._reading)

    def serve(self) -> None:
        """Schedule this connection to process the requests that it queued while the listener was not ready."""
        self._enqueue(self._listener.monotonic())

    # Framing.

    def _split_frames(self, received: bytearray, end: int) -> None:
        """Split the first `end` bytes into frames, and allocate a buffer for a trailing incomplete frame."""
        if self._partial:
            received = bytearray(self._partial) + received[:end]
            end = len(received)
            self._partial = b""
        position = 0
        while end - position >= SIZE_BYTES:
            size: int = _size_at(received, position)[0]
            if not MIN_FRAME_BYTES <= size <= self._listener.max_frame_bytes:
                self._reject_frame(size)
                return
            position += SIZE_BYTES
            if end - position < size:
                self._begin_own_buffer(size, memoryview(received)[position:end])
                return
            self._add_request(received[position : position + size])
            if self._listener.budget is not None:
                self._listener.budget.add(size)
                self._charged += size
            position += size
        if position < end:
            self._partial = bytes(received[position:end])

    def _add_request(self, frame: bytearray) -> None:
        self._arrived.append(frame)
        heartbeat_poller = self._listener.heartbeat_poller
        if heartbeat_poller is not None:
            heartbeat_poller.on_request(self, frame[0] << 8 | frame[1])

    def _begin_own_buffer(self, size: int, first: memoryview) -> None:
        frame = bytearray(min(size, FIRST_ALLOCATION_BYTES))
        frame[: len(first)] = first
        self._frame = frame
        self._filled = len(first)
        self._expected = size
        budget = self._listener.budget
        if budget is not None:
            self._has_memory = budget.reserve(self, size)
            if self._has_memory:
                self._charged += size

    def _reject_frame(self, size: int) -> None:
        if size >> 16 == TLS_HANDSHAKE:
            self._listener.warnings.add(
                "TLS",
                "Closing connection from %s: the client uses TLS, but listener %s does not. Set "
                "security.protocol=PLAINTEXT on the client, or connect to an SSL listener",
                self._peer.host,
                self._listener.name,
            )
        elif size.to_bytes(SIZE_BYTES, "big", signed=True) in HTTP_STARTS:
            self._listener.warnings.add("HTTP", "Closing connection from %s: %s", self._peer.host, HTTP_HINT)
        else:
            self._listener.warnings.add(
                "frame size",
                "Closing connection from %s: the request size of %d bytes is outside the allowed range of %d to %d "
                "bytes (socket.request.max.bytes sets the maximum)",
                self._peer.host,
                size,
                MIN_FRAME_BYTES,
                self._listener.max_frame_bytes,
            )
        self.close()

    # The request memory budget.

    def on_memory_granted(self) -> None:
        """Resume reading after memory for the current frame has been reserved within `queued.max.request.bytes`."""
        self._charged += self._expected
        self._has_memory = True
        self._update_reading()

    def _release(self, size: int) -> None:
        budget = self._listener.budget
        if budget is not None:
            self._charged -= size
            budget.release(size)

    def _release_request(self, size: int) -> None:
        """Return a request's memory to the `queued.max.request.bytes` budget once the request has started.

        A large request that blocks later requests on the connection keeps its memory until it completes.
        """
        last = self._replies[-1] if size > LARGE_REQUEST_BYTES and self._replies else None
        if last is None or last.is_done or last.allows_pipelining:
            self._release(size)
        else:
            last.when_done(lambda: self._release(min(size, self._charged)))  # 0 if the connection has closed

    def _release_all(self) -> None:
        budget = self._listener.budget
        if budget is not None:
            budget.remove_waiter(self)
            self._release(self._charged)

    # Requests and responses.

    @property
    def queue_class(self) -> int:
        """The scheduler queue in which this connection waits to be processed.

        The queue depends on the oldest pending response or, if there is none, on the next request.
        """
        if self._replies:
            return RECORDS if self._replies[0].allows_pipelining else OTHERS
        if not self._arrived:
            return OTHERS
        frame = self._arrived[0]
        key = frame[1]  # all API keys are below 256
        if key == PRODUCE_KEY:  # its size does not predict its cost, and pipelining is normal
            return RECORDS if self._request_costs.is_quick(key, 0) else LONG
        if len(self._arrived) > MANY_REQUESTS or not self._request_costs.is_quick(key, len(frame)):
            return LONG
        return RECORDS if key == _FETCH else OTHERS

    def _enqueue(self, now: float) -> None:
        """Queue this connection in the scheduler, unless it is already queued."""
        if not self._is_queued:
            self._is_queued = True
            self._queued_at = now
            self._listener.scheduler.enqueue(self)

    def take_turn(self) -> None:
        """Process requests and responses when the scheduler runs this connection."""
        self._is_queued = False
        if self._state == DISCONNECTED:
            self._run_remaining_requests()
        else:
            now = self._listener.monotonic()
            self._waited_s = now - self._queued_at
            self._work(now)
            if self._state == HALF_CLOSED:
                self._drop_metadata_behind_fetch()

    def end_turn(self) -> None:
        """Write the responses that `take_turn` buffered, and pause or resume reading."""
        send_buffer = self._send_buffer
        try:
            send_buffer.flush()
            if self._arrived or self._state != OPEN or send_buffer.is_full or not (self._reading and self._has_memory):
                self._update_reading()
        except Exception:  # noqa: BLE001  a bug closes only this connection
            self._fail()

    def _work(self, now: float) -> None:
        """Move completed responses to the send buffer, and start handling queued requests.

        No further request is started after `BURST_S` seconds. If that leaves requests queued, the connection is
        scheduled again.
        """
        monotonic, since, deadline = self._listener.monotonic, now, now + BURST_S
        self._last_key = -1
        has_more = False
        if self._replies:
            self._send_completed()
        while self._arrived and not self._send_buffer.is_full and self._state < CLOSING and self._may_start():
            if now >= deadline:
                has_more = True
                break
            frame = self._arrived.pop(0)
            self._start(frame)
            if self._charged:
                self._release_request(len(frame))
            if self._replies:
                self._send_completed()
            now = monotonic()
        if self._last_key >= 0:
            self._request_costs.record(self._last_key, now - since)
        if has_more:
            self._enqueue(now)

    def _run_remaining_requests(self) -> None:
        """Run the write requests that were queued when the client disconnected, and discard their responses."""
        while self._arrived and not self._is_appending():
            self._start(self._arrived.pop(0))
        if self._is_appending():
            return  # later batches must not overtake this one, so `_completed` continues
        while self._replies:
            self._replies.pop(0).detach()
        if self._grace_timer is not None:
            self._grace_timer.cancel()
            self._grace_timer = None
        self._release_peer()

    def _is_appending(self) -> bool:
        """Return whether the most recently started request is a Produce that has not finished appending."""
        if not self._replies or self._pending_key != ApiKey.PRODUCE:
            return False
        return not self._replies[-1].is_done and not self._replies[-1].allows_pipelining

    def _drop_remaining_requests(self) -> None:
        self._arrived.clear()
        for pending in self._replies:
            pending.cancel()

    def _may_start(self) -> bool:
        waiting = self._replies
        if not waiting:
            return not self._listener.is_holding
        return (
            len(waiting) < self._listener.max_pipelined
            and waiting[-1].allows_pipelining
            and self._listener.dispatcher.can_pipeline(self._arrived[0])
        )

    def _start(self, frame: bytearray) -> None:
        replies = self._replies
        self._last_key = frame[1]
        try:
            reply = self._listener.dispatcher.start(self._peer, frame, self._waited_s)
            if isinstance(reply, list):
                if replies:
                    replies.append(PendingResponse.completed(reply))
                else:
                    self._send_buffer.put(reply)
                return
        except Exception as error:  # noqa: BLE001  a bug closes only this connection
            self._failed(error)
            return
        if reply is not None:
            replies.append(reply)
            if not reply.is_done:
                self._pending_key = frame[1]
                reply.when_done(self._completed)

    def _completed(self) -> None:
        if self._state < CLOSING or (self._state == DISCONNECTED and self._replies):
            self._enqueue(self._listener.monotonic())

    def _send_completed(self) -> None:
        replies = self._replies
        while replies and replies[0].is_done and self._state < CLOSING:
            reply = replies.pop(0)
            try:
                parts = reply.take()
                if reply.is_timed:
                    self._send_buffer.call_when_sent(reply.sent)
                self._send_buffer.put(parts)
            except Exception as error:  # noqa: BLE001  a bug closes only this connection
                self._failed(error)

    def _failed(self, error: Exception) -> None:
        """Log a request's exception and close the connection. Must be called from the `except` block."""
        if isinstance(error, ProtocolError):
            self._reject(error)
        else:
            self._fail()
        error.__traceback__ = None  # break the reference cycle with the request

    def _reject(self, error: ProtocolError) -> None:
        self._listener.warnings.add("bad request", "Closing connection from %s: %s", self._peer.host, str(error)[:300])
        self.close()

    def _fail(self) -> None:
        self._listener.warnings.add(
            "failed request",
            "Closing connection from %s: unexpected error while handling a request",
            self._peer.host,
            exc_info=True,
        )
        self.close()

    def _may_queue_more(self) -> bool:
        arrived = self._arrived
        return len(arrived) < MAX_QUEUED_REQUESTS and sum(len(frame) for frame in arrived) < MAX_QUEUED_BYTES

    def _update_reading(self) -> None:
        transport = self._transport
        if transport is None or self._state >= CLOSING:
            return
        if self._state == HALF_CLOSED:
            if not self._arrived and not self._replies:
                self.close()
            return
        should_read = (
            not self._send_buffer.is_full and self._has_memory and (not self._arrived or self._may_queue_more())
        )
        if should_read == self._reading:
            return
        if should_read:
            self._reading = True
            transport.resume_reading()
        else:
            self._stop_reading()

    def _stop_reading(self) -> None:
        self._reading = False
        if self.poller_descriptor >= 0:
            self._leave_poller()
        elif self._transport is not None:
            self._transport.pause_reading()

    # Cooperation with the heartbeat poller.

    def detach_socket(self) -> int:
        """Pause the transport's reading and return a duplicate of the socket's file descriptor.

        The caller must close the duplicate. Return -1 if the socket cannot be detached.
        """
        transport = self._transport
        if transport is None or self._state != OPEN or not self._reading:
            return -1
        descriptor = duplicate_socket_descriptor(transport)
        if descriptor >= 0:
            transport.pause_reading()
        return descriptor

    def resume_own_reading(self) -> None:
        """Remove this connection from `HeartbeatPoller`, so that the asyncio transport reads the socket again.

        If the connection has paused reading, it stays paused.
        """
        self._leave_poller()
        if self._reading and self._transport is not None and not self._transport.is_closing():
            self._transport.resume_reading()

    def _leave_poller(self) -> None:
        if self.poller_descriptor >= 0 and self._listener.heartbeat_poller is not None:
            self._listener.heartbeat_poller.remove(self)
