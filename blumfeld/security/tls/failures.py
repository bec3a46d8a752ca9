"""Translate TLS handshake errors into messages that state the cause and the fix.

Errors are matched by OpenSSL's reason codes, which vary slightly between releases.
"""

from __future__ import annotations

import ssl

HANDSHAKE = 0x16
"""The first byte of a TLS handshake record."""
_OF_CLIENTS = {
    "ALERT_UNKNOWN_CA": "the client does not trust this listener's certificate: put the certificate of its CA into the"
    " client's trust store (ssl.truststore.location, ssl.ca.location, ssl_cafile)",
    "ALERT_CERTIFICATE_UNKNOWN": "the client refuses this listener's certificate: either its trust store lacks the CA,"
    " or the certificate is not for the name that the client dialled",
    "ALERT_BAD_CERTIFICATE": "the client refuses this listener's certificate: either its trust store lacks the CA, or"
    " the certificate is not for the name that the client dialled",
    "ALERT_CERTIFICATE_EXPIRED": "the client refuses this listener's certificate, which has expired: renew it",
    "ALERT_HANDSHAKE_FAILURE": "the client found nothing that both sides speak: compare protocols and cipher suites",
    "ALERT_PROTOCOL_VERSION": "the client speaks none of ssl.enabled.protocols",
    "NO_SHARED_CIPHER": "the client offers no cipher suite that is allowed and fits the key: compare ssl.cipher.suites",
    "UNSUPPORTED_PROTOCOL": "the client speaks none of ssl.enabled.protocols",
    "VERSION_TOO_LOW": "the client speaks none of ssl.enabled.protocols",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "the client shows no certificate, and ssl.client.auth=required: give it a key"
    " store",
}


_OF_SERVERS = {
    "WRONG_VERSION_NUMBER": "that listener has no TLS: security.protocol must be PLAINTEXT or SASL_PLAINTEXT, or the"
    " port another",
    "CERTIFICATE_REQUIRED": "it asks for a certificate: ssl.keystore.location must have one that it trusts",
    "ALERT_HANDSHAKE_FAILURE": "it asks for a certificate (ssl.keystore.location), or speaks none of our cipher suites",
    "ALERT_UNKNOWN_CA": "it does not trust our certificate (ssl.keystore.location): its CA must be in the trust store"
    " there",
    "ALERT_BAD_CERTIFICATE": "it refuses our certificate (ssl.keystore.location)",
    "ALERT_CERTIFICATE_EXPIRED": "our certificate (ssl.keystore.location) has expired",
    "ALERT_PROTOCOL_VERSION": "it speaks none of ssl.enabled.protocols",
}
BROKEN_OFF = (
    "the client went away when it had seen this listener's certificate: either its trust store lacks the CA, or the"
    " certificate is not for the name that the client dialled"
)


def client_failure(error: BaseException) -> str:
    """Explain a client's failed handshake for the broker log."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return (
            f"the client's certificate is refused ({error.verify_message}): it must be valid, and the trust store of"
            " this listener must have its CA"
        )
    reason = getattr(error, "reason", None) or str(error)
    return next((words for name, words in _OF_CLIENTS.items() if name in reason), f"the handshake failed ({reason})")


def server_failure(error: BaseException, host: str) -> str | None:
    """Explain why a TLS connection to `host` failed, or return None if the error is unrelated to TLS."""
    if isinstance(error, ssl.SSLCertVerificationError):
        why = error.verify_message.rstrip(".")
        if "hostname" in why.lower() or "IP address" in why:
            return (
                f"its certificate is not for {host}: dial a name that it is for, or have one made with this name"
                " (ssl.endpoint.identification.algorithm= leaves names unchecked)"
            )
        return f"its certificate is not trusted ({why}): the trust store (ssl.truststore.location) must have its CA"
    if not isinstance(error, ssl.SSLError):
        return None
    reason = error.reason or str(error)
    return next((words for name, words in _OF_SERVERS.items() if name in reason), f"no encrypted connection ({reason})")


def plain_client(first: bytes) -> str:
    """Explain why a connection whose first bytes are not a TLS handshake is rejected."""
    if first[:1].isalpha():
        return "that is no Kafka client; it speaks HTTP, or another protocol of text"
    return "the client speaks without TLS, and this listener has it: set security.protocol=SSL (or SASL_SSL) there"
