"""Builds key store entries that contain a private key."""

from __future__ import annotations

from pathlib import Path

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.serialization import pkcs12
from cryptography.x509 import load_pem_x509_certificate

from tests.helpers.certificates import Certificates


def key_entry(files: Certificates, scheme: pkcs12.PBES = pkcs12.PBES.PBESv2SHA256AndAES256CBC) -> Path:
    """Write the client's key and certificate, with the CA as the rest of its chain, to a PKCS12 store."""
    pem = Path(files.client).read_bytes()
    encryption = serialization.PrivateFormat.PKCS12.encryption_builder().key_cert_algorithm(scheme)
    authority = pkcs12.PKCS12Certificate(load_pem_x509_certificate(Path(files.ca).read_bytes()), b"root")
    store = files.directory / "a.p12"
    store.write_bytes(
        pkcs12.serialize_key_and_certificates(
            b"a",
            serialization.load_pem_private_key(pem, None),
            load_pem_x509_certificate(pem),
            [authority],
            encryption.hmac_hash(hashes.SHA256()).build(b"secret"),
        )
    )
    return store
