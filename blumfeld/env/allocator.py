"""Make glibc return large memory blocks to the operating system when they are freed.

glibc allocates large blocks with mmap and unmaps them when they are freed. However, freeing such a block raises the
mmap threshold (the size from which mmap is used) to as much as 32 MiB. It also raises the trim threshold (the free heap
memory that glibc retains) to twice the mmap threshold. A few very large requests or decompressed batches would
therefore raise memory use permanently. This module sets both thresholds to constant values with `mallopt`, which Python
does not expose. It has no effect with other C libraries.
"""

from __future__ import annotations

from typing import Final

MMAP_THRESHOLD_BYTES: Final = 5 << 20
"""The size from which glibc allocates a memory block with mmap.

A mapped block costs one page fault per page, so the threshold is above the size of normal requests. It is also above
the two buffers of just over 4 MiB that lz4 allocates for each batch of a producer that uses the largest block size.
"""
TRIM_THRESHOLD_BYTES: Final = 2 * MMAP_THRESHOLD_BYTES
"""The free memory that glibc keeps at the top of the heap, so that the heap does not shrink after each batch."""
_M_TRIM_THRESHOLD: Final = -1
"""The value of M_TRIM_THRESHOLD in <malloc.h>."""
_M_MMAP_THRESHOLD: Final = -3
"""The value of M_MMAP_THRESHOLD in <malloc.h>."""
_M_ARENA_MAX: Final = -8
"""The value of M_ARENA_MAX in <malloc.h>."""


def set_mmap_threshold() -> bool:
    """Set the mmap and trim thresholds for the whole process. Return False if the platform does not support this."""
    return _mallopt(_M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES) and _mallopt(_M_TRIM_THRESHOLD, TRIM_THRESHOLD_BYTES)


def use_one_arena() -> None:
    """Make all threads share one heap. glibc otherwise reserves 64 MiB of address space for each thread."""
    _mallopt(_M_ARENA_MAX, 1)


def _mallopt(parameter: int, value: int) -> bool:
    try:
        import ctypes

        return bool(ctypes.CDLL(None).mallopt(parameter, value))
    except (ImportError, OSError, AttributeError, TypeError):  # Python lacks ctypes, or the C library is not glibc
        return False
