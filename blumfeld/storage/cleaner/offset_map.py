"""Maps each key in the dirty section of a log to its latest offset, within a memory limit.

Long keys are stored as 40-byte BLAKE2b digests. Keys that are stored unhashed are shorter than that, so they cannot be
confused with a digest.

Invariants:
- `get` returns only offsets that were stored for the same key, barring a hash collision.
- Entries are never evicted.
- `put` rejects a new key once the memory limit is reached, but always updates an existing key.
"""

from __future__ import annotations

from hashlib import blake2b

DIGEST_BYTES = 40
"""The size of the digest that replaces a long record key in the offset map. Shorter keys are stored as is."""
_ENTRY_BYTES = 33 + 32 + 100
"""The estimated memory overhead of one offset map entry.

It covers two objects, and a dict slot at its peak size during a resize.
"""


class OffsetMap:
    """A bounded map from record keys to their latest offsets.

    `offsets` is keyed by short keys and by the digests of long keys. `latest_offset` is the last offset of the dirty
    section that the map covers, initially -1.
    """

    __slots__ = ("_remaining_bytes", "latest_offset", "offsets")

    def __init__(self, max_bytes: int) -> None:
        self.offsets: dict[bytes, int] = {}
        self.latest_offset = -1
        self._remaining_bytes = max_bytes

    def __len__(self) -> int:
        return len(self.offsets)

    def put(self, key: bytes, offset: int) -> bool:
        """Store the offset of a key. Return False if the key is new and the map is full."""
        if len(key) >= DIGEST_BYTES:
            key = blake2b(key, digest_size=DIGEST_BYTES).digest()
        if key not in self.offsets:
            cost = len(key) + _ENTRY_BYTES
            if cost > self._remaining_bytes:
                return False
            self._remaining_bytes -= cost
        self.offsets[key] = offset
        return True

    def get(self, key: bytes) -> int:
        """Return the latest offset of a key, or -1 if the key is not in the map."""
        if len(key) >= DIGEST_BYTES:
            key = blake2b(key, digest_size=DIGEST_BYTES).digest()
        return self.offsets.get(key, -1)
