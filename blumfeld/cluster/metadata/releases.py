"""Apache Kafka's releases and their metadata versions, both ways: 4.0-IV2 is 24.

Owns that table. Nothing is decided by it: people say releases, metadata says levels.
"""

from __future__ import annotations

from typing import Final

FIRST: Final = {
    "4.3": 30,
    "4.2": 28,
    "4.1": 26,
    "4.0": 22,
    "3.9": 21,
    "3.8": 20,
    "3.7": 15,
    "3.6": 12,
    "3.5": 9,
    "3.4": 8,
    "3.3": 7,
}
"""Releases, the newest first, by the first metadata.version of each."""
LAST: Final = 30


def release_of(level: int) -> str:
    """The release that a metadata.version belongs to; the oldest or newest known where it is beyond."""
    return next((release for release, first in FIRST.items() if level >= first), "3.3")


def level_of(name: str) -> int | None:
    """The metadata.version of `4.0-IV2`, or the last one of `4.0` (and 4.0.1); None where there is none."""
    release, dash, internal = name.partition("-IV")
    release = ".".join(release.split(".")[:2])
    if release not in FIRST:
        return None
    last = min((first - 1 for first in FIRST.values() if first > FIRST[release]), default=LAST)
    if not dash:
        return last
    level = FIRST[release] + int(internal) if internal.isascii() and internal.isdigit() else last + 1
    return level if level <= last else None
