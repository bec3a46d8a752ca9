"""Open file limits: raises the process's soft limit and caps the number of open segment files.

Shells set a soft limit of 1,024, or 256 on macOS, which a broker with a thousand clients or partitions exceeds. Nothing
in the process depends on a low limit.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.config.kafka_config import Layer
from blumfeld.env.platform import system

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

_OPTION = "blumfeld.max.open.files"
_MIN_SEGMENT_FILES = 64


def raise_open_files() -> int | None:
    """Raise the soft limit on open files as far as possible. Return the new limit, or None if there is no limit."""
    system.raise_open_file_limit()
    return system.open_file_limit()


def bound_open_files(config: Config, limit: int | None) -> Config:
    """Return the configuration with a cap on the number of open segment files.

    The cap is half of the process's open file limit `limit`, but at least 64.
    """
    if limit is None or config.int(_OPTION) <= limit // 2:
        return config
    capped = str(max(limit // 2, _MIN_SEGMENT_FILES))
    return config.with_layer(Layer(f"the open file limit of {limit}", {_OPTION: capped}))
