"""The CRC-32C function, which works on any buffer without copying it.

The `crc32c` package reads its version through `importlib.metadata` on import, which slows broker startup. This module
therefore loads only the package's C extension, and imports the whole package if the extension is not found.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from importlib.machinery import PathFinder
from importlib.util import find_spec, module_from_spec
from typing import Any


def _load() -> Callable[[Any], int]:
    package = find_spec("crc32c")
    spec = package and PathFinder.find_spec("crc32c._crc32c", package.submodule_search_locations)
    if not spec or not spec.loader:
        from crc32c import crc32c as imported

        return imported
    module: Any = sys.modules.get(spec.name)
    if module is None:
        sys.modules[spec.name] = module = module_from_spec(spec)
        spec.loader.exec_module(module)
    function: Callable[[Any], int] = module.crc32c
    return function


crc32c: Callable[[Any], int] = _load()
"""A function that returns the CRC-32C checksum of a buffer."""
