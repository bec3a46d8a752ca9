"""Conversion between Apache Kafka release names and metadata.version levels; for example, 4.0-IV2 is level 24.

Release names are used only for user input and output. All decisions are based on levels.
"""

from __future__ import annotations

from typing import Final

FIRST_LEVEL_BY_RELEASE: Final = {
    "4.4": 31,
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
"""The first metadata.version of each Kafka release, newest release first."""
LATEST_LEVEL: Final = 33


def release_of(level: int) -> str:
    """Return the Kafka release of a metadata.version.

    A level that is out of range maps to the nearest known release.
    """
    return next((release for release, first in FIRST_LEVEL_BY_RELEASE.items() if level >= first), "3.3")


def level_of(name: str) -> int | None:
    """Return the metadata.version for a name such as `4.0-IV2`, or None if the name is unknown.

    A plain release such as `4.0` or `4.0.1` maps to the last metadata.version of that release.
    """
    release, dash, internal = name.partition("-IV")
    release = ".".join(release.split(".")[:2])
    if release not in FIRST_LEVEL_BY_RELEASE:
        return None
    last = min(
        (first - 1 for first in FIRST_LEVEL_BY_RELEASE.values() if first > FIRST_LEVEL_BY_RELEASE[release]),
        default=LATEST_LEVEL,
    )
    if not dash:
        return last
    level = FIRST_LEVEL_BY_RELEASE[release] + int(internal) if internal.isascii() and internal.isdigit() else last + 1
    return level if level <= last else None
