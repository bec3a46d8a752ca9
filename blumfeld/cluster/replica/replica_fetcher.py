"""Runs the replica fetcher for one leader that this broker follows.

This module manages connections and timing. `follower_fetch_state.py` builds the requests and applies the responses.

Invariants:
- There is one incremental fetch session per leader, normally with one request in flight. If partitions are added during
  a long poll, the next request is sent on a second connection without waiting for the response. The new request makes
  the leader complete the long poll. An Apache Kafka leader completes it with a harmless error.
- Nothing is fetched before this broker is registered, because the leader needs its broker epoch.
- After a connection failure, the fetcher backs off for 50 ms, doubling up to replica.fetch.backoff.ms.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final

from blumfeld.cluster.replica.follower_fetch_state import FollowerFetchState
from blumfeld.concurrency.backoff import Backoff
from blumfeld.concurrency.time_slicing import TimeSlice, TimeSlicer
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.list_offsets import EARLIEST, LATEST, ListOffsetsRequest
from blumfeld.rpc.node_client import NodeClient, NodeConnectionError

if TYPE_CHECKING:
    from concurrent.futures import Future

    from blumfeld.cluster.replica.follower_state import Membership
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_fetcher_manager import FetchOptions, Flush
    from blumfeld.env.environment import Env
    from blumfeld.protocol.messages.fetch import FetchResponse

_log = logging.getLogger("blumfeld.cluster.fetcher")


FETCH_VERSION: Final = 17
"""The Fetch version that brokers use with each other at metadata.version 25.

Fetch version 18 is used only from metadata.version 27.
"""
LIST_OFFSETS_VERSION: Final = 9
INTERRUPT_DELAY_S: Final = 0.005
MAX_INTERRUPT_DELAY_S: Final = 0.1
"""The longest delay before added partitions are fetched while a long-polling fetch is still in flight.

