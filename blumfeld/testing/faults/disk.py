"""Inject disk faults into a broker, as in `with cluster.brokers[1].disk.full():`."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from blumfeld.testing.faults import cluster_faults
from blumfeld.testing.faults.undo import UndoHandle

if TYPE_CHECKING:
    from blumfeld.testing.faults.targets import Broker

STOP_TIMEOUT_S = 30.0


class Disk:
    """The log directories of one broker, available as `BrokerHandle.disk`."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker

    def full(self) -> UndoHandle:
        """Simulate a full disk, so that produce requests fail with KAFKA_STORAGE_ERROR.

        Returns:
            A context manager that frees the disk when the `with` block exits, or else when the pytest test ends.

        Raises:
            ControlError: If the broker's control port is unavailable.
        """
        return cluster_faults.inject(f"the disk of broker {self._broker.id} is full", [(self._broker, "disk/full", {})])

    def fail(self) -> UndoHandle:
        """Simulate a write failure in all log directories, and wait for the broker to exit as a result.

        Returns:
            A context manager that restarts the broker when the `with` block exits, or else when the pytest test ends.

        Raises:
            ControlError: If the broker's control port is unavailable.
        """
        broker = self._broker
        broker.control.call("disk/fail")
        broker.process.wait(STOP_TIMEOUT_S)

        def repair() -> None:
            # no log file: the cluster was stopped
            if not broker.is_running and os.path.exists(broker.process.log_file):
                broker.restart()

        return UndoHandle(f"the disk of broker {broker.id} failed", repair)

    # Earlier name, kept for compatibility.
    fails = fail
