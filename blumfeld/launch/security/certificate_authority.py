"""A disposable certificate authority that issues server and client certificates for local clusters and tests.

It requires the `cryptography` package. Keys use P-256, which is fast to generate and supported by all clients.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key

from blumfeld.env.unpatched import wall_time

NAME = "Blumfeld's own CA"
VALID = timedelta(days=3650)
_BACKDATE = timedelta(days=1)
"""The time by which certificates are backdated, to tolerate clock skew."""


class Issued(NamedTuple):
    """A private key and its certificate chain, leaf first, in PEM format."""

    key: str
    chain: str


class Authority:
    """A self-signed certificate authority that issues certificates for local clusters."""

    def __init__(self, name: str = NAME) -> None:
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = _name(name)
        builder = (
            _builder(self._name, self._name, self._key, VALID)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(_usage(signs_certificates=True), critical=True)
        )
        self._certificate = builder.sign(self._key, SHA256())

    @classmethod
    def from_saved(cls, key: str, certificate: str) -> Authority:
        """Load an existing authority from its PEM key and certificate. Raises ValueError."""
        authority = cls.__new__(cls)
        authority._key = load_pem_private_key(key.encode(), None)
        authority._certificate = x509.load_pem_x509_certificate(certificate.encode())
        authority._name = authority._certificate.subject
        return authority

    @property
    def key(self) -> str:
        """The CA's private key in PEM format. It is secret, because it can sign any certificate."""
        return _key_as_pem(self._key)

    @property
    def certificate(self) -> str:
        """The CA's certificate in PEM format. Trust stores contain this certificate."""
        return str(self._certificate.public_bytes(Encoding.PEM), "ascii")

    def issue(self, name: str, hosts: Iterable[str] = (), *, valid: timedelta = VALID) -> Issued:
        """Issue a client or server certificate for `CN=name`, with `hosts` as its subject alternative names.

        `valid` is the certificate's lifetime. A negative lifetime produces a certificate that has already expired.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        builder = (
            _builder(_name(name), self._name, key, valid)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_usage(signs_certificates=False), critical=True)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False)
        )
        names = [_alternative(host) for host in hosts]
        if names:
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        certificate = builder.sign(self._key, SHA256())
        return Issued(_key_as_pem(key), certificate.public_bytes(Encoding.PEM).decode())


def _key_as_pem(key: ec.EllipticCurvePrivateKey) -> str:
    return str(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()), "ascii")


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, valid: timedelta
) -> x509.CertificateBuilder:
    now = datetime.fromtimestamp(wall_time(), UTC)
    ends = now + valid
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(min(now, ends) - _BACKDATE)
        .not_valid_after(ends)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _name(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )


def _alternative(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)
