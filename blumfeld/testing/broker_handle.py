"""Start, kill, pause and stop one broker process of a `Cluster`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from blumfeld.control.client import Control, ControlError
from blumfeld.env.unpatched import real_files
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.testing.faults import broker_events

if TYPE_CHECKING:
    from blumfeld.node.ready_file import ReadyBroker
    from blumfeld.testing.faults.disk import Disk

START_TIMEOUT_S = 60.0


class BrokerOwner:
    """The cluster's part in the life cycle of a broker. A broker without a cluster uses this class as it is."""

    def before_start(self) -> None:
        """Prepare for the start of a single broker that is not running."""

    def on_restarting(self, broker: BrokerHandle) -> None:
        """Note that a broker has begun to start again."""

    def on_restarted(self, broker: BrokerHandle) -> None:
        """Set up a broker that is ready again."""

    def before_outage(self) -> None:
        """Prepare for a broker's stop, kill or pause."""

    def before_resume(self) -> None:
        """Prepare for a paused broker to serve again."""


class BrokerHandle:
    """One broker process of a cluster, available as `cluster.brokers[node_id]`.

    Attributes:
        id: The broker's node ID.
        process: The underlying child process.
        is_paused: Whether the process is suspended by `pause`.
    """

    def __init__(
        self,
        node_id: int,
        process: BrokerProcess,
        environment: Callable[[], Mapping[str, str]] | None = None,
        owner: BrokerOwner | None = None,
    ) -> None:
        self.id = node_id
        self.process = process
        self._environment = environment
        self.is_paused = False
        self._is_starting = False
        self._ready: ReadyBroker | None = None
        self._control: str | None = None
        self._metrics: str | None = None
        self._owner = owner or BrokerOwner()
        self._has_restarted = False

    @real_files()
    def start(self) -> None:
        """Start the process without waiting for it. Call `wait_ready` to wait until it serves clients."""
        if not self.is_running:
            self._owner.before_start()
        self._launch()

    def _launch(self) -> None:
        self._has_restarted = self._ready is not None
        if self._has_restarted:
            self._owner.on_restarting(self)
        self.process.start(self._environment() if self._environment else None)
        self.is_paused = False
        self._is_starting = True

    def wait_ready(self, timeout_s: float = START_TIMEOUT_S) -> None:
        """Wait until the broker accepts produce requests and group joins.

        Args:
            timeout_s: The maximum time to wait, in seconds.

        Raises:
            StartFailed: If the broker exits or is not ready in time. The message includes the end of its log.
        """
        ready = self.process.wait_ready(timeout_s)
        self._is_starting = False
        self._ready = ready.brokers[0]
        self._control = ready.control.get(str(self.id))
        self._metrics = ready.metrics.get(str(self.id))
        if self._has_restarted:
            self._owner.on_restarted(self)
        broker_events.ready(self)

    @property
    def pid(self) -> int:
        """The ID of the broker's process."""
        return self.process.pid

    @property
    def host(self) -> str:
        """The host of the broker's client listener."""
        return self._ready_broker().host

    @property
    def port(self) -> int:
        """The port of the broker's client listener."""
        return self._ready_broker().port

    def _ready_broker(self) -> ReadyBroker:
        if self._ready is None:
            raise RuntimeError(f"broker {self.id} is not ready yet: call wait_ready() first")
        return self._ready

    @property
    def control(self) -> Control:
        """The client for this broker's control port."""
        self._ready_broker()
        return Control(self._control, f"broker {self.id}", lambda: self.is_paused, self._explain_silence)

    def _explain_silence(self) -> str:
        """Return advice if the handle still has the control port of the previous process."""
        return (
            "The broker was started again: call its wait_ready() first" if self._is_starting and self.is_running else ""
        )

    @property
    def metrics(self) -> str | None:
        """The URL of the broker's Prometheus metrics, or None unless `config` sets `blumfeld.metrics.port`."""
        self._ready_broker()
        return self._metrics

    @property
    def disk(self) -> Disk:
        """The broker's disk, for injecting disk-full and disk-failure faults."""
        from blumfeld.testing.faults.disk import Disk

        return Disk(self)

    @property
    def is_running(self) -> bool:
        """Whether the broker's process is alive, even if it is paused."""
        return self.process.is_running

    def kill(self) -> None:
        """Kill the broker, as SIGKILL does."""
        self._owner.before_outage()
        broker_events.stopping(self)
        self.process.kill()

    def stop(self, timeout_s: float = 30.0) -> int:
        """Shut the broker down cleanly and wait for it to exit.

        Args:
            timeout_s: The maximum time to wait, in seconds.

        Returns:
            The exit code of the process.
        """
        self._owner.before_outage()
        broker_events.stopping(self)
        return self.process.stop(timeout_s)

    def restart(self) -> None:
        """Start the broker again and wait until it is ready. A running broker is stopped cleanly first.

        Raises:
            StartFailed: If the broker does not become ready.
        """
        if self.is_running:
            self.stop()
        self.start()
        self.wait_ready()

    def pause(self) -> None:
        """Suspend the process, as SIGSTOP does. Its connections stay open, but it stops responding."""
        self._owner.before_outage()  # it may be killed while it is paused
        self.process.suspend()
        self.is_paused = self.is_running

    def resume(self) -> None:
        """Continue a paused process."""
        if self.is_paused and self.is_running:
            self._owner.before_resume()
        self.process.resume()
        self.is_paused = False

    @property
    def logs(self) -> str:
        """The last 200 lines of the broker's log."""
        return self.process.tail(200)


class Brokers(dict[int, BrokerHandle]):
    """A cluster's brokers by node ID. An unknown ID raises a KeyError that lists the valid IDs."""

    def __missing__(self, node_id: object) -> BrokerHandle:
        hint = f"the broker IDs are {', '.join(map(str, self))}" if self else "the cluster has not been started"
        raise KeyError(f"no broker {node_id!r}: {hint}")


def call_brokers(brokers: Iterable[BrokerHandle], endpoint: str, /, **arguments: Any) -> list[Any]:
    """Call a control endpoint on each broker that can respond, and return the responses."""
    responses = []
    for broker in brokers:
        if broker.is_running:
            with suppress(ControlError):  # the broker is paused, or its control port is disabled
                responses.append(broker.control.call(endpoint, **arguments))
    return responses
