"""Translate TLS handshake errors into messages that state the cause and the fix.

Errors are matched by OpenSSL's reason codes, which vary slightly between releases.
"""

from __future__ import annotations

import ssl

HANDSHAKE = 0x16
"""The first byte of a TLS handshake record."""
_CLIENT_FAILURES = {
    "ALERT_UNKNOWN_CA": (
        "the client does not trust this listener's certificate; add the CA certificate to the client's trust "
        "store (ssl.truststore.location, ssl.ca.location, ssl_cafile)"
    ),
    "ALERT_CERTIFICATE_UNKNOWN": (
        "the client rejected this listener's certificate: either its trust store lacks the CA, or the "
        "certificate does not match the host name that the client used"
    ),
    "ALERT_BAD_CERTIFICATE": (
        "the client rejected this listener's certificate: either its trust store lacks the CA, or the "
        "certificate does not match the host name that the client used"
    ),
    "ALERT_CERTIFICATE_EXPIRED": "the client rejected this listener's certificate because it has expired; renew it",
    "ALERT_HANDSHAKE_FAILURE": (
        "the client and this listener have no TLS parameters in common; compare their protocols and cipher suites"
    ),
    "ALERT_PROTOCOL_VERSION": "the client supports none of the TLS versions in ssl.enabled.protocols",
    "NO_SHARED_CIPHER": (
        "none of the client's cipher suites is both enabled on this listener and compatible with the listener's "
        "key type; check ssl.cipher.suites"
    ),
    "UNSUPPORTED_PROTOCOL": "the client supports none of the TLS versions in ssl.enabled.protocols",
    "VERSION_TOO_LOW": "the client supports none of the TLS versions in ssl.enabled.protocols",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": (
        "the client sent no certificate, but ssl.client.auth=required; configure a key store on the client"
    ),
}


_SERVER_FAILURES = {
    "WRONG_VERSION_NUMBER": (
        "the listener does not use TLS; set security.protocol to PLAINTEXT or SASL_PLAINTEXT, or use another port"
    ),
    "CERTIFICATE_REQUIRED": (
        "the server requires a client certificate; set ssl.keystore.location to a key store with a certificate that "
        "the server trusts"
    ),
    "ALERT_HANDSHAKE_FAILURE": (
        "the server requires a client certificate (ssl.keystore.location) or supports none of the client's "
        "cipher suites"
    ),
    "ALERT_UNKNOWN_CA": (
        "the server does not trust the client certificate (ssl.keystore.location); add its CA to the server's "
        "trust store"
    ),
    "ALERT_BAD_CERTIFICATE": "the server rejected the client certificate (ssl.keystore.location)",
    "ALERT_CERTIFICATE_EXPIRED": "the client certificate (ssl.keystore.location) has expired",
    "ALERT_PROTOCOL_VERSION": "the server supports none of the TLS versions in ssl.enabled.protocols",
}
HANDSHAKE_ABORTED = (
    "the client disconnected after receiving this listener's certificate: either its trust store lacks the "
    "CA, or the certificate does not match the host name that the client used"
)


def client_failure(error: BaseException) -> str:
    """Return a broker log message that explains why a client's TLS handshake failed."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return (
            f"the client's certificate was rejected ({error.verify_message}); it must be valid, and its CA "
            "must be in this listener's trust store"
        )
    reason = getattr(error, "reason", None) or str(error)
    return next(
        (message for name, message in _CLIENT_FAILURES.items() if name in reason), f"the handshake failed ({reason})"
    )


def server_failure(error: BaseException, host: str) -> str | None:
    """Explain why a TLS connection to `host` failed, or return None if the error is unrelated to TLS."""
    if isinstance(error, ssl.SSLCertVerificationError):
        detail = error.verify_message.rstrip(".")
        if "hostname" in detail.lower() or "IP address" in detail:
            return (
                f"the server's certificate is not valid for {host}; connect to a host name that the certificate "
                "lists, or reissue the certificate for this host (an empty ssl.endpoint.identification.algorithm "
                "disables host name verification)"
            )
        return (
            f"the server's certificate is not trusted ({detail}); add its CA to the trust store "
            "(ssl.truststore.location)"
        )
    if not isinstance(error, ssl.SSLError):
        return None
    reason = error.reason or str(error)
    return next(
        (message for name, message in _SERVER_FAILURES.items() if name in reason),
        f"the TLS handshake failed ({reason})",
    )


def plaintext_client_failure(first: bytes) -> str:
    """Return the reason why a TLS listener rejects a client that did not start with a TLS handshake.

    `first` holds the first bytes that the client sent.
    """
    if first[:1].isalpha():
        return "the peer is not a Kafka client; it sent HTTP or another text protocol"
    return "the client connected without TLS to a TLS listener; set security.protocol=SSL (or SASL_SSL) on the client"
