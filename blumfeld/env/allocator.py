"""Make glibc return large memory blocks to the operating system when they are freed.

glibc allocates large blocks with mmap and unmaps them when they are freed. However, each such free raises the mmap
threshold, up to 32 MiB, and lets glibc retain twice that amount. A few very large requests or decompressed batches
would therefore raise memory use permanently. This module fixes the threshold with `mallopt`, which Python does not
expose. It has no effect with other C libraries.
"""

from __future__ import annotations

from typing import Final

MMAP_THRESHOLD_BYTES: Final = 4 << 20
"""The size from which glibc allocates a memory block with mmap.

A mapped block costs one page fault per page, so the threshold is above the size of normal requests.
"""
_M_MMAP_THRESHOLD: Final = -3
"""The value of M_MMAP_THRESHOLD in <malloc.h>."""


def set_mmap_threshold() -> bool:
    """Set the mmap threshold for the whole process. Return False if the platform does not support this."""
    try:
        import ctypes

        return bool(ctypes.CDLL(None).mallopt(_M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES))
    except (ImportError, OSError, AttributeError, TypeError):  # Python lacks ctypes, or the C library is not glibc
        return False
