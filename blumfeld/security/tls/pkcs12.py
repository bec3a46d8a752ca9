"""Find the certificates that Java would trust in a PKCS12 store that also holds a private key.

Java trusts the certificate of each key entry and each certificate marked as trusted, but not the issuers that merely
complete a key's chain. Only the bag attributes (RFC 7292) show which certificates are trusted, and the `cryptography`
package does not expose those attributes. The caller has already used that package to verify the store's password and
integrity.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Final

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from blumfeld.security.tls import rc2
from blumfeld.security.tls.der import Element, children, object_identifier

_DATA: Final = "1.2.840.113549.1.7.1"
_CERTIFICATE_BAG: Final = "1.2.840.113549.1.12.10.1.3"
_LOCAL_KEY_ID: Final = "1.2.840.113549.1.9.21"
_TRUSTED_KEY_USAGE: Final = "2.16.840.1.113894.746875.1.1"
_PBES2: Final = "1.2.840.113549.1.5.13"
_TRIPLE_DES: Final = "1.2.840.113549.1.12.1.3"
_RC2_KEY_BYTES: Final = {"1.2.840.113549.1.12.1.5": 16, "1.2.840.113549.1.12.1.6": 5}
_AES_KEY_BYTES: Final = {"2.16.840.1.101.3.4.1.2": 16, "2.16.840.1.101.3.4.1.22": 24, "2.16.840.1.101.3.4.1.42": 32}
_HMACS: Final = {f"1.2.840.113549.2.{n}": f"sha{bits}" for n, bits in enumerate((1, 224, 256, 384, 512), 7)}
_SEQUENCE: Final = 0x30
_SHA1_BLOCK: Final = 64


def trusted_certificates(data: bytes, password: str) -> list[bytes]:
    """Return the trusted certificates of a PKCS12 store in DER format.

    Raise ValueError if the store uses an unsupported encoding or cipher.
    """
    try:
        return list(_trusted(data, password))
    except (IndexError, KeyError) as error:
        raise ValueError("the PKCS12 store uses an unsupported encoding or cipher") from error


def _trusted(data: bytes, password: str) -> Iterator[bytes]:
    for part in children(_content(children(data)[1]).content):
        if _kind(part) == _DATA:
            bags = _content(part).content
        else:
            _, algorithm, encrypted = children(children(_content(part).whole)[1].whole)
            bags = _decrypt(algorithm, encrypted.content, password)
        for bag in children(bags):
            attributes = {_kind(element) for found in children(bag.whole)[2:] for element in children(found.whole)}
            if _kind(bag) == _CERTIFICATE_BAG and attributes & {_LOCAL_KEY_ID, _TRUSTED_KEY_USAGE}:
                yield _content(_content(bag)).content


def _kind(element: Element) -> str:
    """Return the object identifier at the start of a DER sequence."""
    return object_identifier(children(element.whole)[0].content)


def _content(element: Element) -> Element:
    """Return the explicitly tagged value that follows the object identifier in a DER sequence."""
    return children(children(element.whole)[1].whole)[0]


def _decrypt(algorithm: Element, data: bytes, password: str) -> bytes:
    """Decrypt part of a PKCS12 store. The result keeps its padding, which the DER parser ignores."""
    kind, parameters = _kind(algorithm), children(children(algorithm.whole)[1].whole)
    if kind == _PBES2:
        derivation, cipher = parameters
        salt, count, *rest = children(children(derivation.whole)[1].whole)
        digest = next((_HMACS[_kind(element)] for element in rest if element.tag == _SEQUENCE), "sha1")
        size = _AES_KEY_BYTES[_kind(cipher)]
        key = hashlib.pbkdf2_hmac(digest, password.encode(), salt.content, int.from_bytes(count.content), size)
        vector = children(cipher.whole)[1].content
        return bytes(Cipher(algorithms.AES(key), modes.CBC(vector)).decryptor().update(data))
    salt, count = parameters
    seed = (password, salt.content, int.from_bytes(count.content))
    vector = _derive(2, 8, *seed)
    if kind != _TRIPLE_DES:
        return rc2.decrypt_cbc(_derive(1, _RC2_KEY_BYTES[kind], *seed), vector, data)
    try:
        from cryptography.hazmat.decrepit.ciphers.algorithms import TripleDES
    except ImportError:  # cryptography before version 43
        from cryptography.hazmat.primitives.ciphers.algorithms import TripleDES
    return bytes(Cipher(TripleDES(_derive(1, 24, *seed)), modes.CBC(vector)).decryptor().update(data))


def _derive(purpose: int, size: int, password: str, salt: bytes, count: int) -> bytes:
    """Derive a key (purpose 1) or an initialization vector (purpose 2) as in RFC 7292, appendix B.2."""

    def fill(data: bytes) -> list[int]:
        repeated = data * _SHA1_BLOCK
        return [int.from_bytes(repeated[at : at + _SHA1_BLOCK]) for at in range(0, len(data), _SHA1_BLOCK)]

    blocks, derived = fill(salt) + fill(f"{password}\0".encode("utf-16-be")), b""
    while len(derived) < size:
        digest = bytes([purpose]) * _SHA1_BLOCK + b"".join(block.to_bytes(_SHA1_BLOCK) for block in blocks)
        for _ in range(count):
            digest = hashlib.sha1(digest, usedforsecurity=False).digest()
        derived += digest
        blocks = [(block + fill(digest)[0] + 1) % (1 << 8 * _SHA1_BLOCK) for block in blocks]
    return derived[:size]
