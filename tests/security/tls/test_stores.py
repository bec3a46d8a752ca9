"""Tests for loading PEM, PKCS12 and JKS key stores and trust stores."""

from __future__ import annotations

import ssl
import sys
from base64 import b64decode, b64encode
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.serialization import pkcs12
from cryptography.x509 import load_pem_x509_certificate

from blumfeld.config.kafka_config import Config, load
from blumfeld.config.values import ConfigError
from blumfeld.launch.security.certificate_authority import Authority
from blumfeld.security.tls import stores
from blumfeld.security.tls.certificates import read_certificate
from blumfeld.security.tls.contexts import client_context, require_key_store, server_context
from blumfeld.security.tls.stores import read_key_store, read_trust_store

AUTHORITY = Authority()
ISSUED = AUTHORITY.issue("broker", ["localhost"])
CERTIFICATE = ssl.PEM_cert_to_DER_cert(ISSUED.chain)
TRUSTED = ssl.PEM_cert_to_DER_cert(AUTHORITY.certificate)
KEY = serialization.load_pem_private_key(ISSUED.key.encode(), None)

KEYTOOLS_JKS = b64decode(
    "/u3+7QAAAAIAAAACAAAAAQABYgAAAaKi+NjyAAAAfzB9MA4GCisGAQQBKgIRAQEFAARrt+3z5LtxQ6MXRVZpd5JMNfQfYb3aIX913CSSLLXkcwRO"
    "+z5GO/WaWkAgv6Dph9Gc16GWHXdMO29ykyq6z5f8Qp1SHQBxT83nsYvw9ig8XAshBSLH3hFVyHx8slMAZ2wyrJ+karzULWLPrakAAAABAAVYLjUw"
    "OQAAAUUwggFBMIHooAMCAQICCQDYlnTyxtYtdjAKBggqhkjOPQQDAjAUMRIwEAYDVQQDEwlsb2NhbGhvc3QwIBcNMjYxMjIzMTI1NTQ3WhgPMjEy"
    "NjExMjkxMjU1NDdaMBQxEjAQBgNVBAMTCWxvY2FsaG9zdDBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABDrlMqU6bMWxDKJC9LIyXXVU2y4fMog8"
    "h8Y3h/SOQZoTdbDR0eQVl7cFfqZYqCm+wSxHNIOH799s6+4/VqlkRhejITAfMB0GA1UdDgQWBBT1qZp247x1Nwi7K4WG765SwsVGpjAKBggqhkjO"
    "PQQDAgNIADBFAiEAmXa06kbEBlUBLRP4EEwkKRlb1DsVik0NUggSyjV1e1QCICBitDO7ueeJaYH3UH+5BeXR2r4EheBKLEXO6pZNmdjbAAAAAgAC"
    "Y2EAAAGiovjdRgAFWC41MDkAAAFFMIIBQTCB6KADAgECAgkA2JZ08sbWLXYwCgYIKoZIzj0EAwIwFDESMBAGA1UEAxMJbG9jYWxob3N0MCAXDTI2"
    "MTIyMzEyNTU0N1oYDzIxMjYxMTI5MTI1NTQ3WjAUMRIwEAYDVQQDEwlsb2NhbGhvc3QwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQ65TKlOmzF"
    "sQyiQvSyMl11VNsuHzKIPIfGN4f0jkGaE3Ww0dHkFZe3BX6mWKgpvsEsRzSDh+/fbOvuP1apZEYXoyEwHzAdBgNVHQ4EFgQU9amaduO8dTcIuyuF"
    "hu+uUsLFRqYwCgYIKoZIzj0EAwIDSAAwRQIhAJl2tOpGxAZVAS0T+BBMJCkZW9Q7FYpNDVIIEso1dXtUAiAgYrQzu7nniWmB91B/uQXl0dq+BIXg"
    "SixFzuqWTZnY21jcaab9fE4j5WUmrvsmxaD6+M1S"
)
"""Created by `keytool -genkeypair -keyalg EC -storetype JKS` with store password secret and key password keysecret."""


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with valid and invalid stores of each type."""
    directory = tmp_path_factory.mktemp("stores")
    encrypted = KEY.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"keysecret"),
    ).decode()
    certificate, authority = (load_pem_x509_certificate(pem.encode()) for pem in (ISSUED.chain, AUTHORITY.certificate))
    closed = serialization.BestAvailableEncryption(b"secret")
    contents = {
        "plain.pem": ISSUED.key + ISSUED.chain + AUTHORITY.certificate,
        "encrypted.pem": "Bag Attributes\n    friendlyName: b\n" + encrypted + ISSUED.chain + AUTHORITY.certificate,
        "ca.pem": AUTHORITY.certificate,
        "two.pem": ISSUED.key + ISSUED.key + ISSUED.chain,
        "other.pem": AUTHORITY.issue("other").key + ISSUED.chain,
        "nothing": "nothing",
        "damaged.pem": ISSUED.key + "-----BEGIN CERTIFICATE-----\nTk8=\n-----END CERTIFICATE-----\n",
        "cut.pem": ISSUED.key + "-----BEGIN CERTIFICATE-----\nTk8\n-----END CERTIFICATE-----\n",
        "key.p12": pkcs12.serialize_key_and_certificates(b"b", KEY, certificate, [authority], closed),  # type: ignore[arg-type]
        "ca.p12": pkcs12.serialize_key_and_certificates(None, None, None, [authority], closed),
        "key.jks": KEYTOOLS_JKS,
        "cut.jks": KEYTOOLS_JKS[:300],
    }
    for name, content in contents.items():
        (directory / name).write_bytes(content.encode() if isinstance(content, str) else content)
    return directory


def configured(files: Path, text: str) -> Config:
    """Build a config from space-separated settings without the `ssl.` prefix; locations are relative to `files`."""
    properties = [f"ssl.{setting}" for setting in text.split()]
    return load(profile="none", settings=[p.replace(".location=", f".location={files}/") for p in properties])


@pytest.mark.parametrize(
    "given",
    [
        "keystore.type=PEM keystore.location=plain.pem",
        "keystore.type=PEM keystore.location=encrypted.pem key.password=keysecret",
        "keystore.location=key.p12 keystore.password=secret",
        "keystore.type=PKCS12 keystore.location=key.p12 keystore.password=secret",
    ],
)
def test_pem_and_pkcs12_key_stores_provide_the_key_and_chain(files: Path, given: str) -> None:
    config = configured(files, given)
    store = read_key_store(config)
    assert store is not None
    assert store.chain == (CERTIFICATE, TRUSTED)
    server_context(config, store)  # OpenSSL checks that the key matches the certificate.


def test_jks_loads_as_key_store_and_trust_store(files: Path) -> None:
    config = configured(files, "keystore.location=key.jks keystore.password=secret key.password=keysecret")
    store = require_key_store(config)
    assert [read_certificate(certificate).subject for certificate in store.chain] == ["CN=localhost"]
    server_context(config, store)
    assert read_trust_store(configured(files, "truststore.location=key.jks truststore.password=secret")) == store.chain
    assert read_trust_store(configured(files, "truststore.location=key.jks")) == store.chain


@pytest.mark.parametrize(
    "given",
    [
        "truststore.type=PEM truststore.location=ca.pem",
        "truststore.location=ca.p12 truststore.password=secret",
    ],
)
def test_pem_and_pkcs12_trust_stores_are_loaded(files: Path, given: str) -> None:
    config = configured(files, given)
    assert read_trust_store(config) == (TRUSTED,)
    assert client_context(config).get_ca_certs(binary_form=True) == [TRUSTED]


@pytest.mark.slow
def test_a_pkcs12_store_is_decoded_again_only_after_a_change(files, tmp_path, monkeypatch):
    decoded, load_pkcs12 = [], pkcs12.load_pkcs12
    monkeypatch.setattr(pkcs12, "load_pkcs12", lambda *given: decoded.append(given) or load_pkcs12(*given))
    settings = "keystore.location=s keystore.password=secret truststore.location=s truststore.password=secret"
    config, closed = configured(tmp_path, settings), serialization.BestAvailableEncryption(b"secret")
    for count, issued in enumerate((ISSUED, AUTHORITY.issue("renewed")), 1):
        key = serialization.load_pem_private_key(issued.key.encode(), None)
        certificate = load_pem_x509_certificate(issued.chain.encode())
        (tmp_path / "s").write_bytes(pkcs12.serialize_key_and_certificates(b"b", key, certificate, None, closed))
        expected = (certificate.public_bytes(serialization.Encoding.DER),)
        for _ in range(3):
            assert require_key_store(config).chain == stores.read_trust_store(config) == expected
        assert len(decoded) == count
    with pytest.raises(ConfigError, match="the password is wrong"):
        read_key_store(configured(tmp_path, "keystore.location=s keystore.password=other"))


def test_only_pkcs12_needs_cryptography(files: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    stores._pkcs12.cache_clear()
    monkeypatch.setitem(sys.modules, "cryptography.hazmat.primitives.serialization.pkcs12", None)
    with pytest.raises(ConfigError, match=r"pip install 'cryptography>=38'"):
        require_key_store(configured(files, "keystore.location=key.p12 keystore.password=secret"))
    require_key_store(configured(files, "keystore.type=PEM keystore.location=plain.pem"))
    require_key_store(configured(files, "keystore.location=key.jks keystore.password=secret key.password=keysecret"))


def test_inline_pem_is_accepted_without_line_breaks() -> None:
    """Line continuations in a properties file remove the line breaks."""
    texts = {
        "ssl.keystore.type": "PEM",
        "ssl.keystore.key": ISSUED.key.replace("\n", " "),
        "ssl.keystore.certificate.chain": ISSUED.chain.replace("\n", " ") + AUTHORITY.certificate.replace("\n", ""),
        "ssl.truststore.type": "PEM",
        "ssl.truststore.certificates": AUTHORITY.certificate.replace("\n", " "),
    }
    config = load(profile="none", settings=[f"{name}={text}" for name, text in texts.items()])
    keys = require_key_store(config)
    assert keys.chain == (CERTIFICATE, TRUSTED)
    server_context(config, keys)
    assert read_trust_store(config) == (TRUSTED,)


@pytest.mark.parametrize(
    ("given", "name", "words"),
    [
        ("", "ssl.keystore.location", "SASL_SSL listener needs a key store"),
        ("keystore.location=none", "ssl.keystore.location", "No such file"),
        ("keystore.location=plain.pem", "ssl.keystore.type", "Set the store type to PEM"),
        ("keystore.type=PEM keystore.location=key.p12", "ssl.keystore.type", "PKCS12 or JKS"),
        ("keystore.type=DER keystore.location=key.p12", "ssl.keystore.type", "one of PEM, PKCS12, JKS"),
        ("keystore.location=nothing", "ssl.keystore.location", "not in a supported format"),
        ("keystore.location=key.p12", "ssl.keystore.password", "is an encrypted JKS or PKCS12 store"),
        ("keystore.location=key.p12 keystore.password=x", "ssl.keystore.password", "the password is wrong"),
        ("keystore.location=key.jks keystore.password=x", "ssl.keystore.password", "the password is wrong"),
        ("keystore.location=cut.jks keystore.password=x", "ssl.keystore.password", "corrupt"),
        ("keystore.location=key.jks keystore.password=secret", "ssl.key.password", "does not decrypt key b"),
        ("keystore.location=ca.p12 keystore.password=secret", "ssl.keystore.location", "no private key"),
        ("keystore.password=secret", "ssl.keystore.location", "set when ssl.keystore.password is set"),
        (
            "keystore.type=PEM keystore.location=plain.pem keystore.password=x",
            "ssl.keystore.password",
            "has no store password",
        ),
        ("keystore.type=PEM keystore.location=ca.pem", "ssl.keystore.location", "contains none"),
        ("keystore.type=PEM keystore.location=two.pem", "ssl.keystore.location", "contains several"),
        ("keystore.type=PEM keystore.location=damaged.pem", "ssl.keystore.location", "certificate 1 is corrupt"),
        ("keystore.type=PEM keystore.location=cut.pem", "ssl.keystore.location", "certificate 1 is corrupt"),
        ("keystore.type=PEM keystore.location=other.pem", "ssl.keystore.location", "matches the first certificate"),
        ("keystore.type=PEM keystore.location=encrypted.pem", "ssl.key.password", "The private key is encrypted"),
        ("keystore.type=PEM keystore.location=encrypted.pem key.password=x", "ssl.key.password", "does not decrypt"),
        ("keystore.type=PEM keystore.key=x", "ssl.keystore.certificate.chain", "needs both"),
        ("keystore.key=x keystore.certificate.chain=x", "ssl.keystore.type", "must be PEM"),
    ],
)
def test_invalid_key_store_error_names_the_property_but_no_password(
    files: Path, given: str, name: str, words: str
) -> None:
    config = configured(files, given)
    with pytest.raises(ConfigError, match=words) as refusal:
        server_context(config, require_key_store(config))
    assert refusal.value.name == name
    assert "secret" not in str(refusal.value).replace("'[hidden]'", "")


@pytest.mark.parametrize(
    ("given", "name", "words"),
    [
        ("truststore.location=ca.pem", "ssl.truststore.type", "Set the store type to PEM"),
        ("truststore.location=ca.p12", "ssl.truststore.password", "no password is set"),
        ("truststore.password=x", "ssl.truststore.location", "set when ssl.truststore.password is set"),
        ("truststore.type=PEM truststore.certificates=x", "ssl.truststore.certificates", "contains no certificate"),
    ],
)
def test_invalid_trust_store_error_names_the_property(files: Path, given: str, name: str, words: str) -> None:
    with pytest.raises(ConfigError, match=words) as refusal:
        client_context(configured(files, given))
    assert refusal.value.name == name


def test_key_in_traditional_openssl_encryption_is_loaded() -> None:
    old = KEY.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.BestAvailableEncryption(b"keysecret"),
    ).decode()
    assert "Proc-Type:" in old
    texts = ["ssl.keystore.type=PEM", f"ssl.keystore.key={old}", f"ssl.keystore.certificate.chain={ISSUED.chain}"]
    config = load(profile="none", settings=[*texts, "ssl.key.password=keysecret"])
    server_context(config, require_key_store(config))
    assert b64encode(CERTIFICATE).decode()[:60] in ISSUED.chain
