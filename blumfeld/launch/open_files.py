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
_FEWEST = 64
_ENOUGH = 1 << 20
_DEFAULT_OF_MACOS = 10_240
"""The highest soft limit that macOS accepts when the hard limit is "unlimited"."""


def raise_open_files() -> int | None:
    """Raise the soft limit on open files as far as possible. Return the new limit, or None if there is no limit."""
    try:
        import resource
    except ImportError:  # Windows
        return None
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    unlimited = hard == resource.RLIM_INFINITY
    for wanted in (_ENOUGH, _DEFAULT_OF_MACOS) if unlimited else (hard,):
        if soft != resource.RLIM_INFINITY and soft < wanted:
            with contextlib.suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
                return wanted
    return soft if soft != resource.RLIM_INFINITY else None


def bound_open_files(config: Config, limit: int | None) -> Config:
    """Return `config` with open segment files capped at half of `limit`, which leaves the rest for connections."""
    if limit is None or config.int(_OPTION) <= limit // 2:
        return config
    fewer = str(max(limit // 2, _FEWEST))
    return config.with_layer(Layer(f"the open file limit of {limit}", {_OPTION: fewer}))
