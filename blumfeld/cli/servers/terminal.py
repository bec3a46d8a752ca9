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
    """Move this process into its own process group, which owns the terminal until the context exits.

    Do nothing if the process runs as a background job.
    """
    hand_back = system.take_foreground(sys.stdin.fileno())
    try:
        yield
    finally:
        hand_back()
