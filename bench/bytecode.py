"""Enables the bytecode cache for child processes, as in an installed package.

With PYTHONDONTWRITEBYTECODE set, every broker process would spend 0.4 s compiling. In that case the bytecode is stored
in the user's cache directory.
"""

from __future__ import annotations

import os
from pathlib import Path

FORBIDDEN = "PYTHONDONTWRITEBYTECODE"
CACHE = "PYTHONPYCACHEPREFIX"


def keep_bytecode() -> None:
    """Make Python processes that start from now on cache their bytecode."""
    if os.environ.pop(FORBIDDEN, None):
        os.environ.setdefault(CACHE, str(Path.home() / ".cache" / "blumfeld-bench"))
