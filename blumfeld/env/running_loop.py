"""Set aside a thread's running event loop, so that another loop can run on the same thread.

asyncio records one running loop for each thread. Since Python 3.14, it also records the current task for each thread
instead of each loop, and refuses to run a second task.
"""

from __future__ import annotations

import asyncio
import sys
from typing import Any, NamedTuple


class Running(NamedTuple):
    """What asyncio records for a thread. The default is a thread without a loop."""

    loop: asyncio.AbstractEventLoop | None = None
    task: asyncio.Task[Any] | None = None


def swap_running(new: Running) -> Running:
    """Replace this thread's running loop and current task, and return the previous ones."""
    loop, task = asyncio._get_running_loop(), None
    if sys.version_info >= (3, 14) and loop is not None and (task := asyncio.current_task()) is not None:
        asyncio._leave_task(loop, task)
    asyncio._set_running_loop(new.loop)
    if new.loop is not None and new.task is not None:
        asyncio._enter_task(new.loop, new.task)
    return Running(loop, task)
