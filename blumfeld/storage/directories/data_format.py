"""The number of the data format that this release writes, and the check that refuses newer data.

A release that opens newer data could misread or discard whatever it does not know, such as retention settings. The
number is stored in `meta.properties`, where Apache Kafka ignores unknown keys, and in `cluster.json`. Data without a
number has one of the formats 1 to 6. `docs/internals/storage.md` lists the formats.

Invariant: a log directory has the current number before any of its logs is opened for writing.
"""

from __future__ import annotations

from typing import Final

from blumfeld import __version__

DATA_FORMAT: Final = 9
DATA_FORMAT_KEY: Final = "blumfeld.data.format"


def data_format_error(recorded: object, path: str) -> str | None:
    """Return why this release cannot open data with the `recorded` format number, or None if it can.

    `recorded` is the value in the file at `path`, or None if the file has no number.
    """
    if recorded is None:
        return None
    text = str(recorded)
    if not (text.isascii() and text.isdecimal() and len(text) < 10):
        return (
            f"{path} has an invalid {DATA_FORMAT_KEY}: {text[:40]!r} is not a number. Nothing was changed. Restore the "
            "file from a backup"
        )
    if int(text) > DATA_FORMAT:
        return (
            f"{path} shows that a newer release of Blumfeld wrote this data in data format {text}, but Blumfeld "
            f"{__version__} reads only formats up to {DATA_FORMAT}. Nothing was changed. Use the newer release, or "
            "restore a backup from before the upgrade"
        )
    return None
