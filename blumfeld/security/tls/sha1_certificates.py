"""Serve a certificate that is signed with SHA-1, as Apache Kafka does.

Older OpenSSL versions present such a certificate only at security level 0. That level would also accept weak client
certificates, cipher suites and protocol versions. Newer versions present a certificate with any signature, so this
module reads the signature algorithms itself.

Invariant: only a listener that never asks for a client certificate lowers the level, and it accepts no cipher suite or
protocol version that it would refuse with a stronger certificate.
"""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from typing import Final

from blumfeld.security.tls.certificates import read_certificate
from blumfeld.security.tls.der import children, object_identifier

REISSUE: Final = "Reissue the certificate with a SHA-256 signature, for example with `openssl x509 -req -sha256`"
SHA1_WARNING: Final = f"has a SHA-1 signature in its chain, which many clients reject. {REISSUE}"

_SHA1: Final = "1.3.14.3.2.26"
_RSA_PSS: Final = "1.2.840.113549.1.1.10"
_PSS_DIGEST_TAG: Final = 0xA0
_DIGESTS: Final = {
    "1.2.840.113549.1.1.2": "MD2",
    "1.2.840.113549.1.1.3": "MD4",
    "1.2.840.113549.1.1.4": "MD5",
    "1.2.840.113549.1.1.5": "SHA-1",
    "1.3.14.3.2.29": "SHA-1",
    "1.2.840.10040.4.3": "SHA-1",
    "1.2.840.10045.4.1": "SHA-1",
    _SHA1: "SHA-1",
    "1.2.840.113549.2.5": "MD5",
}
"""The weak digests, by the object identifier of the signature algorithm or, for RSA-PSS, of the digest."""
_DEFAULT_LEVEL: Final = 2
_MIN_STRENGTH_BITS: Final = 112


def weak_digests(chain: Sequence[bytes]) -> set[str]:
    """Return the weak digests in the signatures of a chain. TLS does not verify a root's, so it is skipped."""
    found = set()
    for data in chain:
        try:
            certificate = read_certificate(data)
            algorithm = _signature_algorithm(data)
        except (ValueError, IndexError):  # OpenSSL reports a malformed certificate
            continue
        if certificate.subject.lower() != certificate.issuer.lower() and algorithm in _DIGESTS:
            found.add(_DIGESTS[algorithm])
    return found


def _signature_algorithm(certificate: bytes) -> str:
    """Return the object identifier of the signature algorithm or, for RSA-PSS, of the digest in its parameters."""
    identifier, *parameters = children(children(certificate)[1].whole)
    algorithm = object_identifier(identifier.content)
    if algorithm != _RSA_PSS:
        return algorithm
    for field in children(parameters[0].whole):
        if field.tag == _PSS_DIGEST_TAG:
            return object_identifier(children(field.content)[0].content)
    return _SHA1  # the default in RFC 4055


def allow_sha1(context: ssl.SSLContext) -> bool:
    """Let a server context without client authentication present a SHA-1 certificate. Return whether that is possible.

    It is not possible if the system demands more than the default security level.
    """
    suites = [
        suite["name"]
        for suite in context.get_ciphers()
        if suite["protocol"] != "TLSv1.3"
        and suite["strength_bits"] >= _MIN_STRENGTH_BITS
        and suite["auth"] != "auth-null"
        and suite["digest"] != "md5"
        and suite["symmetric"] != "rc4"
    ]
    if context.security_level > _DEFAULT_LEVEL or not suites:
        return False
    context.set_ciphers(":".join([*suites, "@SECLEVEL=0"]))
    context.minimum_version = max(context.minimum_version, ssl.TLSVersion.TLSv1_2)
    return True
