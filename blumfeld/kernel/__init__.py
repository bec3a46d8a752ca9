"""Selects the compiled or the interpreted form of the per-record loops in `source.py` and of the request path.

`build.py` compiles with mypyc either `source.py` alone or the whole request path, which includes `source.py`. Code that
was built from any other source never runs. `BLUMFELD_KERNEL=interpreted` ignores all compiled code.
"""

from __future__ import annotations

import os
from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING, Final

from blumfeld.kernel import request_path
from blumfeld.kernel.naming import extension_name

__all__ = ["FORM", "IS_COMPILED", "REQUEST_PATH_FORM", "kernel", "let_threads_run", "mypyc_attr"]

if TYPE_CHECKING:
    from mypy_extensions import mypyc_attr
else:

    def mypyc_attr(*names, **values):
        """Leave a class unchanged. Only mypyc reads the arguments, so `mypy_extensions` need not be installed."""
        return lambda cls: cls


def let_threads_run() -> None:
    """Do nothing. Compiled code calls this Python function regularly, so that other threads can get the GIL."""


def _import_extension() -> ModuleType | None:
    try:
        return import_module(f"blumfeld.kernel.{extension_name()}")
    except (ImportError, OSError):
        return None


_is_allowed = os.environ.get("BLUMFELD_KERNEL") != "interpreted"
_has_request_path = _is_allowed and request_path.install()
_extension = _import_extension() if _is_allowed and not _has_request_path else None
IS_COMPILED: Final = _has_request_path or _extension is not None
FORM: Final = "compiled" if IS_COMPILED else "interpreted"
REQUEST_PATH_FORM: Final = "compiled" if _has_request_path else "interpreted"

if TYPE_CHECKING or _extension is None:
    from blumfeld.kernel import source as kernel
else:
    kernel = _extension
