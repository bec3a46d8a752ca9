"""Decides whether a replica may join the quorum with the metadata log that it has.

| Finding | Result |
|---|---|
| The log is damaged, and there are other voters | The log is backed up and fetched again (`io/damaged_log.py`). |
| The log is damaged, and this is the only voter | The start fails. |
| At startup, the log has diverged from that of most voters (`history.py`) | The log is backed up and fetched again. |
| After startup, the committed log turns out to have diverged from a leader's | The replica stops. |
| The quorum was rebuilt without this voter | The replica does not run until `blumfeld recover rejoin` is run. |
| The quorum was rebuilt, and this is an observer | A running replica stops. At startup, the log is fetched again. |

An operator rebuilds the quorum with `blumfeld recover quorum`.

Invariant: a log that this module discards has been copied to `backups/` first.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, TypeAlias

from blumfeld.cluster.raft.history import HistoryChecker, Verdict
from blumfeld.cluster.raft.io import marker_files
from blumfeld.cluster.raft.io.integrity import DamagedLogError
from blumfeld.cluster.raft.io.recovery import InconsistentLogError
from blumfeld.cluster.raft.quorum_state import CorruptQuorumStateError
from blumfeld.env import paths
from blumfeld.protocol.batch import CorruptBatch
from blumfeld.storage.errors import CorruptLog, StorageError

if TYPE_CHECKING:
    from blumfeld.cluster.raft.core.log_outline import LogOutline
    from blumfeld.cluster.raft.core.messages import Response
    from blumfeld.cluster.raft.core.voters import Endpoint, ReplicaKey, VoterSet
    from blumfeld.cluster.raft.io.network_channel import NetworkChannel
    from blumfeld.cluster.raft.io.storage import RaftStorage
    from blumfeld.cluster.raft.io.threads import Threads
    from blumfeld.cluster.raft.quorum_state import ElectionState
    from blumfeld.env.environment import Env

_log = logging.getLogger(__name__)

_Opened: TypeAlias = "tuple[LogOutline, ElectionState | None]"
_DAMAGE = (InconsistentLogError, CorruptBatch, CorruptLog, CorruptQuorumStateError)
_SUPERSEDED = (
    "the metadata quorum was rebuilt without this controller, so its metadata log in {directory} is outdated."
    " Run `blumfeld recover rejoin --execute` with this node's configuration, then start the node again. That command"
    " keeps the node's partition logs"
)
_REBUILT = (
    "the metadata quorum was rebuilt. Start this node again. At startup, it will back up its old metadata and fetch"
    " the new metadata log"
)
_DIFFERENT = (
    "the active controller has a different metadata history than the log in {directory}: controllers that lost their"
    " disks have formed a new quorum. To back up this node's metadata and join the new quorum, run"
    " `blumfeld recover rejoin`. To keep the old metadata instead, stop all nodes and run `blumfeld recover quorum` on"
    " a controller that still has the old metadata"
)


class HistoryConflictError(StorageError):
    """This replica's metadata log is incompatible with the quorum's. The message states the fix."""


class Admission:
    """Opens a replica's metadata log and checks that it is compatible with the quorum's log.

    Args:
        servers: the configured addresses of other controllers.
        listener: the name of the listener used to connect to voters.
        on_conflict: called with the error when a running replica must stop.
    """

    def __init__(
        self,
        env: Env,
        storage: RaftStorage,
        threads: Threads,
        channel: NetworkChannel,
        *,
        key: ReplicaKey,
        static_voters: VoterSet,
        servers: Sequence[Endpoint],
        listener: str,
        checks_history: bool,
        high_watermark: Callable[[], int],
        on_conflict: Callable[[BaseException], None],
    ) -> None:
        self._env = env
        self._storage = storage
        self._threads = threads
        self._channel = channel
        self._key = key
        self._static_voters = static_voters
        self._servers = servers
        self._listener = listener
        self._checks_history = checks_history
        self._high_watermark = high_watermark
        self._on_conflict = on_conflict
        self._outline: LogOutline
        self._history: HistoryChecker

    async def open(self) -> _Opened:
        """Open the metadata log.

        Raises OSError or HistoryConflictError. If the log is damaged and this replica is the only voter, the error that
        describes the damage is raised.
        """
        opened: _Opened = await self._threads.result_of(self._open_or_heal)
        if not self._checks_history:
            return opened
        self._watch(opened[0])
        log = self._outline
        if log.end_offset == 0 or log.voters.is_only(self._key):
            return opened
        verdict = await self._history.check_quorum(self._other_voters(), self._servers)
        if verdict is Verdict.REBUILT and self._key in log.voters:
            raise await self._threads.result_of(self._mark_superseded)
        if verdict in (Verdict.REBUILT, Verdict.DIVERGED):
            opened = await self._threads.result_of(self._start_over, verdict)
            self._watch(opened[0])
        return opened

    def _watch(self, outline: LogOutline) -> None:
        self._outline = outline
        self._history = HistoryChecker(outline, self._storage.read_batch, self._channel.fetch)
        self._channel.accepts = self._accepts

    def _other_voters(self) -> list[Endpoint]:
        return list(self._outline.voters.peers_of(self._key.id, self._listener).values())

    async def _accepts(self, endpoint: Endpoint, response: Response) -> bool:
        directory = self._storage.directory
        try:
            verdict = await self._history.check_response(endpoint, response, self._high_watermark())
            if verdict is Verdict.REBUILT and self._key in self._outline.voters:
                self._on_conflict(await self._threads.result_of(self._mark_superseded))
            elif verdict is Verdict.REBUILT:
                self._on_conflict(HistoryConflictError(_REBUILT))
            elif verdict is Verdict.DIVERGED:
                self._on_conflict(HistoryConflictError(_DIFFERENT.format(directory=directory)))
        except (OSError, CorruptBatch) as error:
            self._on_conflict(error)
            return False
        return verdict is Verdict.COMPATIBLE

    def _open_or_heal(self) -> _Opened:
        directory = self._storage.directory
        if self._env.disk.exists(paths.join(directory, marker_files.SUPERSEDED)):
            raise HistoryConflictError(_SUPERSEDED.format(directory=directory))
        try:
            return self._storage.open(self._static_voters, self._has_other_voters)
        except _DAMAGE as error:
            from blumfeld.cluster.raft.io.damaged_log import discard_damaged_log

            self._storage.abandon()
            is_discarded = discard_damaged_log(
                self._env,
                directory,
                error,
                node_id=self._key.id,
                static_voters=self._static_voters,
                has_other_servers=bool(self._servers),
            )
            # the fix in its message applies only to topic partitions
            if not is_discarded and isinstance(error, CorruptLog):
                raise DamagedLogError(str(error).partition(": ")[0]) from error
            if not is_discarded:
                raise
        return self._storage.open(self._static_voters)

    def _has_other_voters(self) -> bool:
        from blumfeld.cluster.raft.io.damaged_log import has_other_voters
        from blumfeld.cluster.raft.io.salvage import salvage

        found = salvage(self._env.disk, self._storage.directory)
        return has_other_voters(found, self._key.id, self._static_voters, bool(self._servers))

    def _mark_superseded(self) -> HistoryConflictError:
        """Record on disk that `blumfeld recover quorum` has rebuilt the quorum without this voter.

        The marker file keeps this voter from running. Otherwise the voters of the old quorum could elect their own
        leader while the rebuilt quorum is down.
        """
        directory = self._storage.directory
        self._env.disk.write_file_atomically(paths.join(directory, marker_files.SUPERSEDED), b"")
        return HistoryConflictError(_SUPERSEDED.format(directory=directory))

    def _start_over(self, verdict: Verdict) -> _Opened:
        from blumfeld.cluster.raft.io import backups

        directory = self._storage.directory
        self._storage.close()
        backup = backups.back_up(self._env, directory, verdict.value)
        backups.clear(self._env.disk, directory)
        if verdict is Verdict.REBUILT:
            _log.warning("The metadata quorum was rebuilt. This node's metadata log was moved to %s", backup)
        else:
            _log.error(
                "The active controller has a different metadata history: controllers that lost their disks have formed"
                " a new quorum. This node's metadata log was moved to %s. The logs of topics that are missing from the"
                " new metadata are kept as -stray directories. To restore the old metadata and its topics, stop all"
                " nodes and run `blumfeld recover quorum --metadata %s` on a controller",
                backup,
                backup,
            )
        return self._storage.open(self._static_voters)
