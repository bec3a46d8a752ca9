"""Sources of randomness for identifiers, jitter and random choices.

Invariant: `uuid()` never returns one of the first hundred UUIDs, which Kafka reserves, or one whose text form starts
with a dash, which a command line would parse as an option.
"""

from __future__ import annotations

import os
from collections.abc import MutableSequence, Sequence
from typing import TYPE_CHECKING, Protocol, TypeVar

if TYPE_CHECKING:
    from random import Random

T = TypeVar("T")

_DASH_IN_BASE64URL = 62
_VERSION_BYTE, _VARIANT_BYTE = 6, 8


class Entropy(Protocol):
    """A source of randomness."""

    def token(self, size: int) -> bytes:
        """Return `size` random bytes, which are cryptographically secure except in seeded test sources."""
        ...

    def uuid(self) -> bytes:
        """Return a random version 4 UUID as 16 bytes, excluding the values that Kafka reserves."""
        ...

    def random(self) -> float:
        """Return a random number in [0, 1)."""
        ...

    def randrange(self, n: int) -> int:
        """Return a random integer in [0, n)."""
        ...

    def choice(self, items: Sequence[T]) -> T:
        """Return a random element of `items`, which must not be empty."""
        ...

    def shuffle(self, items: MutableSequence[T]) -> None:
        """Shuffle `items` in place."""
        ...


def uuid_from_bytes(raw: bytes) -> bytes | None:
    """Build a version 4 UUID from 16 random bytes. Return None if its text form would start with a dash."""
    if raw[0] >> 2 == _DASH_IN_BASE64URL:
        return None
    uuid = bytearray(raw)
    uuid[_VERSION_BYTE] = uuid[_VERSION_BYTE] & 0x0F | 0x40
    uuid[_VARIANT_BYTE] = uuid[_VARIANT_BYTE] & 0x3F | 0x80
    return bytes(uuid)  # the version bits put it far above the reserved range


class SystemEntropy:
    """A cryptographically secure source of randomness, based on `os.urandom`."""

    __slots__ = ()

    def token(self, size: int) -> bytes:
        return os.urandom(size)

    def uuid(self) -> bytes:
        while (uuid := uuid_from_bytes(os.urandom(16))) is None:
            pass
        return uuid

    def random(self) -> float:
        return (int.from_bytes(os.urandom(7), "big") >> 3) / (1 << 53)

    def randrange(self, n: int) -> int:
        if n <= 0:
            raise ValueError(f"the bound of randrange must be positive, got {n}")
        size = (n.bit_length() + 7) // 8 + 8  # eight extra bytes keep the modulo bias below 2**-64
        return int.from_bytes(os.urandom(size), "big") % n

    def choice(self, items: Sequence[T]) -> T:
        return items[self.randrange(len(items))]

    def shuffle(self, items: MutableSequence[T]) -> None:
        for index in range(len(items) - 1, 0, -1):
            other = self.randrange(index + 1)
            items[index], items[other] = items[other], items[index]


class SeededEntropy:
    """Deterministic randomness from a seed, for simulations and tests."""

    __slots__ = ("_random",)

    def __init__(self, seed: int) -> None:
        from random import Random

        self._random: Random = Random(seed)  # noqa: S311 - repeatable on purpose

    def token(self, size: int) -> bytes:
        return self._random.randbytes(size)

    def uuid(self) -> bytes:
        while (uuid := uuid_from_bytes(self._random.randbytes(16))) is None:
            pass
        return uuid

    def random(self) -> float:
        return self._random.random()

    def randrange(self, n: int) -> int:
        return self._random.randrange(n)

    def choice(self, items: Sequence[T]) -> T:
        return items[self._random.randrange(len(items))]

    def shuffle(self, items: MutableSequence[T]) -> None:
        self._random.shuffle(items)
