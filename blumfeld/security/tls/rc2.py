"""RC2 decryption (RFC 2268), for the certificates in PKCS12 stores from Java 8 and OpenSSL 1.

Those stores use 40-bit keys, which `cryptography` does not support. Only public certificates are decrypted with RC2.
"""

from __future__ import annotations

import struct
from typing import Final

_PI_TABLE: Final = bytes.fromhex(
    "d978f9c419ddb5ed28e9fd794aa0d89dc67e37832b76538e624c6488448bfba2"
    "179a59f587b34f1361456d8d09817d32bd8f40eb86b77b0bf09521225c6b4e82"
    "54d66593ce60b21c7356c014a78cf1dc1275ca1f3bbee4d1423dd430a33cb626"
    "6fbf0eda4669075727f21d9bbc944303f811c7f690ef3ee706c3d52fc8661ed7"
    "08e8eade8052eef784aa72ac354d6a2a961ad2715a1549744b9fd05e0418a4ec"
    "c2e0416e0f51cbcc2491af50a1f47039997c3a8523b8b47afc02365b25559731"
    "2d5dfa98e38a92ae05df2910676cbac9d300e6cfe19ea82c6316013f58e289a9"
    "0d38341bab33ffb0bb480c5fb9b1cd2ec5f3db47e5a59c770aa62068fe7fc1ad"
)
_BLOCK: Final = struct.Struct("<4H")
_ROTATIONS: Final = (1, 2, 3, 5)
_WORD: Final = 0xFFFF


def decrypt_cbc(key: bytes, vector: bytes, data: bytes) -> bytes:
    """Decrypt whole blocks in CBC mode. The effective key length is the length of `key`."""
    keys, plain = _expand(key), bytearray()
    for at in range(0, len(data) - _BLOCK.size + 1, _BLOCK.size):
        block = data[at : at + _BLOCK.size]
        plain += bytes(a ^ b for a, b in zip(_decrypt_block(keys, block), vector, strict=True))
        vector = block
    return bytes(plain)


def _expand(key: bytes) -> tuple[int, ...]:
    size, buffer = len(key), bytearray(key)
    while len(buffer) < 128:
        buffer.append(_PI_TABLE[(buffer[-1] + buffer[-size]) & 0xFF])
    buffer[-size] = _PI_TABLE[buffer[-size]]
    for at in reversed(range(128 - size)):
        buffer[at] = _PI_TABLE[buffer[at + 1] ^ buffer[at + size]]
    return struct.unpack("<64H", buffer)


def _decrypt_block(keys: tuple[int, ...], block: bytes) -> bytes:
    words = list(_BLOCK.unpack(block))
    for turn in reversed(range(16)):
        for i in reversed(range(4)):
            rotated = words[i] >> _ROTATIONS[i] | words[i] << 16 - _ROTATIONS[i]
            mixed = (words[i - 1] & words[i - 2]) + (~words[i - 1] & words[i - 3])
            words[i] = (rotated - keys[4 * turn + i] - mixed) & _WORD
        if turn in (5, 11):
            for i in reversed(range(4)):
                words[i] = (words[i] - keys[words[i - 1] & 63]) & _WORD
    return _BLOCK.pack(*words)
