"""A terminal progress bar for slow operations.

The bar is drawn on stderr, so that stdout can be redirected, and is erased when the operation ends. The `rich` library
is imported only when a bar appears.
"""

from __future__ import annotations

import sys
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType

    from rich.console import Console
    from rich.progress import Progress, ProgressColumn, TaskID

AFTER_S = 0.5
"""The delay before a bar appears, so that quick operations show none."""
EVERY_S = 0.1
"""The minimum interval between updates. Drawing costs more than most units of work."""
BYTES = "bytes"


class Bar:
    """A context manager that shows the progress of one operation.

    Args:
        description: The label of the bar.
        total: The total amount of work, or None if it is unknown.
        unit: The name of the unit. `BYTES` are shown as KB, MB and so on.
        enabled: False suppresses the bar, for example when the output goes to the same terminal.
        clock: Returns monotonic time in seconds.
        console: The console to draw on. Defaults to stderr if that is a terminal.
    """

    def __init__(
        self,
        what: str,
        total: int | None,
        unit: str,
        *,
        wanted: bool = True,
        clock: Callable[[], float] = time.monotonic,
        console: Console | None = None,
    ) -> None:
        self._what = what
        self._total = total
        self._unit = unit
        self._wanted = wanted and (console is not None or sys.stderr.isatty())
        self._clock = clock
        self._console = console
        self._due = clock() + AFTER_S
        self._shown: tuple[Progress, TaskID] | None = None
        self.done = 0

    def __enter__(self) -> Bar:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._shown is not None:
            self._shown[0].stop()

    def advance(self, by: int = 1) -> None:
        """Record additional completed work, and update the bar if an update is due."""
        self.done += by
        if not self._wanted or (now := self._clock()) < self._due:
            return
        self._due = now + EVERY_S
        if self._shown is None:
            self._shown = self._show()
        progress, task = self._shown
        progress.update(task, completed=self.done)

    def _show(self) -> tuple[Progress, TaskID]:
        from rich.console import Console
        from rich.progress import Progress

        console = self._console or Console(stderr=True)
        progress = Progress(*self._columns(), console=console, transient=True)
        task = progress.add_task(self._what, total=self._total)
        progress.start()
        return progress, task

    def _columns(self) -> list[ProgressColumn]:
        from rich.progress import (
            BarColumn,
            DownloadColumn,
            MofNCompleteColumn,
            TextColumn,
            TimeElapsedColumn,
            TimeRemainingColumn,
        )

        counts: list[ProgressColumn]
        if self._unit == BYTES:
            counts = [DownloadColumn()]
        elif self._total is None:
            counts = [TextColumn("{task.completed:,} " + self._unit)]
        else:
            counts = [MofNCompleteColumn(), TextColumn(self._unit)]
        left = TimeElapsedColumn() if self._total is None else TimeRemainingColumn()
        return [TextColumn("{task.description}"), BarColumn(), *counts, left]
