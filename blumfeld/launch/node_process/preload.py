"""Import all that a node can need, so that it keeps working after its installation is upgraded or removed.

Only the nodes of `up --detach` do this, because it costs time and memory.
"""

from __future__ import annotations

import pkgutil
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module
from typing import Final

PACKAGES: Final = (
    *("broker", "cluster", "concurrency", "config", "control", "coordinator", "env"),
    *("metrics", "node", "protocol", "rpc", "security", "storage"),
)
_UNUSED: Final = ("blumfeld.env.platform.windows", "blumfeld.protocol.native_")
"""The prefixes of the modules for Windows and for the build."""
LIBRARIES: Final = (
    *("concurrent.futures.thread", "ctypes", "decimal", "difflib", "fractions", "ipaddress", "json", "mmap"),
    *("random", "resource", "selectors", "tempfile", "termios", "unicodedata", "urllib.parse", "zlib"),
    *("encodings.ascii", "encodings.idna", "encodings.latin_1"),
    *("click", "cramjam", "jwt", "re2", "uvloop", "xxhash"),
    "cryptography.hazmat.backends.openssl",
    "cryptography.hazmat.decrepit.ciphers.algorithms",
    "cryptography.hazmat.primitives.ciphers.algorithms",
    "cryptography.hazmat.primitives.serialization.pkcs12",
)
"""The modules that the packages import inside functions. Some belong to extras, which may not be installed."""


def own_modules() -> Iterator[str]:
    """Yield the names of the modules in `PACKAGES`."""
    for package in (import_module(f"blumfeld.{name}") for name in PACKAGES):
        names = (module.name for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."))
        yield from (name for name in names if not name.startswith(_UNUSED))


def import_all() -> None:
    """Import the modules and libraries. One that is missing or broken fails only when it is used."""
    for name in (*own_modules(), *LIBRARIES):
        with suppress(Exception):
            import_module(name)