The delay collects several new partitions in one request, which saves the leader work.
"""
FIRST_RECONNECT_S: Final = 0.05
DISCARD_PAUSE_S: Final = 0.001
"""The pause after a time slice of discarding logs. A request needs several turns of the loop, which all fit in it."""


class ReplicaFetcher:
    """Fetches the partitions that this broker follows from one leader.

    Args:
        env: Provides the clock and the network.
        leader_id: The leader's node ID.
        membership: This broker's ID, epoch and inter-broker security settings.
        locate: Returns the host and port of a broker's inter-broker listener.
        options: The fetch settings.
        timeout_ms: The value of replica.socket.timeout.ms.
        notify_waiters: Called with each partition whose log offsets changed.
        flush: Flushes a partition's log up to an offset.
        discard_lock: Shared by a broker's fetchers, so that only one at a time discards its out-of-range logs.
    """

    def __init__(
        self,
        env: Env,
        leader_id: int,
        membership: Membership,
        locate: Callable[[int], tuple[str, int] | None],
        options: FetchOptions,
        timeout_ms: float,
        notify_waiters: Callable[[Partition], None],
        flush: Flush,
        discard_lock: asyncio.Lock,
    ) -> None:
        self._env = env
        self._leader_id = leader_id
        self._membership = membership
        self._locate = locate
        self._timeout_ms = timeout_ms
        self._notify_waiters = notify_waiters
        self._flush = flush
        self._discard_lock = discard_lock
        self._fetch_state = FollowerFetchState(membership.node_id, options, self._start_flush)
        self._clients: list[NodeClient] = []
        self._in_flight: dict[NodeClient, asyncio.Task[Any]] = {}
        self._offset_lookup: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._due = 0.0
        """The monotonic time at which the timer fires."""
        self._interrupt_delay_s = INTERRUPT_DELAY_S
        self._backoff_until = 0.0
        self._reconnect_backoff = Backoff(FIRST_RECONNECT_S, options.backoff_s)
        self._stopped = False
        self._time_slicer = TimeSlicer(env.clock.monotonic)

    def __len__(self) -> int:
        return len(self._fetch_state)

    def follow(self, partition: Partition) -> None:
        """Start fetching a partition."""
        self._fetch_state.follow(partition)
        if not self._in_flight:
            self._fetch_at(self._backoff_until)
        elif self._timer is None:
            self._fetch_at(self._env.clock.monotonic() + self._interrupt_delay_s)

    def send_changes_soon(self) -> None:
        """Send the next Fetch request earlier than scheduled, so that newly added partitions are fetched promptly."""
        soon = self._env.clock.monotonic() + INTERRUPT_DELAY_S
        is_late = self._timer is not None and self._due > soon and not self._fetch_state.expects_immediate_response
        if is_late and self._fetch_state.may_interrupt_long_poll:
            self._fetch_at(soon)

    def unfollow(self, partition: Partition) -> None:
        """Stop fetching a partition."""
        self._fetch_state.unfollow(partition)

    def restart(self) -> None:
        """Reconnect to the leader and start a new fetch session.

        The new session begins with a full fetch, so the leader records this broker's current broker epoch for every
        partition.
        """
        self._disconnect()
        self.resume()

    def resume(self) -> None:
        """Resume fetching from the leader without waiting for the reconnect backoff.

        The connections are closed first if the leader's address has changed.
        """
        address = self._locate(self._leader_id)
        if any((client.host, client.port) != address for client in self._clients):
            self._disconnect()
        if not self._in_flight:
            self._backoff_until = 0.0
            self._reconnect_backoff.reset()
            self._fetch_at(0.0)

    async def stop(self) -> None:
        """Cancel the requests in flight and close the connections."""
        self._stopped = True
        await self._time_slicer.stop()
        self._membership.unreachable.discard(self._leader_id)
        self._cancel_timer()
        tasks: list[asyncio.Task[Any]] = [*self._in_flight.values()]
        if self._offset_lookup is not None:
            tasks.append(self._offset_lookup)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        for client in self._clients:
            client.close()

    # Requests

    def _fetch_at(self, instant: float) -> None:
        """Schedule a fetch at the given monotonic time.

        If that time has passed, the fetch runs in the next event loop iteration.
        """
        if self._timer is not None and self._due == instant:
            return  # Avoid resetting the timer for each of thousands of new partitions.
        self._cancel_timer()
        self._due = instant
        delay = max(instant - self._env.clock.monotonic(), 0.0)
        self._timer = asyncio.get_running_loop().call_later(delay, self._on_timer)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_timer(self) -> None:
        self._timer = None
        if not self._in_flight or (len(self._in_flight) == 1 and self._fetch_state.may_interrupt_long_poll):
            self._send_fetch()

    def _send_fetch(self) -> None:
        """Send the next fetch request, or schedule another attempt if none can be sent yet."""
        now = self._env.clock.monotonic()
        if self._stopped or self._membership.broker_epoch < 0:
            return
        if now < self._backoff_until:
            self._fetch_at(self._backoff_until)
            return
        client = self._idle_client()
        request = None if client is None else self._fetch_state.next_request(self._membership.broker_epoch, now)
        if client is None or request is None:
            ready = self._fetch_state.next_ready()
            if ready is not None:
                self._fetch_at(ready)
            return
        if self._fetch_state.expects_immediate_response:
            self._interrupt_delay_s = MAX_INTERRUPT_DELAY_S
        elif self._in_flight:
            self._interrupt_delay_s = min(self._interrupt_delay_s * 2, MAX_INTERRUPT_DELAY_S)
        else:
            self._interrupt_delay_s = INTERRUPT_DELAY_S
        sending = client.send(request, timeout_ms=self._timeout_ms, max_version=FETCH_VERSION)
        task = asyncio.get_running_loop().create_task(sending)
        self._in_flight[client] = task
        request_number = self._fetch_state.request_number
        task.add_done_callback(lambda done: self._on_fetch_done(client, request_number, done))

    def _idle_client(self) -> NodeClient | None:
        """Return an idle connection to the leader.

        Return None if the leader's address is unknown or both connections are busy.
        """
        for client in self._clients:
            if client not in self._in_flight:
                return client
        address = self._locate(self._leader_id)
        if address is None or len(self._clients) == 2:
            return None
        membership = self._membership
        client = NodeClient(
            self._env, *address, client_id=f"broker-{membership.node_id}-fetcher", access=membership.access
        )
        self._clients.append(client)
        return client

    def _disconnect(self) -> None:
        """Close both connections, cancel their requests and reset the fetch session."""
        for task in self._in_flight.values():
            task.cancel()
        self._in_flight.clear()
        for client in self._clients:
            client.close()
        self._clients.clear()
        self._fetch_state.handle_disconnect()

    # Responses

    def _on_fetch_done(self, client: NodeClient, request_number: int, done: asyncio.Task[Any]) -> None:
        if done.cancelled() or self._stopped:
            self._release_client(client, done)
        else:
            self._time_slicer.do(self._process_fetch_steps(client, request_number, done))

    def _release_client(self, client: NodeClient, done: asyncio.Task[Any]) -> None:
        if self._in_flight.get(client) is done:
            del self._in_flight[client]

    def _process_fetch_steps(self, client: NodeClient, request_number: int, done: asyncio.Task[Any]) -> Iterator[None]:
        """Process a finished Fetch request, and then fetch again.

        If the request succeeded, its response is applied. If it failed, the fetcher backs off. This generator yields
        between partitions, so that a large response does not block the event loop.
        """
        now = self._env.clock.monotonic()
        try:
            yield from self._apply_response(client, request_number, done.result(), now)
        except (NodeConnectionError, ProtocolError) as error:
            self._back_off(error, now)
        except Exception as error:  # noqa: BLE001  A bug must not stop replication from this leader.
            _log.exception("Failed to process a fetch response from broker %d", self._leader_id)
            self._back_off(error, now)
        self._release_client(client, done)
        if not self._in_flight:
            self._cancel_timer()
            self._send_fetch()
        elif self._timer is None and self._fetch_state.may_interrupt_long_poll:  # both connections were busy
            self._fetch_at(now + self._interrupt_delay_s)

    def _apply_response(
        self, client: NodeClient, request_number: int, response: FetchResponse, now: float
    ) -> Iterator[None]:
        self._reconnect_backoff.reset()
        self._membership.unreachable.discard(self._leader_id)
        for partition in self._fetch_state.handle_response(request_number, response, now):
            self._notify_waiters(partition)
            yield
        is_resolving = self._offset_lookup is not None and not self._offset_lookup.done()
        if not is_resolving and self._fetch_state.out_of_range_partitions():
            self._offset_lookup = asyncio.get_running_loop().create_task(self._resolve_out_of_range(client))

    def _start_flush(self, partition: Partition, offset: int) -> None:
        """Flush a partition up to `offset`, as its flush policy requires, and resume fetching it afterwards."""
        loop = asyncio.get_running_loop()

        def done(flush: Future[int]) -> None:
            if flush.exception() is None:  # After a failed flush, the records must not be acknowledged.
                loop.call_soon_threadsafe(self._on_flushed, partition)

        self._flush(partition, offset).add_done_callback(done)

    def _on_flushed(self, partition: Partition) -> None:
        self._fetch_state.on_flushed(partition)
        if not self._stopped and not self._in_flight:
            self._fetch_at(0.0)
        elif not self._stopped and self._timer is None:
            self._fetch_at(self._env.clock.monotonic() + INTERRUPT_DELAY_S)

    def _back_off(self, error: Exception, now: float) -> None:
        """Close the connections after an error and back off before reconnecting."""
        self._disconnect()
        self._membership.unreachable.add(self._leader_id)
        delay_s = self._reconnect_backoff.next_delay_s()
        self._backoff_until = now + delay_s
        _log.debug("Fetching from broker %d failed; retrying in %g s: %s", self._leader_id, delay_s, error)

    async def _resolve_out_of_range(self, client: NodeClient) -> None:
        """Recover the partitions whose fetch failed with OFFSET_OUT_OF_RANGE.

        The leader's log start and end offsets are requested with ListOffsets. Each local log is then truncated or
        discarded if necessary. Both wait for the disk, so other work runs between the logs, and can change a partition.
        """
        clock, fetch_state = self._env.clock, self._fetch_state
        out_of_range = fetch_state.out_of_range_partitions()
        asked_at = {partition: (partition.leader_epoch, partition.log_end_offset) for partition in out_of_range}
        try:
            ends = await self._list_offsets(client, out_of_range, LATEST)
            starts = await self._list_offsets(client, out_of_range, EARLIEST)
        except (NodeConnectionError, ProtocolError) as error:
            _log.debug("Failed to list offsets on broker %d: %s", self._leader_id, error)
            ends = starts = {}
        async with self._discard_lock:
            time_slice = TimeSlice(clock.monotonic)
            for partition in out_of_range:
                if time_slice.is_over:
                    await asyncio.sleep(DISCARD_PAUSE_S)
                    time_slice.restart()
                key, now = (partition.topic, partition.index), clock.monotonic()
                is_unchanged = asked_at[partition] == (partition.leader_epoch, partition.log_end_offset)
                has_offsets = is_unchanged and key in starts and key in ends
                if has_offsets and fetch_state.handle_leader_offsets(partition, starts[key], ends[key], now):
                    self._notify_waiters(partition)
        now = clock.monotonic()
        for partition in fetch_state.out_of_range_partitions():  # This includes those that were added meanwhile.
            fetch_state.handle_offset_lookup_failure(partition, now)
        if not self._in_flight or self._timer is None:
            self._fetch_at(now)

    async def _list_offsets(
        self, client: NodeClient, partitions: list[Partition], timestamp: int
    ) -> dict[tuple[str, int], int]:
        partition_type = ListOffsetsRequest.Topic.Partition
        topics: dict[str, list[ListOffsetsRequest.Topic.Partition]] = {}
        for partition in partitions:
            topics.setdefault(partition.topic, []).append(
                partition_type(
                    partition_index=partition.index,
                    current_leader_epoch=partition.leader_epoch,
                    timestamp=timestamp,
                )
            )
        request = ListOffsetsRequest(
            replica_id=self._membership.node_id,
            topics=[ListOffsetsRequest.Topic(name=n, partitions=p) for n, p in topics.items()],
        )
        response = await client.send(request, timeout_ms=self._timeout_ms, max_version=LIST_OFFSETS_VERSION)
        return {
            (topic.name, result.partition_index): result.offset
            for topic in response.topics
            for result in topic.partitions
            if result.error_code == ErrorCode.NONE
        }
