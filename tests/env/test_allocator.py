"""Tests that large freed memory blocks are returned to the operating system."""

from __future__ import annotations

import platform
import subprocess
import sys

import pytest

PROGRAM = """
import sys
from blumfeld.env.allocator import MMAP_THRESHOLD_BYTES, set_mmap_threshold

def resident():
    with open("/proc/self/statm") as file:
        return int(file.read().split()[1]) * 4096

if sys.argv[1] == "True":
    assert set_mmap_threshold()
before = resident()
for _ in range(2):  # the first one raises the size from which on blocks are mapped
    block = bytearray(30 << 20)
    block[::4096] = b"x" * len(block[::4096])
    keeps_the_end = bytearray(2 << 20)
    del block
print((resident() - before) >> 20)
"""


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="requires glibc")
def test_large_blocks_are_returned_to_the_os() -> None:
    def kept(chosen: bool) -> int:
        return int(subprocess.check_output([sys.executable, "-c", PROGRAM, str(chosen)]))

    assert kept(True) < 10 < 25 < kept(False)
