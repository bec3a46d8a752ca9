"""Resolves the entries of `log.dirs`, which may be relative to the working directory."""

from __future__ import annotations

import os
from collections.abc import Container


def absolute_path(path: str) -> str:
    """Return the path of a log directory as the Admin API reports it."""
    return path if path.startswith("/") else os.path.abspath(path)


def spellings(path: str) -> frozenset[str]:
    """Return the normalized paths by which a user can name a log directory: as configured, and absolute."""
    return frozenset({os.path.normpath(path), os.path.normpath(absolute_path(path))})


def is_spelling(path: str, known: Container[str]) -> bool:
    """Return whether a path from a user is one of the `known` spellings of log directories."""
    return os.path.normpath(path) in known
