"""Performs the log, disk and network actions (effects) that the Raft state machine requests.

The executor makes no decisions. It posts the result of each action as an event, and runs blocking disk operations in a
thread.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from blumfeld.cluster.raft.core.events import (
    AbandonSnapshot,
    AdvanceLogStart,
    AppendEpochStart,
    AppendFetched,
    AppendRecords,
    AppendVoters,
    CleanLog,
    Effect,
    Event,
    Flush,
    Flushed,
    HighWatermark,
    InstallSnapshot,
    LeaderChanged,
    LogWarning,
    Reply,
    ReplyWithRecords,
    ReplyWithSnapshot,
    ResetLog,
    Send,
    SnapshotInstalled,
    SnapshotRejected,
    Truncate,
    WriteSnapshotPart,
)
from blumfeld.cluster.raft.io.batches import data_batch
from blumfeld.cluster.raft.io.checkpoint import Checkpoint
from blumfeld.protocol.batch import CorruptBatch
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core.raft_client import RaftCore
    from blumfeld.cluster.raft.io.delivery import Delivery
    from blumfeld.cluster.raft.io.network_channel import NetworkChannel
    from blumfeld.cluster.raft.io.storage import RaftStorage
    from blumfeld.env.clock import Clock
    from blumfeld.storage.log.results import ReadResult

_log = logging.getLogger("blumfeld.cluster.raft.carrying")

InThread = Callable[..., None]
"""A function `in_thread(work, *arguments, then=…)` that runs `work` in a thread and passes its result to `then`.

