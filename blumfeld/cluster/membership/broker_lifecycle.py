"""A broker's life in the eyes of the controller: registration, heartbeats, fencing, controlled shutdown (KIP-631).

Owns the broker's state and incarnation, and the one task that talks to the controller about them.

    NOT_RUNNING ──start──> STARTING ──caught up──> RECOVERY ──ready, unfenced──> RUNNING
        any of them ──controlled_shutdown──> PENDING_CONTROLLED_SHUTDOWN ──released, or nobody left to──> SHUTTING_DOWN

Invariants
- One incarnation id per process; one registration per incarnation, repeated until the controller accepts it.
- DUPLICATE_BROKER_REGISTRATION is waited out: an earlier incarnation's session is still alive at the controller.
- A broker whose epoch the controller does not know (any more) registers again, as the same incarnation: a late
  request of its predecessor may have come after its own. (Apache Kafka's brokers stay outside then.) Where that is
  refused it has no broker epoch, and so fetches nothing, until it is taken back.
- A broker is superseded when the metadata shows a later registration of another process under its id; while it is
  still starting, only once that process is unfenced. It never registers again: its logs lack what its successor
  acknowledged. Because a rejected heartbeat does not tell a successor from an unregistration, a broker that has caught
  up waits for the metadata before it registers again.
- A process that was frozen for longer than a session may have been replaced, so it accepts no writes until the
  controller has accepted a new heartbeat. An unreachable controller alone does not stop writes.
- Unfencing is asked for only when the broker is ready and has applied the metadata up to its own registration.
- A heartbeat leaves at least each broker.heartbeat.interval.ms, at once when something changed, and reports the
  metadata offset applied at that moment.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.cluster.log_ends import LOG_ENDS_TAG
from blumfeld.cluster.membership.controller_channel import ControllerUnavailable, NoController
from blumfeld.concurrency.backoff import Backoff
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest, BrokerHeartbeatResponse
from blumfeld.protocol.messages.broker_registration import BrokerRegistrationRequest, BrokerRegistrationResponse

if TYPE_CHECKING:
    from blumfeld.cluster.membership.controller_channel import ControllerChannel
    from blumfeld.cluster.metadata.cluster import BrokerRegistration, ClusterImage, Endpoint, VersionRange
    from blumfeld.config.sources import Config
    from blumfeld.env.environment import Env

_log = logging.getLogger("blumfeld.cluster.lifecycle")

FIRST_RETRY_S: Final = 0.05
LAST_RETRY_S: Final = 1.0
SHUTDOWN_HEARTBEAT_S: Final = 0.05
"""While the controller moves our leaderships away, it is asked this often whether it is done."""
FATAL: Final = frozenset(
    {
        ErrorCode.INCONSISTENT_CLUSTER_ID,
        ErrorCode.UNSUPPORTED_VERSION,
        ErrorCode.INVALID_REGISTRATION,
        ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    }
)
"""Registrations that trying again will not mend."""
FORGOTTEN: Final = frozenset({ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED})
"""Heartbeats of a broker that the controller does not know under this epoch."""


class State(Enum):
    """Where in its life the broker is."""

    NOT_RUNNING = auto()
    STARTING = auto()
    RECOVERY = auto()
    RUNNING = auto()
    PENDING_CONTROLLED_SHUTDOWN = auto()
    SHUTTING_DOWN = auto()


class Identity(NamedTuple):
    """What a broker registers with, beside its listeners. `log_directories`: ids. `previous_broker_epoch`: −1 unless it
    stopped cleanly."""

    node_id: int
    cluster_id: str
    features: Mapping[str, VersionRange]
    log_directories: Sequence[bytes]
    rack: str | None = None
    previous_broker_epoch: int = -1


class RegistrationRefused(Exception):
    """The controller will never accept this broker as it is."""


class BrokerLifecycle:
    """The life of one broker.

    Args:
        env: clock and entropy.
        identity: what it registers with.
        channel: the way to the controller.
        config: broker.heartbeat.interval.ms, broker.session.timeout.ms, initial.broker.registration.timeout.ms.
        metadata_offset: the offset of the last metadata record applied here.
        on_registered: called with the broker epoch; with −1 where the controller does not take this broker back.
        offline_directories: ids of log directories that failed since the start.
        cordoned_directories: ids of those that take no new replicas; None where the metadata can't say it.
        log_ends: returns the report on leaderless partitions (`cluster/log_ends.py`); None: this broker sends no
        reports.
        on_superseded: called once, with an error message, when another process has taken over this broker's id.
    """

    def __init__(
        self,
        env: Env,
        identity: Identity,
        channel: ControllerChannel,
        config: Config,
        *,
        metadata_offset: Callable[[], int],
        on_registered: Callable[[int], None],
        offline_directories: Callable[[], list[bytes]] = list,
        cordoned_directories: Callable[[], list[bytes] | None] = lambda: None,
        log_ends: Callable[[], bytes] | None = None,
        on_superseded: Callable[[str], None] = _log.error,
    ) -> None:
        self.state = State.NOT_RUNNING
        self.broker_epoch = -1
        self.incarnation_id = env.entropy.uuid()
        self.is_fenced = True
        self.refusal = ""
        """What the controller said last to a registration that it may accept later."""
        self._clock = env.clock
        self._identity = identity
        self._listeners: Sequence[Endpoint] = ()
        self._answered_at = 0.0
        self._channel = channel
        self._interval_s = config.int("broker.heartbeat.interval.ms") / 1000
        self._registration_timeout_s = config.int("initial.broker.registration.timeout.ms") / 1000
        self._metadata_offset = metadata_offset
        self._on_registered = on_registered
        self._offline_directories = offline_directories
        self._cordoned_directories = cordoned_directories
        self._log_ends = log_ends
        self._on_superseded = on_superseded
        self._listed: BrokerRegistration | None = None
        """The registration of this broker id in the latest metadata."""
        self._last_epoch = -1
        """The latest broker epoch of this process, also while `broker_epoch` is -1."""
        self._has_caught_up = False
        self._is_superseded = False
        self._lease_s = max(config.int("broker.session.timeout.ms") / 1000, 3 * self._interval_s)
        self._lease_end = 0.0
        """Until this time, no other process can have replaced this one because it was frozen."""
        self._is_only_controller = True
        self._has_new_listeners = False
        self._ready = False
        self._released = False
        self._wake = asyncio.Event()
        self._moved = asyncio.Condition()
        self._task: asyncio.Task[None] | None = None

    # --- what the broker says ----------------------------------------------------------------------------------

    def start(self, listeners: Sequence[Endpoint]) -> None:
        """Register with these listeners, as others are to reach them, then send heartbeats until `stop`."""
        assert self.state is State.NOT_RUNNING
        self._listeners = listeners
        self.state = State.STARTING
        self._task = asyncio.get_running_loop().create_task(self._live())

    def update_listeners(self, listeners: Sequence[Endpoint]) -> None:
        """Amend the registration with new listeners. A broker that is still starting stays fenced until then."""
        self._listeners = listeners
        self._has_new_listeners = True
        self._wake.set()

    def check_superseded(self, cluster: ClusterImage) -> bool:
        """Return whether another process has taken over this broker's id. Call it before metadata is applied.

        A superseded broker must not apply that metadata: it would lead the partitions of its successor.
        """
        self._listed = cluster.brokers.get(self._identity.node_id)
        self._is_only_controller = cluster.controllers.keys() <= {self._identity.node_id}
        return self._notice_successor()

    def may_accept_writes(self) -> bool:
        """Return False if this process is superseded, or was frozen for so long that it may be."""
        return not self._is_superseded and (self._is_only_controller or self._clock.monotonic() < self._lease_end)

    def _notice_successor(self) -> bool:
        listed = self._listed
        if self._is_superseded or listed is None or self._last_epoch < 0:
            return self._is_superseded
        if listed.incarnation_id == self.incarnation_id or listed.epoch < self._last_epoch:
            return False
        if listed.fenced and not self._has_caught_up:
            return False  # this may be a late request of a dead predecessor
        self._is_superseded = True
        self.state = State.SHUTTING_DOWN
        self.is_fenced = True
        self._wake.set()
        addresses = ", ".join(f"{endpoint.host}:{endpoint.port}" for endpoint in listed.listeners.values())
        self._on_superseded(
            f"Another process ({addresses}) has registered as broker {listed.id}, so this process is fenced and stops."
            " Run only one process per node.id. Do not restart this one from its data directory: its logs lack the"
            " records that the other process has acknowledged."
        )
        return True

    def metadata_applied(self, offset: int) -> None:
        """More metadata is applied here: a heartbeat may be worth sending now."""
        waiting = self.state is State.STARTING or (self.is_fenced and self._ready)
        if waiting and 0 <= self.broker_epoch <= offset:
            self._wake.set()

    def hurry(self) -> None:
        """Somebody waits to hear of us: send a heartbeat now, not when the next regular one is due."""
        if self.state is State.RUNNING:
            self._wake.set()

    def ready(self) -> None:
        """The broker can serve: ask to be unfenced."""
        self._ready = True
        self._wake.set()

    async def caught_up(self) -> None:
        """Return when the metadata is applied up to our own registration.

        Raises RegistrationRefused, and ControllerUnavailable when initial.broker.registration.timeout.ms is over.
        """
        await self._until(lambda: self.state not in (State.NOT_RUNNING, State.STARTING) and not self._is_superseded)

    async def unfenced(self) -> None:
        """Return when the controller lets clients come to us. Raises as `caught_up`."""
        await self._until(lambda: not self.is_fenced)

    @property
    def unanswered_s(self) -> float:
        """For how long the controller has answered no heartbeat, while this broker leaves."""
        return self._clock.monotonic() - self._answered_at

    async def controlled_shutdown(self, timeout_s: float) -> bool:
        """Have our leaderships moved away; False where that was not done in time. Heartbeats end either way."""
        if self._task is None or self._task.done() or self.broker_epoch < 0 or self._is_superseded:
            await self.stop()
            return False
        self.state = State.PENDING_CONTROLLED_SHUTDOWN
        self._answered_at = self._clock.monotonic()
        self._wake.set()
        try:
            async with asyncio.timeout(timeout_s):
                await self._until(lambda: self.state is State.SHUTTING_DOWN)
        except TimeoutError:
            _log.warning("no controlled shutdown within %g s: leaving without", timeout_s)
        except (RegistrationRefused, ControllerUnavailable):
            pass
        released = self._released
        await self.stop()
        return released

    async def stop(self) -> None:
        """Send no more heartbeats."""
        self.state = State.SHUTTING_DOWN
        if self._task is not None and not self._task.done():
            self._task.cancel()
            await asyncio.wait([self._task])

    async def _until(self, reached: Callable[[], bool]) -> None:
        """Wait for a state; what ended the task ends the waiting."""
        assert self._task is not None, "start it first"
        async with self._moved:
            while not reached():
                if self._task.done():
                    self._task.result()
                    raise ControllerUnavailable("the broker's lifecycle has ended")
                await self._moved.wait()

    # --- what it tells the controller --------------------------------------------------------------------------

    async def _live(self) -> None:
        try:
            await self._register()
            while self.state is not State.SHUTTING_DOWN:
                try:
                    delay_s = await self._heartbeat()
                except Exception:  # noqa: BLE001  a defect of ours must not make this broker dead to the others
                    _log.exception("a heartbeat failed")
                    delay_s = min(self._interval_s, LAST_RETRY_S)
                if delay_s > 0:
                    await self._sleep(delay_s)
        finally:
            asyncio.get_running_loop().call_soon(self._spread_the_end)

    def _spread_the_end(self) -> None:
        self._announcing = asyncio.get_running_loop().create_task(self._announce())

    async def _announce(self) -> None:
        async with self._moved:
            self._moved.notify_all()

    async def _sleep(self, seconds: float) -> None:
        try:
            async with asyncio.timeout(seconds):
                await self._wake.wait()
        except TimeoutError:
            pass
        self._wake.clear()

    async def _register(self) -> None:
        deadline = self._clock.monotonic() + self._registration_timeout_s
        request = self._registration()
        backoff = Backoff(FIRST_RETRY_S, LAST_RETRY_S)
        while not self._is_superseded:
            remaining_ms = (deadline - self._clock.monotonic()) * 1000
            response: BrokerRegistrationResponse = await self._channel.send(request, timeout_ms=max(remaining_ms, 1.0))
            error = ErrorCode(response.error_code)
            if error is ErrorCode.NONE:
                self.broker_epoch = self._last_epoch = response.broker_epoch
                self.refusal = ""
                _log.info("registered as broker %d, epoch %d", self._identity.node_id, self.broker_epoch)
                self._on_registered(self.broker_epoch)
                return
            if self.broker_epoch >= 0:  # as a rule another process has its place
                self.broker_epoch = -1
                self._on_registered(-1)
            if error in FATAL:
                raise RegistrationRefused(f"the controller refuses this broker: {error.name}: {error.text}")
            if self._clock.monotonic() + backoff.next_delay_s() >= deadline:
                raise ControllerUnavailable(
                    f"no registration within initial.broker.registration.timeout.ms: {error.name}"
                )
            _log.info("registration waits: %s", error.name)
            self.refusal = f"{error.name}: {error.text}"
            await asyncio.sleep(backoff.delay_s)

    def _registration(self) -> BrokerRegistrationRequest:
        identity = self._identity
        return BrokerRegistrationRequest(
            broker_id=identity.node_id,
            cluster_id=identity.cluster_id,
            incarnation_id=self.incarnation_id,
            listeners=[
                BrokerRegistrationRequest.Listener(
                    name=e.name, host=e.host, port=e.port, security_protocol=e.security_protocol
                )
                for e in self._listeners
            ],
            features=[
                BrokerRegistrationRequest.Feature(name=name, min_supported_version=r.low, max_supported_version=r.high)
                for name, r in identity.features.items()
            ],
            rack=identity.rack,
            log_dirs=list(identity.log_directories),
            previous_broker_epoch=identity.previous_broker_epoch,
        )

    async def _heartbeat(self) -> float:
        """One heartbeat; returns how long to wait for the next one."""
        offset = self._metadata_offset()
        if self.state is State.STARTING and offset < self.broker_epoch:
            return self._interval_s  # `metadata_applied` wakes us
        leaving = self.state is State.PENDING_CONTROLLED_SHUTDOWN
        is_ready = self._ready and not (self._has_new_listeners and self.state is State.RECOVERY)
        request = BrokerHeartbeatRequest(
            broker_id=self._identity.node_id,
            broker_epoch=self.broker_epoch,
            current_metadata_offset=offset,
            want_fence=not is_ready,
            want_shut_down=leaving,
            offline_log_dirs=self._offline_directories(),
            cordoned_log_dirs=None if self.state is State.STARTING else self._cordoned_directories(),
        )
        if self._log_ends is not None:
            request.unknown_tagged_fields = {LOG_ENDS_TAG: self._log_ends() if self._ready else b""}
        sent_at = self._clock.monotonic()
        try:
            response: BrokerHeartbeatResponse = await self._channel.send(
                request, timeout_ms=self._interval_s * 1000, while_possible=leaving
            )
        except NoController:
            await self._shut_down()
            return 0.0
        except ControllerUnavailable as error:
            _log.info("no heartbeat: %s", error)
            self._extend_unbroken_lease(sent_at)
            return 0.0
        self._answered_at = self._clock.monotonic()
        if response.error_code != ErrorCode.NONE:
            _log.warning("heartbeat refused: %s", ErrorCode(response.error_code).name)
            if response.error_code not in FORGOTTEN:
                self._extend_unbroken_lease(sent_at)
            elif not leaving and self._may_register_again():
                return await self._register_again()
            return min(self._interval_s, LAST_RETRY_S)
        self._lease_end = sent_at + self._lease_s
        delay_s = await self._heed(response, leaving)
        if self._clock.monotonic() >= self._lease_end:
            return 0.0  # the process was frozen while it waited for this response
        if self._has_new_listeners and not leaving and not self._is_superseded:
            return 0.0 if await self._amend_registration() else min(delay_s, LAST_RETRY_S)
        return delay_s

    def _extend_unbroken_lease(self, sent_at: float) -> None:
        """Keep accepting writes although a heartbeat failed, unless the process was frozen before it."""
        if sent_at < self._lease_end:
            self._lease_end = sent_at + self._lease_s

    def _may_register_again(self) -> bool:
        """Return False for a superseded broker, and while the metadata does not yet show why a heartbeat failed."""
        is_still_listed = self._listed is not None and self._listed.epoch == self.broker_epoch
        return not self._notice_successor() and not (is_still_listed and self._has_caught_up)

    async def _amend_registration(self) -> bool:
        """Register the new listeners and return whether that succeeded.

        This runs only right after an accepted heartbeat, so that a superseded process cannot take its id back with it.
        """
        listeners = self._listeners
        try:
            response: BrokerRegistrationResponse = await self._channel.send(
                self._registration(), timeout_ms=self._interval_s * 1000
            )
        except ControllerUnavailable as error:
            _log.info("New listeners are not registered yet: %s", error)
            return False
        if response.error_code != ErrorCode.NONE:
            _log.warning("The controller rejected the new listeners: %s", ErrorCode(response.error_code).name)
            return False
        self._has_new_listeners = self._listeners is not listeners
        return True

    async def _register_again(self) -> float:
        """Come back under a new broker epoch. A broker that serves does not stop because that takes long."""
        try:
            await self._register()
        except (ControllerUnavailable, RegistrationRefused) as error:
            _log.error("this broker is not registered any more, and cannot be: %s", error)
            return LAST_RETRY_S
        return 0.0

    async def _shut_down(self) -> None:
        """Without a word: there is no controller that could take our leaderships away."""
        async with self._moved:
            self.state = State.SHUTTING_DOWN
            self._moved.notify_all()

    async def _heed(self, response: BrokerHeartbeatResponse, leaving: bool) -> float:
        if self._is_superseded:
            return 0.0
        async with self._moved:
            if self.state is State.STARTING and response.is_caught_up:
                self.state = State.RECOVERY
                self._has_caught_up = True
            if not response.is_fenced and self.state is State.RECOVERY:
                self.state = State.RUNNING
            if response.is_fenced != self.is_fenced:
                _log.info("fenced by the controller" if response.is_fenced else "unfenced")
            self.is_fenced = response.is_fenced
            if leaving and response.should_shut_down:
                self.state = State.SHUTTING_DOWN
                self._released = True
            self._moved.notify_all()
        return SHUTDOWN_HEARTBEAT_S if leaving else self._interval_s
