"""Raising of the process's soft limit on open files to the hard limit.

Shells set a soft limit of 1,024, or 256 on macOS, which a broker with a thousand clients or partitions exceeds. Nothing
in the process depends on a low limit.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from blumfeld.config.sources import Layer

if TYPE_CHECKING:
    from blumfeld.config.sources import Config

_OPTION = "blumfeld.max.open.files"
_MIN_SEGMENT_FILES = 64
_TARGET_LIMIT = 1 << 20
_MACOS_LIMIT = 10_240
"""The highest soft limit that macOS accepts when the hard limit is "unlimited"."""


def raise_open_files() -> int | None:
    """Raise the soft limit on open files as far as possible. Return the new limit, or None if there is no limit."""
    try:
        import resource
    except ImportError:  # Windows
        return None
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    unlimited = hard == resource.RLIM_INFINITY
    for target in (_TARGET_LIMIT, _MACOS_LIMIT) if unlimited else (hard,):
        if soft != resource.RLIM_INFINITY and soft < target:
            with contextlib.suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (target, hard))
                return target
    return soft if soft != resource.RLIM_INFINITY else None


def bound_open_files(config: Config, limit: int | None) -> Config:
    """Return `config` with open segment files capped at half of `limit`, which leaves the rest for connections."""
    if limit is None or config.int(_OPTION) <= limit // 2:
        return config
    capped = str(max(limit // 2, _MIN_SEGMENT_FILES))
    return config.with_layer(Layer(f"the open file limit of {limit}", {_OPTION: capped}))
