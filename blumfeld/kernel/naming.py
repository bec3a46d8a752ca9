"""Names the compiled extension module after a hash of `source.py`, for both the build and the import."""

from __future__ import annotations

import os
from importlib.util import source_hash


def extension_name() -> str:
    """Return the name of the extension module for the current `source.py`. Raises OSError."""
    with open(os.path.join(os.path.dirname(__file__), "source.py"), "rb") as file:
        return f"_compiled_{source_hash(file.read()).hex()}"
