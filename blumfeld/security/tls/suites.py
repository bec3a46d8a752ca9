"""Translate Java cipher suite names into OpenSSL names.

For example, `TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384` becomes `ECDHE-RSA-AES256-GCM-SHA384`. TLS 1.3 suites have the same
names in both.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

_NAME = re.compile(r"(?:TLS|SSL)_(?P<exchange>\w+?)_WITH_(?P<cipher>\w+)")
_CIPHERS = {
    "AES_128_GCM_SHA256": "AES128-GCM-SHA256",
    "AES_256_GCM_SHA384": "AES256-GCM-SHA384",
    "AES_128_CBC_SHA256": "AES128-SHA256",
    "AES_256_CBC_SHA256": "AES256-SHA256",
    "AES_256_CBC_SHA384": "AES256-SHA384",
    "AES_128_CBC_SHA": "AES128-SHA",
    "AES_256_CBC_SHA": "AES256-SHA",
    "AES_128_CCM": "AES128-CCM",
    "AES_256_CCM": "AES256-CCM",
    "CHACHA20_POLY1305_SHA256": "CHACHA20-POLY1305",
}


_OF_TLS_1_3 = frozenset(
    {
        "TLS_AES_128_CCM_8_SHA256",
        "TLS_AES_128_CCM_SHA256",
        "TLS_AES_128_GCM_SHA256",
        "TLS_AES_256_GCM_SHA384",
        "TLS_CHACHA20_POLY1305_SHA256",
    }
)


class Suites(NamedTuple):
    """OpenSSL cipher suite names, split into TLS 1.3 suites and older ones."""

    tls13: tuple[str, ...]
    legacy: tuple[str, ...]
    unsupported: tuple[str, ...]
    """The Java names that have no translation."""


def to_openssl_suites(names: Iterable[str]) -> Suites:
    """Convert Java or OpenSSL cipher suite names to OpenSSL names."""
    new, old, unsupported = [], [], []
    for name in names:
        if name in _OF_TLS_1_3:
            new.append(name)
        elif (found := _NAME.fullmatch(name)) is None:
            old.append(name)
        elif (cipher := _CIPHERS.get(found["cipher"])) is not None:
            exchange = found["exchange"].replace("_", "-")
            old.append(cipher if exchange == "RSA" else f"{exchange}-{cipher}")
        else:
            unsupported.append(name)
    return Suites(tuple(new), tuple(old), tuple(unsupported))
