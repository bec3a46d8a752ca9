"""Start, kill, pause and stop one broker process of a `Cluster`."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from blumfeld.env.unpatched import real_files
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.testing.faults import broker_events

if TYPE_CHECKING:
    from blumfeld.control.client import Control
    from blumfeld.node.ready_file import ReadyBroker
    from blumfeld.testing.cluster import Cluster
    from blumfeld.testing.faults.disk import Disk

START_TIMEOUT_S = 60.0


class BrokerHandle:
    """One broker process of a cluster, available as `cluster.brokers[node_id]`.

    Attributes:
        id: The broker's node ID.
        process: The underlying child process.
        is_paused: Whether the process is suspended by `pause`.
    """

    def __init__(
        self, node_id: int, process: BrokerProcess, environment: Callable[[], Mapping[str, str]] | None = None
    ) -> None:
        self.id = node_id
        self.process = process
        self._environment = environment
        self.is_paused = False
        self._is_starting = False
        self._ready: ReadyBroker | None = None
        self._control: str | None = None
        self._metrics: str | None = None
        self._cluster: Cluster | None = None
        self._has_restarted = False
        """Whether the broker has restarted during the current test."""
        self._log_start = 0
        """The size of the log file at the start of the current test."""

    def _begin_test(self) -> None:
        path = self.process.log_file
        self._has_restarted, self._log_start = False, os.path.getsize(path) if os.path.exists(path) else 0

    def _before_outage(self) -> None:
        if self._cluster and self._cluster._is_in_memory and self._cluster._warns_of_loss:
            self._cluster._loss.measure()

    @real_files()
    def start(self) -> None:
        """Start the process without waiting for it. Call `wait_ready` to wait until it serves clients."""
        if self._cluster and not self.is_running:
            self._cluster._warn_if_empty(reseeds=False)
        self._launch()

    def _launch(self) -> None:
        self._has_restarted = self._ready is not None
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
        if self._has_restarted and self._cluster and self._cluster._logs_requests:
            from blumfeld.testing.faults.request_log import start_logging

            start_logging(self)
        if self._has_restarted and self._cluster and self._cluster.isolation_steps.is_shared:
            self._cluster.isolation_steps.record_creation_times(self)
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
        from blumfeld.control.client import Control

        self._ready_broker()
        return Control(self._control, f"broker {self.id}", lambda: self.is_paused)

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
        self._before_outage()
        broker_events.stopping(self)
        self.process.kill()

    def stop(self, timeout_s: float = 30.0) -> int:
        """Shut the broker down cleanly and wait for it to exit.

        Args:
            timeout_s: The maximum time to wait, in seconds.

        Returns:
            The exit code of the process.
        """
        self._before_outage()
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
        self._before_outage()  # it may be killed while it is paused
        self.process.suspend()
        self.is_paused = self.is_running

    def resume(self) -> None:
        """Continue a paused process."""
        if self._cluster and self.is_paused and self.is_running:
            self._cluster._loss.held = None  # more records can arrive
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
