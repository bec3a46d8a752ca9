"""Flip one bit in a log of a stopped node."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from blumfeld.protocol.batch import iterate_batches

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk

CRC_AT = 17
"""The CRC does not cover the bytes before it: base offset, length, leader epoch and magic."""


def flip_bit(disk: Disk, directory: str, random: Random, *, unchecked_chance: float = 0.3) -> str:
    """Flip a random bit of a random batch, and return a description.

    Args:
        unchecked_chance: how often the bit is in the part of the header that the CRC does not cover.
    """
    paths = [f"{directory}/{name}" for name in sorted(disk.list(directory)) if name.endswith(".log")]
    batches = [(path, batch) for path in paths for batch in iterate_batches(disk.read_file(path), torn_tail=True)]
    if not batches:
        return f"{directory} has no batch to damage"
    path, batch = batches[-1] if random.random() < 0.2 else random.choice(batches)
    is_unchecked = random.random() < unchecked_chance
    byte, bit = random.randrange(*((CRC_AT,) if is_unchecked else (CRC_AT, batch.length))), random.randrange(8)
    file = disk.open(path)
    try:
        file.write_at(batch.position + byte, bytes([batch.view[byte] ^ (1 << bit)]))
        file.sync()
    finally:
        file.close()
    return f"flipped bit {bit} of byte {byte} of the batch at offset {batch.base_offset} in {path}"
