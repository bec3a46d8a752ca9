"""Join and split paths as plain strings with forward slashes, without accessing the file system.

On Windows, a backslash is also a path separator.

Invariant: results have no trailing slash.
"""

from __future__ import annotations

import os


def join(parent: str, *names: str) -> str:
    """Join `parent` and `names` with slashes. An empty parent means the current directory."""
    path = "/".join(name for name in (parent.rstrip("/"), *names) if name)
    return "/" + path if parent.startswith("/") and not parent.strip("/") else path


def name(path: str) -> str:
    """Return the last component of `path`."""
    return path.replace(os.sep, "/").rstrip("/").rpartition("/")[2]


def parent(path: str) -> str:
    """Return the directory that contains `path`, or `.` for a bare name."""
    head, slash, _ = path.replace(os.sep, "/").rstrip("/").rpartition("/")
    return head or ("/" if slash else ".")
