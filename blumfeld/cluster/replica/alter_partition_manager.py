"""Sends the ISR changes proposed by partition leaders to the controller as AlterPartition requests.

`AlterPartitionQueue` builds requests and applies responses without doing I/O. `AlterPartitionManager` drives it over
the controller channel.

Invariants:
- At most one request is in flight. It has at most `budgets.ALTER_PARTITION_CHANGES` proposals, because processing it
  blocks the event loops of the controller and of this broker.
- A proposal that a metadata update has superseded is not sent, and a response to it is ignored.
- A proposal is retried until it gets a non-retriable response, even while the controller is unavailable.
- No task runs while there are no proposals.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from itertools import islice
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.replica.isr import IsrProposal, ProposalOutcome
from blumfeld.concurrency import budgets
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_partition import AlterPartitionRequest, AlterPartitionResponse

if TYPE_CHECKING:
    from blumfeld.cluster.membership.controller_channel import ControllerChannel
    from blumfeld.cluster.replica.follower_state import Membership
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.env.clock import Clock

_log = logging.getLogger("blumfeld.cluster.isr_changes")

RETRY_BACKOFF_S: Final = 0.05
REQUEST_TIMEOUT_MS: Final = 10_000.0

_PartitionRequest = AlterPartitionRequest.Topic.Partition


class AlterPartitionQueue:
    """The queue of proposed ISR changes, which are batched into AlterPartition requests."""

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._unsent: dict[Partition, IsrProposal] = {}
        self._in_flight: dict[tuple[bytes, int], IsrProposal] = {}
        self.has_retries = False
        """Whether the queue contains a retried proposal, in which case the sender must back off first."""

    def submit(self, proposal: IsrProposal) -> None:
        """Queue a proposal for the next request."""
        self._unsent[proposal.partition] = proposal

    def next_request(self) -> AlterPartitionRequest | None:
        """Build a request from the queued proposals. Return None if there are none or a request is in flight."""
        if self._in_flight:
            return None
        topics: dict[bytes, list[_PartitionRequest]] = {}
        members: dict[tuple[int, int], _PartitionRequest.BrokerState] = {}
        while self._unsent and not topics:
            for partition in list(islice(self._unsent, budgets.ALTER_PARTITION_CHANGES)):
                proposal = self._unsent.pop(partition)
                if partition.isr.is_current(proposal):
                    assert partition.is_leader, "an ISR proposal has outlived the leadership"
                    assert proposal.partition_epoch == partition.partition_epoch, "the ISR proposal is superseded"
                    self._in_flight[partition.topic_id, partition.index] = proposal
                    topics.setdefault(partition.topic_id, []).append(_to_partition_request(proposal, members))
        assert len(self._in_flight) <= budgets.ALTER_PARTITION_CHANGES, "the request has too many proposals"
        self.has_retries = False
        if not topics:
            return None
        return AlterPartitionRequest(
            broker_id=self._membership.node_id,
            broker_epoch=self._membership.broker_epoch,
            topics=[AlterPartitionRequest.Topic(topic_id=i, partitions=p) for i, p in topics.items()],
        )

    def handle_failure(self, error: ErrorCode) -> list[Partition]:
        """Handle the failure of a whole AlterPartition request by applying `error` to each of its ISR proposals.

        Return the partitions whose proposals were rolled back.
        """
        in_flight, self._in_flight = self._in_flight, {}
        return [p.partition for p in in_flight.values() if self._handle_error(p, error)]

    def handle_response(self, response: AlterPartitionResponse, now: float) -> list[Partition]:
        """Apply an AlterPartition response, and return the partitions whose ISR state changed."""
        if response.error_code != ErrorCode.NONE:
            return self.handle_failure(ErrorCode(response.error_code))
        in_flight, self._in_flight = self._in_flight, {}
        changed = []
        for topic in response.topics:
            for result in topic.partitions:
                proposal = in_flight.pop((topic.topic_id, result.partition_index), None)
                if proposal is not None and self._handle_result(proposal, result, now):
                    changed.append(proposal.partition)
        for proposal in in_flight.values():
            _log.warning("The controller's AlterPartition response has no result for %r", proposal.partition)
            self._handle_error(proposal, ErrorCode.UNKNOWN_SERVER_ERROR)
        return changed

    def _handle_result(self, proposal: IsrProposal, result: AlterPartitionResponse.Topic.Partition, now: float) -> bool:
        leader_state = proposal.partition.leader_state
        if result.error_code == ErrorCode.NONE:
            return leader_state.handle_result(proposal, result, now) is ProposalOutcome.COMMITTED
        is_rolled_back = self._handle_error(proposal, ErrorCode(result.error_code))
        if is_rolled_back:
            leader_state.reevaluate(now)
        return is_rolled_back

    def _handle_error(self, proposal: IsrProposal, error: ErrorCode) -> bool:
        """Handle an error for one ISR proposal, and return whether the proposal was rolled back.

        After a retriable error, the proposal is queued again.
        """
        outcome = proposal.partition.leader_state.handle_error(proposal, error)
        if outcome is ProposalOutcome.RETRY:
            self._unsent[proposal.partition] = proposal
            self.has_retries = True
        return outcome is ProposalOutcome.ROLLED_BACK


def _to_partition_request(
    proposal: IsrProposal, members: dict[tuple[int, int], _PartitionRequest.BrokerState]
) -> _PartitionRequest:
    """Convert an ISR proposal to a partition entry of an AlterPartition request.

    `members` is a cache that maps (broker ID, broker epoch) to the request's `BrokerState` struct. The structs are
    shared because most partitions have the same ISR members.
    """
    for member in proposal.isr:
        if member not in members:
            members[member] = _PartitionRequest.BrokerState(broker_id=member[0], broker_epoch=member[1])
    return _PartitionRequest(
        partition_index=proposal.partition.index,
        leader_epoch=proposal.leader_epoch,
        new_isr_with_epochs=[members[member] for member in proposal.isr],
        leader_recovery_state=proposal.leader_recovery_state,
        partition_epoch=proposal.partition_epoch,
    )


class AlterPartitionManager:
    """Sends ISR proposals to the active controller and retries them until they are resolved.

    Args:
        channel: The channel to the active controller.
        membership: This broker's ID and epoch.
        clock: The clock used to measure follower lag.
        notify_waiters: Called with each partition whose state a response changed.
    """

    def __init__(
        self,
        channel: ControllerChannel,
        membership: Membership,
        clock: Clock,
        notify_waiters: Callable[[Partition], None],
    ) -> None:
        self._channel = channel
        self._clock = clock
        self._notify_waiters = notify_waiters
        self._queue = AlterPartitionQueue(membership)
        self._sender: asyncio.Task[None] | None = None
        self._stopped = False

    def submit(self, proposal: IsrProposal) -> None:
        """Queue a proposal, and start the sender task if it is not running."""
        self._queue.submit(proposal)
        if self._sender is None and not self._stopped:
            self._sender = asyncio.get_running_loop().create_task(self._send())

    async def stop(self) -> None:
        """Cancel the sender task. Proposals submitted afterwards are not sent."""
        self._stopped = True
        if self._sender is not None:
            self._sender.cancel()
            await asyncio.wait([self._sender])
            self._sender = None

    async def _send(self) -> None:
        from blumfeld.cluster.membership.controller_channel import ControllerUnavailable

        try:
            while (request := self._queue.next_request()) is not None:
                try:
                    response = await self._channel.send(request, timeout_ms=REQUEST_TIMEOUT_MS)
                except ControllerUnavailable as error:
                    _log.info("ISR changes are delayed because the controller is unavailable: %s", error)
                    changed = self._queue.handle_failure(ErrorCode.REQUEST_TIMED_OUT)
                except Exception:  # noqa: BLE001  A bug must not stop ISR changes permanently.
                    _log.exception("Failed to send an AlterPartition request")
                    changed = self._queue.handle_failure(ErrorCode.UNKNOWN_SERVER_ERROR)
                else:
                    changed = self._queue.handle_response(response, self._clock.monotonic())
                for partition in changed:
                    self._notify_waiters(partition)
                if self._queue.has_retries:
                    await asyncio.sleep(RETRY_BACKOFF_S)
        finally:
            self._sender = None