`then` is called on the event loop.
"""


class EffectExecutor:
    """Performs the I/O actions (effects) that the Raft state machine of one replica requests.

    Args:
        post: receives the events that report the results.
        in_thread: runs blocking work; see `InThread`.
        on_bytes: called with the number of committed bytes after each delivery to the listeners.
    """

    def __init__(
        self,
        core: RaftCore,
        storage: RaftStorage,
        delivery: Delivery,
        channel: NetworkChannel,
        clock: Clock,
        *,
        post: Callable[[Event], None],
        in_thread: InThread,
        on_bytes: Callable[[int], None],
    ) -> None:
        self.core = core
        self.storage = storage
        self.delivery = delivery
        self.channel = channel
        self._clock = clock
        self._post = post
        self._in_thread = in_thread
        self._on_bytes = on_bytes

    def execute(self, effect: Effect) -> None:
        """Perform one action that the Raft state machine requested. A disk failure raises OSError."""
        _ACTIONS[type(effect)](self, effect)

    def deliver(self) -> None:
        """Deliver the committed batches of the metadata log to the Raft listeners, up to the high watermark."""
        self._on_bytes(self.delivery.deliver(self.storage.log, self.core.log, self.core.high_watermark))

    # --- Log ---

    def _append_records(self, effect: AppendRecords) -> None:
        data = data_batch(effect.batch, effect.payload, timestamp_ms=self._clock.time_ms())
        self.storage.append(data, effect.batch)

    def _append_epoch_start(self, effect: AppendEpochStart) -> None:
        self.storage.append_epoch_start(effect)

    def _append_voters(self, effect: AppendVoters) -> None:
        self.storage.append_voters(effect)

    def _append_fetched(self, effect: AppendFetched) -> None:
        self.storage.append_fetched(effect)

    def _truncate(self, effect: Truncate) -> None:
        _log.info("Truncating the metadata log to offset %d, where it diverges from the leader's log", effect.offset)
        self.storage.truncate(effect.offset)

    def _reset_log(self, effect: ResetLog) -> None:
        _log.info("Resetting the metadata log to snapshot %s", effect.id)
        self.storage.reset(effect.id)

    def _advance_log_start(self, effect: AdvanceLogStart) -> None:
        self.storage.advance_start(effect)
        self._in_thread(self.storage.empty_trash)

    def _flush(self, effect: Flush) -> None:
        flushed = Flushed(effect.generation, effect.up_to)
        self._in_thread(self.storage.flush, effect.up_to, then=lambda _: self._post(flushed))

    def _high_watermark(self, effect: HighWatermark) -> None:
        self.storage.log.update_high_watermark(effect.offset)
        self.deliver()

    # --- Requests and responses ---

    def _send(self, effect: Send) -> None:
        self.channel.send(effect)

    def _reply(self, effect: Reply) -> None:
        effect.token(effect.response)

    def _reply_with_records(self, effect: ReplyWithRecords) -> None:
        def respond(result: ReadResult) -> None:
            if result.error:
                effect.token(effect.response._replace(error=result.error))
            else:
                effect.token(effect.response._replace(records=result.records))

        def read_verified() -> ReadResult | None:
            read = result if result.blocking_read is None else result.blocking_read()
            return read if self.storage.verify(effect.offset) else None

        def respond_if_intact(read: ReadResult | None) -> None:
            if read is not None:
                respond(read)
            elif (snapshot := self.core.log.latest_snapshot) is not None:
                self._post(CleanLog(snapshot))  # The replica's next fetch is answered with this snapshot.
                effect.token(effect.response)

        result = self.storage.log.read(effect.offset, effect.max_bytes)
        if not self.storage.is_verified(effect.offset):
            self._in_thread(read_verified, then=respond_if_intact)
        elif result.blocking_read is None:
            respond(result)
        else:
            self._in_thread(result.blocking_read, then=respond)

    def _reply_with_snapshot(self, effect: ReplyWithSnapshot) -> None:
        def respond(part: tuple[int, Any] | None) -> None:
            response = effect.response
            if part is None:
                response = response._replace(error=ErrorCode.SNAPSHOT_NOT_FOUND, id=None)
            elif effect.position >= part[0]:
                response = response._replace(error=ErrorCode.POSITION_OUT_OF_RANGE)
            else:
                response = response._replace(size=part[0], data=part[1])
            effect.token(response)

        self._in_thread(self.storage.read_snapshot, effect.id, effect.position, effect.max_bytes, then=respond)

    def _leader_changed(self, effect: LeaderChanged) -> None:
        leader_id, epoch = effect.leader
        _log.info(
            "Metadata quorum epoch %d: %s",
            epoch,
            "no leader is known" if leader_id is None else f"node {leader_id} is the leader",
        )
        self.delivery.leader_changed(effect)

    def _log_warning(self, effect: LogWarning) -> None:
        _log.warning("%s", effect.text)

    # --- Snapshots ---

    def _write_part(self, effect: WriteSnapshotPart) -> None:
        self.storage.write_snapshot_part(effect.id, effect.position, effect.data)

    def _install(self, effect: InstallSnapshot) -> None:
        def installed(snapshot: Checkpoint | None) -> None:
            if snapshot is None:
                self._post(SnapshotRejected(effect.id))
            else:
                self._post(SnapshotInstalled(effect.id, *snapshot.info))

        self._in_thread(self._check_and_install, effect, then=installed)

    def _check_and_install(self, effect: InstallSnapshot) -> Checkpoint | None:
        try:
            return self.storage.install_snapshot(effect.id)
        except CorruptBatch as error:
            _log.warning("Snapshot %s from the leader is corrupt: %s", effect.id, error)
            self.storage.abandon_snapshot(effect.id)
            return None

    def _abandon(self, effect: AbandonSnapshot) -> None:
        self.storage.abandon_snapshot(effect.id)


_ACTIONS: dict[type, Callable[[EffectExecutor, Any], None]] = {
    AppendRecords: EffectExecutor._append_records,
    AppendEpochStart: EffectExecutor._append_epoch_start,
    AppendVoters: EffectExecutor._append_voters,
    AppendFetched: EffectExecutor._append_fetched,
    Truncate: EffectExecutor._truncate,
    ResetLog: EffectExecutor._reset_log,
    AdvanceLogStart: EffectExecutor._advance_log_start,
    Flush: EffectExecutor._flush,
    HighWatermark: EffectExecutor._high_watermark,
    Send: EffectExecutor._send,
    Reply: EffectExecutor._reply,
    ReplyWithRecords: EffectExecutor._reply_with_records,
    ReplyWithSnapshot: EffectExecutor._reply_with_snapshot,
    LeaderChanged: EffectExecutor._leader_changed,
    LogWarning: EffectExecutor._log_warning,
    WriteSnapshotPart: EffectExecutor._write_part,
    InstallSnapshot: EffectExecutor._install,
    AbandonSnapshot: EffectExecutor._abandon,
}
