"""Copy log messages into the simulation's event log."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.testing.simulation.universe import Universe

ROOT_LOGGER = "blumfeld"
GROUP_LOGGER = "blumfeld.coordinator.group"
"""The logger that reports the causes of rebalances, which the event log includes."""
CLIENT_LOGGERS = {"aiokafka", "kafka"}
"""The client libraries' loggers, which log every failed connection. Only group warnings and assignments are kept."""
CLIENT_GROUP_LOGGER = "aiokafka.consumer.group_coordinator"
ASSIGNED = "Setting newly assigned"
REPEAT_INTERVAL_S = 30.0
"""The interval within which a host's repeated warning is suppressed."""
MAX_TRACKED_MESSAGES = 1000
"""The maximum number of distinct warnings that are tracked for suppression."""
_PARTITION = re.compile(r"TopicPartition\(topic='([^']+)', partition=(\d+)\)")


@contextmanager
def capture_logs(universe: Universe, level: int) -> Iterator[None]:
    """Copy log messages to the simulation's event log during a `with` block.

    Blumfeld's messages are included at `level` and above. Most other loggers keep their configured levels.
    """
    handler = _EventLogHandler(universe)
    levels = {ROOT_LOGGER: level, GROUP_LOGGER: logging.INFO, CLIENT_GROUP_LOGGER: logging.INFO}
    before = {logging.getLogger(name): logging.getLogger(name).level for name in levels}
    for logger, lowest in zip(before, levels.values(), strict=True):
        if not logger.isEnabledFor(lowest):
            logger.setLevel(lowest)
    logging.getLogger().addHandler(handler)
    try:
        yield
    finally:
        logging.getLogger().removeHandler(handler)
        for logger, original_level in before.items():
            logger.setLevel(original_level)


class _EventLogHandler(logging.Handler):
    def __init__(self, universe: Universe) -> None:
        super().__init__()
        self._universe = universe
        self._logged_at: dict[tuple[str, str], float] = {}

    def emit(self, record: logging.LogRecord) -> None:
        text = " ".join(record.getMessage().split())
        if record.name.partition(".")[0] in CLIENT_LOGGERS and (
            record.name != CLIENT_GROUP_LOGGER or (record.levelno < logging.WARNING and not text.startswith(ASSIGNED))
        ):
            return
        if record.exc_info and record.exc_info[1] is not None:
            text += f" ({record.exc_info[1]!r})"
        if record.levelno < logging.WARNING:
            self._universe.log(_assignment(text) if record.name == CLIENT_GROUP_LOGGER else text)
        else:
            self._log_once(f"{record.levelname.lower()}: {text}")

    def _log_once(self, text: str) -> None:
        """Add a warning to the simulation's event log, at most once per `REPEAT_INTERVAL_S` for each host and text."""
        universe, logged_at = self._universe, self._logged_at
        key = "" if universe.current is None else universe.current.host.name, text
        if universe.now >= logged_at.get(key, 0.0) + REPEAT_INTERVAL_S:
            if len(logged_at) >= MAX_TRACKED_MESSAGES:
                logged_at.clear()
            logged_at[key] = universe.now
            universe.log(text)


def _assignment(text: str) -> str:
    """Shorten aiokafka's log message about a consumer's partition assignment to a sorted list of the partitions."""
    partitions = sorted(f"{topic}-{number}" for topic, number in _PARTITION.findall(text))
    return f"is assigned {', '.join(partitions) or 'nothing'}"
