"""Identifies compiled code by a hash of its sources, for both the build and the import."""

from __future__ import annotations

import os
from collections.abc import Iterable
from importlib.util import source_hash

REQUEST_PATH_LIBRARY = "blumfeld.kernel._request_path"


def extension_name() -> str:
    """Return the name of the extension module for the current `source.py`. Raises OSError."""
    return f"_compiled_{_file_hash(os.path.join(os.path.dirname(__file__), 'source.py')).hex()}"


def sources_hash(directory: str, files: Iterable[str]) -> str:
    """Return one hash of `files`, whose paths are relative to `directory`. Raises OSError."""
    return source_hash(b"".join([_file_hash(f"{directory}/{file}") for file in files])).hex()


def _file_hash(path: str) -> bytes:
    with open(path, "rb", buffering=0) as file:
        return source_hash(file.read())
