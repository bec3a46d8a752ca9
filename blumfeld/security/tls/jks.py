"""Read private keys and trusted certificates from Java key stores (JKS).

A store is a list of entries followed by a password-based digest. Each private key is encrypted with Sun's proprietary
SHA-1 stream cipher. Current versions of keytool write PKCS12 instead, whatever the file extension.

Invariant: every decrypted key is checked against its checksum. The store's integrity is checked only if the store
password is given.
"""

from __future__ import annotations

import hashlib
from struct import Struct, error
from typing import NamedTuple

from blumfeld.security.tls.der import children, object_identifier

MAGIC = b"\xfe\xed\xfe\xed"
_KEY_PROTECTOR_OID = "1.3.6.1.4.1.42.2.17.1.1"
_WHITENER = b"Mighty Aphrodite"
_DIGEST_BYTES = 20
_KEY, _TRUSTED = 1, 2
_header = Struct(">4sII").unpack_from
_number = Struct(">I").unpack_from
_short = Struct(">H").unpack_from


class WrongPassword(ValueError):
    """The store password is wrong."""


class WrongKeyPassword(WrongPassword):
    """The private key's password is wrong."""


class KeyEntry(NamedTuple):
    """An encrypted private key and its certificate chain, leaf first."""

    alias: str
    encrypted: bytes
    chain: tuple[bytes, ...]


class Jks(NamedTuple):
    """The contents of a JKS file: key entries and trusted DER certificates."""

    keys: tuple[KeyEntry, ...]
    trusted: tuple[bytes, ...]


def read_jks(data: bytes, password: str | None) -> Jks:
    """Parse a JKS file, and verify its digest if a password is given. Raise ValueError if it is invalid."""
    if password is not None:
        digest = _sha1(_secret(password), _WHITENER, data[:-_DIGEST_BYTES])
        if digest != data[-_DIGEST_BYTES:]:
            raise WrongPassword("the password is wrong, or the file is corrupt")
    reader = _Reader(data[:-_DIGEST_BYTES])
    try:
        return reader.store()
    except (error, IndexError):
        raise ValueError("the file is truncated") from None


def decrypt(entry: KeyEntry, password: str) -> bytes:
    """Decrypt a private key to PKCS#8 DER. Raise ValueError if the password or algorithm is wrong."""
    algorithm, encrypted = children(entry.encrypted)
    identifier = object_identifier(children(algorithm.whole)[0].content)
    if identifier != _KEY_PROTECTOR_OID:
        raise ValueError(f"key {entry.alias} is encrypted with an algorithm that JKS does not use ({identifier})")
    data, secret = encrypted.content, _secret(password)
    salt, ciphertext, check = data[:_DIGEST_BYTES], data[_DIGEST_BYTES:-_DIGEST_BYTES], data[-_DIGEST_BYTES:]
    stream, last = bytearray(), salt
    while len(stream) < len(ciphertext):
        last = _sha1(secret, last)
        stream += last
    key = bytes(a ^ b for a, b in zip(ciphertext, stream, strict=False))
    if _sha1(secret, key) != check:
        raise WrongKeyPassword(f"the password does not decrypt key {entry.alias}")
    return key


class _Reader:
    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def store(self) -> Jks:
        magic, version, count = _header(self._data)
        if magic != MAGIC or version not in (1, 2):
            raise ValueError("the file is not a Java key store")
        self._at = 12
        keys, trusted = [], []
        for _ in range(count):
            kind, alias = self._integer(), self._text()
            self._at += 8  # skip the creation time
            if kind == _KEY:
                encrypted = self._bytes()
                keys.append(
                    KeyEntry(alias, encrypted, tuple(self._certificate(version) for _ in range(self._integer())))
                )
            elif kind == _TRUSTED:
                trusted.append(self._certificate(version))
            else:
                raise ValueError(f"unknown JKS entry type {kind}")
        return Jks(tuple(keys), tuple(trusted))

    def _certificate(self, version: int) -> bytes:
        if version > 1 and (kind := self._text()) != "X.509":
            raise ValueError(f"unsupported certificate type {kind}; only X.509 is supported")
        return self._bytes()

    def _integer(self) -> int:
        self._at += 4
        return int(_number(self._data, self._at - 4)[0])

    def _bytes(self) -> bytes:
        return self._take(self._integer())

    def _text(self) -> str:
        self._at += 2
        return self._take(_short(self._data, self._at - 2)[0]).decode("utf-8", "replace")

    def _take(self, count: int) -> bytes:
        self._at += count
        if self._at > len(self._data):
            raise IndexError
        return self._data[self._at - count : self._at]


def _secret(password: str) -> bytes:
    return password.encode("utf-16-be")


def _sha1(*parts: bytes) -> bytes:
    return hashlib.sha1(b"".join(parts), usedforsecurity=False).digest()  # the format requires SHA-1
