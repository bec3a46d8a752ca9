"""A terminal progress bar for slow operations.

The bar is drawn on stderr, so that stdout can be redirected, and is erased when the operation ends. The `rich` library
is imported only when a bar appears.
"""

from __future__ import annotations

import sys
import time
from typing import TYPE_CHECKING

from blumfeld.env.printable import EscapingStream, unescaped

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType

    from rich.console import Console
    from rich.progress import Progress, ProgressColumn, TaskID

DELAY_S = 0.5
"""The delay before a bar appears, so that quick operations show none."""
UPDATE_INTERVAL_S = 0.1
"""The minimum interval between updates. Drawing costs more than most units of work."""
BYTES = "bytes"


class ProgressBar:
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
        description: str,
        total: int | None,
        unit: str,
        *,
        enabled: bool = True,
        clock: Callable[[], float] = time.monotonic,
        console: Console | None = None,
    ) -> None:
        self._description = description
        self._total = total
        self._unit = unit
        self._enabled = enabled and (console is not None or sys.stderr.isatty())
        self._clock = clock
        self._console = console
        self._next_update = clock() + DELAY_S
        self._display: tuple[Progress, TaskID] | None = None
        self.done = 0

    def __enter__(self) -> ProgressBar:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._display is not None:
            self._display[0].stop()

    def advance(self, amount: int = 1) -> None:
        """Add `amount` to the completed work and redraw the bar, at most once per `UPDATE_INTERVAL_S`."""
        self.done += amount
        if not self._enabled or (now := self._clock()) < self._next_update:
            return
        self._next_update = now + UPDATE_INTERVAL_S
        if self._display is None:
            self._display = self._show()
        progress, task = self._display
        progress.update(task, completed=self.done)

    def _show(self) -> tuple[Progress, TaskID]:
        from rich.console import Console
        from rich.progress import Progress

        console = self._console or Console(file=unescaped(sys.stderr))
        progress = Progress(*self._columns(), console=console, transient=True, redirect_stdout=sys.stdout.isatty())
        task = progress.add_task(self._description, total=self._total)
        streams = {"stdout": sys.stdout, "stderr": sys.stderr}
        progress.start()
        for name, stream in streams.items():  # until the bar stops, rich replaces them and interprets escape sequences
            if (replacement := getattr(sys, name)) is not stream:
                setattr(sys, name, EscapingStream(replacement))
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
        time_column = TimeElapsedColumn() if self._total is None else TimeRemainingColumn()
        return [TextColumn("{task.description}"), BarColumn(), *counts, time_column]
