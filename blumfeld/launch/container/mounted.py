"""Discovery of the properties file and data volume that are mounted into the container.

The image lists the candidate paths in `BLUMFELD_MOUNTED_CONFIG` and `BLUMFELD_MOUNTED_DATA`. They include the paths of
other Kafka images, so that compose files written for those images still store data on their volumes.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress

from blumfeld.config.values import ConfigError
from blumfeld.config.variables import MOUNTED_CONF_DIR, MOUNTED_CONFIG, MOUNTED_DATA
from blumfeld.node.plan import holds_data

MOUNTS = "/proc/self/mountinfo"
MOUNT_POINT = 4
"""The index of the mount point field in a line of `MOUNTS`."""
BITNAMI_MOUNT = "/bitnami/kafka/config"
BITNAMI_CONFIG = "/opt/bitnami/kafka/config"
"""The directory to which Bitnami's image copies `BITNAMI_MOUNT` at startup. Files can also be mounted here."""


def mounted_config(environment: Mapping[str, str]) -> str | None:
    """Return the path of the properties file mounted in the container, or None if there is none.

    The locations of this image, Apache's image and Bitnami's image are checked.

    Raises:
        ConfigError: Files are mounted for both Apache's and Bitnami's image, so one would be ignored.
    """
    own = environment.get(MOUNTED_CONFIG)
    if not own and not environment.get(MOUNTED_CONF_DIR):  # not in a container
        return None
    bitnami = bitnami_file("server.properties", environment) or bitnami_file("kraft/server.properties", environment)
    if not own or not _may_exist(own):
        return bitnami
    if bitnami is not None and not os.path.samefile(own, bitnami):
        reason = (
            f"A second properties file is mounted at {own}. Remove one of the two files, or choose one with --config"
        )
        raise ConfigError("server.properties", bitnami, "mounted file", reason=reason)
    return own


def bitnami_mount(environment: Mapping[str, str]) -> str:
    """Return the directory in which Bitnami's image expects mounted configuration files."""
    return environment.get(MOUNTED_CONF_DIR) or BITNAMI_MOUNT


def bitnami_file(name: str, environment: Mapping[str, str]) -> str | None:
    """Return the path of a file in one of Bitnami's configuration directories, or None if neither has it."""
    paths = (os.path.join(directory, name) for directory in (bitnami_mount(environment), BITNAMI_CONFIG))
    return next((os.path.normpath(path) for path in paths if _may_exist(path)), None)


def copied_path(path: str, environment: Mapping[str, str]) -> str:
    """Redirect a path in Bitnami's config directory to the file of the same name that is mounted into the container.

    Bitnami's image copies mounted files into its config directory at startup, so configurations refer to those copies.
    Blumfeld's image makes no copies. `path` is returned unchanged if it exists, is outside that directory, or matches
    no mounted file.
    """
    if not path.startswith(f"{BITNAMI_CONFIG}/") or os.path.exists(path):
        return path
    return bitnami_file(os.path.relpath(path, BITNAMI_CONFIG), environment) or path


def _may_exist(path: str) -> bool:
    """Return whether a file may exist at `path`.

    A broken link counts as existing, and so does a path that cannot be checked for lack of permission. In those cases
    the caller's read fails with an error, so the file is not silently ignored.
    """
    try:
        os.lstat(path)
    except OSError as error:
        return isinstance(error, PermissionError)
    return True


def mounted_data(environment: Mapping[str, str]) -> str | None:
    """Return the data directory to use, or None if the image lists no candidates.

    The candidates are the paths in `BLUMFELD_MOUNTED_DATA`. Return the first candidate that already has data. If none
    has data, return the first candidate on a mounted volume. If none is on a volume, return the last candidate.
    """
    directories = [directory for directory in environment.get(MOUNTED_DATA, "").split(os.pathsep) if directory]
    if not directories:
        return None
    for directory in directories:
        if holds_data(directory):
            return directory
    mounts = _mounts()
    return next((directory for directory in directories if _is_mounted(directory, mounts)), directories[-1])


def _is_mounted(path: str, mounts: set[str]) -> bool:
    """Return whether `path` is on a mount other than the root file system."""
    path = os.path.abspath(path)
    while path != os.path.dirname(path):
        if path in mounts:
            return True
        path = os.path.dirname(path)
    return False


def _mounts() -> set[str]:
    with suppress(OSError), open(MOUNTS, encoding="utf-8", errors="surrogateescape") as table:
        return {line.split()[MOUNT_POINT].replace("\\040", " ") for line in table}
    return set()
