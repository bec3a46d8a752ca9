"""The files that `blumfeld console` and `blumfeld registry` read when they start."""

from __future__ import annotations

from collections.abc import Sequence

from blumfeld.launch.text_files import read_text_file
from blumfeld.node.errors import StartError
from blumfeld.node.ready_file import Ready


def read_password(file: str) -> str:
    """Return the password in the first line of `file`. Raises StartError if the line is empty."""
    password = read_text_file(file).partition("\n")[0]
    if not password:
        raise StartError(f"The first line of the password file {file} is empty.")
    return password


def read_ready_files(files: Sequence[str]) -> list[Ready]:
    """Read the connection details that running nodes have written to their ready files.

    A missing file is skipped, because its node is not running. Raises ValueError if a file is unreadable or invalid.
    """
    found = []
    for file in files:
        try:
            found.append(Ready.read(file))
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise ValueError(f"Cannot read the ready file {file}: {error}") from error
    return [ready for ready in found if ready is not None]
