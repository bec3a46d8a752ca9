"""The operations that differ between operating systems: files, child processes, signals, sockets and the event loop.

`posix.py` and `windows.py` implement the same functions, and `posix.py` documents them. Code elsewhere tests for a
feature, such as `os.sendfile`, and falls back if it is missing. It checks `sys.platform` to choose an implementation,
or to guard a call that Windows lacks, which `make check-platforms` verifies.
"""

from __future__ import annotations

import sys

if sys.platform == "win32":
    from blumfeld.env.platform import windows as system
else:
    from blumfeld.env.platform import posix as system

__all__ = ["system"]
