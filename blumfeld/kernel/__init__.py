"""Selects the compiled or the interpreted form of the per-record loops in `source.py`.

`build.py` compiles that file with mypyc into an extension module whose name contains a hash of the source. An
extension that was built from any other source is therefore never imported. `BLUMFELD_KERNEL=interpreted` ignores the
extension.
"""

from __future__ import annotations

import os
from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING, Final

from blumfeld.kernel.naming import extension_name

__all__ = ["FORM", "IS_COMPILED", "kernel", "let_threads_run"]


def let_threads_run() -> None:
    """Do nothing. Compiled code calls this Python function regularly, so that other threads can get the GIL."""


def _import_extension() -> ModuleType | None:
    if os.environ.get("BLUMFELD_KERNEL") == "interpreted":
        return None
    try:
        return import_module(f"blumfeld.kernel.{extension_name()}")
    except (ImportError, OSError):
        return None


_extension = _import_extension()
IS_COMPILED: Final = _extension is not None
FORM: Final = "compiled" if IS_COMPILED else "interpreted"

if TYPE_CHECKING or _extension is None:
    from blumfeld.kernel import source as kernel
else:
    kernel = _extension
