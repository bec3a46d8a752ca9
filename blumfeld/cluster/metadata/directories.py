"""Reserved log directory ids (KIP-858).

No real directory is given an id below RESERVED_DIRECTORIES.
"""

from __future__ import annotations

from typing import Final

UNASSIGNED_DIRECTORY: Final = bytes(16)
"""The directory id of a replica whose log directory is not known yet."""
LOST_DIRECTORY: Final = bytes(15) + b"\x01"
"""The directory id of a replica in an unspecified offline log directory."""
MIGRATING_DIRECTORY: Final = bytes(15) + b"\x02"
"""The placeholder directory id of a replica whose broker registered without any log directory ids."""
RESERVED_DIRECTORIES: Final = 100
