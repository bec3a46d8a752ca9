"""Imports the modules in `request_path.txt` from the library that `build.py` compiles, if it is present and current.

Invariants:
- All of the modules come from the library, or none does. `blumfeld/__init__.py` decides before any of them is imported.
- The library records the names and the hash of its sources, and none of its modules runs if the hash differs.
- The hook is a path hook and not a meta path finder. Finders such as pytest's take precedence over other finders, but
  they ask the path hooks first, and leave a module alone if it does not come from a source file.
"""

from __future__ import annotations

import os
import sys
from importlib import import_module
from importlib.machinery import (
    BYTECODE_SUFFIXES,
    EXTENSION_SUFFIXES,
    SOURCE_SUFFIXES,
    ExtensionFileLoader,
    FileFinder,
    ModuleSpec,
    SourceFileLoader,
    SourcelessFileLoader,
)
from types import ModuleType

from blumfeld.kernel.naming import REQUEST_PATH_LIBRARY, sources_hash

_PACKAGE = os.path.dirname(os.path.dirname(__file__))


class _Finder(FileFinder):
    """Finds the modules of one of the package's directories, and loads those that the library contains."""

    def __init__(self, directory: str, library: ModuleType) -> None:
        super().__init__(
            directory,
            (ExtensionFileLoader, EXTENSION_SUFFIXES),
            (SourceFileLoader, SOURCE_SUFFIXES),
            (SourcelessFileLoader, BYTECODE_SUFFIXES),
        )
        self._library = library

    def find_spec(self, fullname: str, target: ModuleType | None = None) -> ModuleSpec | None:
        if fullname in self._library.MODULES:
            return ModuleSpec(fullname, self, origin=self._library.__file__)  # type: ignore[arg-type]
        return super().find_spec(fullname, target)

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        module: ModuleType = self._library.load(spec.name)
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Do nothing, because the library runs a module when it creates it."""


def install() -> bool:
    """Install the import hook if the library can be loaded and matches the sources. Return whether it does.

    Raises ImportError instead of returning False if `BLUMFELD_REQUEST_PATH` is `compiled`.
    """
    try:
        library = import_module(REQUEST_PATH_LIBRARY)
        if sources_hash(_PACKAGE, library.SOURCES) != library.SOURCES_HASH:
            raise ImportError("a source file has changed since it was compiled")
    except (ImportError, OSError) as error:
        if os.environ.get("BLUMFELD_REQUEST_PATH") != "compiled":
            return False
        raise ImportError(
            f"BLUMFELD_REQUEST_PATH is 'compiled', but the compiled request path cannot be used: {error}. "
            "Install Blumfeld again with this variable set, or unset it."
        ) from error

    def is_ours(directory: str) -> bool:
        return f"{directory}{os.sep}".startswith(_PACKAGE + os.sep)

    def path_hook(directory: str) -> _Finder:
        if not (is_ours(directory) and os.path.isdir(directory)):
            raise ImportError("not a directory of Blumfeld")
        return _Finder(directory, library)

    sys.path_hooks.insert(0, path_hook)
    for directory in filter(is_ours, list(sys.path_importer_cache)):
        del sys.path_importer_cache[directory]
    return True
