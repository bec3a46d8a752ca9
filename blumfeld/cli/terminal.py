"""Moving this process and its children into their own foreground process group.

A parent such as `make` shares the foreground process group, so Ctrl-C would interrupt it too and it would report a
failure although the broker stopped cleanly. With a separate group, only the broker receives the signal.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress


@contextmanager
def own_foreground() -> Iterator[None]:
    """Take over the terminal's foreground for the duration of the context. Do nothing if not in the foreground."""
    terminal = sys.stdin.fileno()
    previous_group = _take_foreground(terminal)
    try:
        yield
    finally:
        if previous_group is not None:
            with suppress(OSError):  # the terminal may have been closed
                os.tcsetpgrp(terminal, previous_group)


def _take_foreground(terminal: int) -> int | None:
    """Move to a new foreground process group. Return the previous group, or None if nothing was changed."""
    if not hasattr(os, "tcgetpgrp"):
        return None
    try:
        previous_group = os.tcgetpgrp(terminal)
        if previous_group != os.getpgrp():
            return None
        # the shell would not notice a suspension and could not resume this group
        signal.signal(signal.SIGTSTP, signal.SIG_IGN)
        signal.signal(signal.SIGTTOU, signal.SIG_IGN)
        os.setpgid(0, 0)
        os.tcsetpgrp(terminal, os.getpgrp())
    except OSError:
        return None
    return previous_group
