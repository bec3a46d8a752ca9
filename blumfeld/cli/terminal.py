"""Terminal job control that gives this process and its children their own foreground process group.

By default, a parent such as `make` shares the broker's foreground process group. Ctrl-C would then interrupt `make`
too, and `make` would report a failure although the broker stopped cleanly. With a separate group, only the broker
receives the signal.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from blumfeld.env.platform import system


@contextmanager
def own_foreground() -> Iterator[None]:
    """Make this process the terminal's foreground process group for the duration of the context.

    Do nothing if the process is not already running in the foreground.
    """
    hand_back = system.take_foreground(sys.stdin.fileno())
    try:
        yield
    finally:
        hand_back()
