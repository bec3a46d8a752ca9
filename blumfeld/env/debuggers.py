"""Keep the helper threads of a test process running while a debugger has paused the test.

At a breakpoint, debugpy pauses every thread. A call from its console would then wait for a helper thread in vain.
"""

from __future__ import annotations

import threading


def hide_from_debuggers(thread: threading.Thread | None = None) -> None:
    """Exempt a thread, by default the current one, from pauses.

    Breakpoints have no effect on that thread, so it must not run a test's own code, such as a predicate.
    """
    # Before Python 3.12, the first attribute is enough.
    vars(thread or threading.current_thread()).update(pydev_do_not_trace=True, is_pydev_daemon_thread=True)
