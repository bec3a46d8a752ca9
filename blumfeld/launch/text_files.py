"""Read text files that users write: properties, JAAS, password and user files.

All of them go through `config.properties.decode`, so an editor's choice of encoding never changes their meaning.
"""

from __future__ import annotations

import errno
import os
from typing import Final

from blumfeld.config.properties import decode

MAX_FILE_BYTES: Final = 16 << 20


def read_text_file(path: str | os.PathLike[str]) -> str:
    """Return the text of a file in UTF-8 (with or without a byte-order mark), UTF-16 or Latin-1.

    Line endings are converted to `\\n`.

    Raises:
        OSError: The file cannot be read, or is larger than `MAX_FILE_BYTES`.
    """
    with open(path, "rb") as file:
        content = file.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        problem = f"File is larger than {MAX_FILE_BYTES >> 20} MiB, which is the limit. Check that it is the right file"
        raise OSError(errno.EINVAL, problem, os.fspath(path))  # EFBIG would be explained as a full disk
    return decode(content).replace("\r\n", "\n").replace("\r", "\n")
