"""Which brokers are in touch with the active controller: soft state, never written down.

Owns one session per broker that has sent heartbeats to this controller. Must never know the network: others report
contact (`touch`), evidence that a process is gone (`shorten`) and time in which this process itself stood still
(`forgive`).

Invariants
- A session belongs to one broker epoch; another incarnation of the broker starts without one.
- There is one deadline to wait for, the earliest; no timer per broker.
- The broker of this very process never times out: where it stands still, so do we. Nor does a former incarnation of
  it keep it out after a restart: that one is gone for certain.
- A shortened session is valid no more for keeping another incarnation out, since its process is known to be gone.
- A broker is in touch only by its own heartbeats to this very controller, while the connection that carried the last
  one stands: a session inherited from the controller before proves nothing but that the broker was alive then.
- A process that has served as a broker is superseded once a later process has served under the same id.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.cluster.log_ends import decode_log_ends

if TYPE_CHECKING:
    from collections.abc import Mapping

    from blumfeld.cluster.log_ends import LogEnd, PartitionKey
    from blumfeld.cluster.metadata.cluster import ClusterImage

UNREACHABLE_TIMEOUT_S: Final = 0.1
"""How long a broker whose process seems gone may take to show that it is not."""


OVER: Final = float("-inf")
"""The deadline of a session that nothing prolongs."""

REMEMBERED_INCARNATIONS: Final = 16
"""How many processes are remembered for each broker id."""


class BrokerSession:
    """One broker in touch. `metadata_offset`: the last offset it has applied; offsets are -1 where nothing is known."""

    __slots__ = (
        "broker_epoch",
        "controlled_shutdown_offset",
        "deadline",
        "in_touch",
        "log_ends",
        "metadata_offset",
        "new_until",
        "report",
        "stop_requested_at",
        "unreachable",
    )

    def __init__(self, broker_epoch: int, deadline: float) -> None:
        self.broker_epoch = broker_epoch
        self.deadline = deadline
        self.new_until: float | None = deadline
        """The session is new for its first timeout. None once a heartbeat has arrived after that."""
        self.metadata_offset = -1
        self.controlled_shutdown_offset = -1
        self.stop_requested_at: float | None = None
        """When the broker first asked to shut down."""
        self.in_touch = False
        self.unreachable = False
        self.report: bytes | None = b""
        """The log end report in the last heartbeat."""
        self.log_ends: Mapping[PartitionKey, LogEnd] | None = {}
        """The decoded report; None if the broker sends no reports."""

    @property
    def is_shutting_down(self) -> bool:
        return self.controlled_shutdown_offset >= 0


class BrokerSessions:
    """Sessions by broker id.

    Args:
        timeout_s: how long a broker may be silent.
        own_id: this node.
    """

    def __init__(self, timeout_s: float, own_id: int) -> None:
        self._timeout_s = timeout_s
        self._own_id = own_id
        self._sessions: dict[int, BrokerSession] = {}
        self._incarnations: dict[int, list[bytes]] = {}
        self.revision = 0
        """Increases with every piece of news that may allow a partition to change although no broker has changed."""

    def start(self, cluster: ClusterImage, now: float) -> None:
        """A controller takes over: every unfenced broker gets a fresh session, but the one of this process."""
        self._sessions = {
            broker.id: BrokerSession(broker.epoch, now + self._timeout_s)
            for broker in cluster.brokers.values()
            if not broker.fenced and broker.id != self._own_id
        }
        for broker in cluster.brokers.values():
            if not broker.fenced:
                self.note_serving(broker.id, broker.incarnation_id)

    def clear(self) -> None:
        self._sessions.clear()

    def get(self, broker_id: int) -> BrokerSession | None:
        return self._sessions.get(broker_id)

    def touch(self, broker_id: int, broker_epoch: int, now: float) -> BrokerSession:
        """The broker was heard of just now."""
        session = self._sessions.get(broker_id)
        if session is None or session.broker_epoch != broker_epoch:
            session = self._sessions[broker_id] = BrokerSession(broker_epoch, now + self._timeout_s)
        if session.new_until is not None and now >= session.new_until:
            session.new_until = None
            self.revision += 1
        if not self.is_alive(broker_id, now):
            self.revision += 1
        session.deadline = now + self._timeout_s
        session.unreachable = False
        session.in_touch = True
        return session

    def note_report(self, session: BrokerSession, report: bytes | None) -> None:
        """Store the log end report of a heartbeat; None if the heartbeat had none."""
        if report == session.report:
            return
        before, after = session.log_ends, None if report is None else decode_log_ends(report)
        session.report, session.log_ends = None if after is None else report, after
        if after is None or before is None or not after.items() <= before.items():
            self.revision += 1

    def log_ends(self, broker_id: int, broker_epoch: int) -> Mapping[PartitionKey, LogEnd] | None:
        """Return the log ends that a broker has reported so far, or None if it sends no reports."""
        session = self._sessions.get(broker_id)
        return session.log_ends if session is not None and session.broker_epoch == broker_epoch else {}

    def note_serving(self, broker_id: int, incarnation_id: bytes) -> None:
        """Remember that a process serves clients under this broker id."""
        incarnations = self._incarnations.setdefault(broker_id, [])
        if incarnation_id not in incarnations[-1:]:
            incarnations[:] = [*incarnations[1 - REMEMBERED_INCARNATIONS :], incarnation_id]

    def is_superseded(self, broker_id: int, incarnation_id: bytes) -> bool:
        """Return whether this process has served under the broker id, and another process has done so since."""
        return incarnation_id in self._incarnations.get(broker_id, ())[:-1]

    def is_new(self, broker_id: int) -> bool:
        """Return whether the broker has been sending heartbeats to this controller for less than a session timeout."""
        session = self._sessions.get(broker_id)
        return session is None or session.new_until is not None

    def is_alive(self, broker_id: int, now: float) -> bool:
        """Return whether the broker's heartbeats are arriving.

        Brokers that fail together are fenced one after the other, so a session that is half over does not count.
        """
        session = self._sessions.get(broker_id)
        return (
            session is not None
            and session.in_touch
            and not session.unreachable
            and session.deadline - now > self._timeout_s / 2
        )

    def out_of_touch(self, broker_id: int) -> None:
        """The connection that carried the broker's heartbeats is gone. That shortens nothing."""
        session = self._sessions.get(broker_id)
        if session is not None:
            session.in_touch = False

    def is_in_touch(self, broker_id: int) -> bool:
        """Whether the broker has been heard of over a connection that still stands."""
        session = self._sessions.get(broker_id)
        return session is not None and session.in_touch

    def give_up(self, broker_id: int, broker_epoch: int) -> None:
        """The broker is being fenced; only its own heartbeat can change that."""
        self._sessions[broker_id] = BrokerSession(broker_epoch, OVER)

    def remove(self, broker_id: int) -> None:
        self._sessions.pop(broker_id, None)

    def is_valid(self, broker_id: int, broker_epoch: int, now: float) -> bool:
        """Whether that incarnation of the broker must be taken for alive."""
        session = self._sessions.get(broker_id)
        return (
            session is not None
            and session.broker_epoch == broker_epoch
            and not session.unreachable
            and now < session.deadline
        )

    def shorten(self, broker_id: int, now: float) -> bool:
        """Positive evidence that the broker's process is gone: it has a tenth of a second left to be heard of."""
        session = self._sessions.get(broker_id)
        if session is None:
            return False
        session.unreachable = True
        session.deadline = min(session.deadline, now + UNREACHABLE_TIMEOUT_S)
        return True

    def forgive(self, seconds: float) -> None:
        """This process did not run for so long: nobody could have been heard."""
        for session in self._sessions.values():
            session.deadline += seconds

    def expired(self, now: float) -> list[int]:
        """Brokers whose session has run out, the longest silent first."""
        late = [
            (session.deadline, broker_id)
            for broker_id, session in self._sessions.items()
            if session.deadline <= now and broker_id != self._own_id
        ]
        return [broker_id for _, broker_id in sorted(late)]

    def next_deadline(self) -> float | None:
        """When the next session runs out unless its broker is heard of; None without sessions."""
        deadlines = (session.deadline for broker_id, session in self._sessions.items() if broker_id != self._own_id)
        return min(deadlines, default=None)

    def lowest_active_offset(self, cluster: ClusterImage) -> int | None:
        """The lowest metadata offset applied by an active broker, as far as known; None without active brokers."""
        offsets = [
            -1 if (session := self._sessions.get(broker.id)) is None else session.metadata_offset
            for broker in cluster.brokers.values()
            if broker.active
        ]
        return min(offsets, default=None)
