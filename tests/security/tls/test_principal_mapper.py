"""Tests for distinguished names and `ssl.principal.mapping.rules`."""

from __future__ import annotations

import ssl

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import NameOID

from blumfeld.config.kafka_config import load
from blumfeld.config.values import ConfigError
from blumfeld.launch.security.certificate_authority import Authority
from blumfeld.security.principal import ANONYMOUS, Principal
from blumfeld.security.tls.certificates import distinguished_name, format_date, read_certificate
from blumfeld.security.tls.principal_mapper import NoMatchingRuleError, PrincipalMapper

ATTRIBUTES = x509.NameAttribute


def named(*parts: list[x509.NameAttribute]) -> bytes:
    return x509.Name([x509.RelativeDistinguishedName(part) for part in parts]).public_bytes()


@pytest.mark.parametrize(
    ("name", "text"),
    [
        (
            named(
                [ATTRIBUTES(NameOID.ORGANIZATION_NAME, "Judge")],
                [ATTRIBUTES(NameOID.ORGANIZATIONAL_UNIT_NAME, "Apps")],
                [ATTRIBUTES(NameOID.COMMON_NAME, "client")],
            ),
            "CN=client,OU=Apps,O=Judge",
        ),
        (named([ATTRIBUTES(NameOID.COMMON_NAME, ' a,b+"c" ')]), 'CN=\\ a\\,b\\+\\"c\\"\\ '),
        (named([ATTRIBUTES(NameOID.COMMON_NAME, "Jörg")]), "CN=Jörg"),
        (
            named([ATTRIBUTES(NameOID.COMMON_NAME, "x")], [ATTRIBUTES(NameOID.EMAIL_ADDRESS, "a@b")]),
            "1.2.840.113549.1.9.1=#1603614062,CN=x",
        ),
        (named([ATTRIBUTES(NameOID.DOMAIN_COMPONENT, "org")], [ATTRIBUTES(NameOID.USER_ID, "u")]), "UID=u,DC=org"),
    ],
)
def test_distinguished_names_are_formatted_like_java(name: bytes, text: str) -> None:
    assert distinguished_name(name) == text


SHORT = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/,RULE:^CN=(.*?),OU=(.*?),O=(.*?)$/$1@$2/L,DEFAULT"


@pytest.mark.parametrize(
    ("rules", "subject", "user"),
    [
        ("DEFAULT", "CN=a,O=b", "CN=a,O=b"),
        ("", "CN=a,O=b", None),
        (SHORT, "CN=Kafka,OU=ServiceUsers,O=x", "Kafka"),
        (SHORT, "CN=Adult,OU=Admins,O=x", "adult@admins"),
        (SHORT, "CN=else", "CN=else"),
        ("RULE:^CN=([^,]*).*$/$1/U", "CN=a,O=b", "A"),
        ("RULE:^CN=(a).*$/$12-\\$1-$7/", "CN=a,O=b", "a2-$1-$7"),
        ("RULE:^OU=.*$/x/", "CN=a", None),
    ],
)
def test_mapping_rules_derive_the_principal_name(rules: str, subject: str, user: str | None) -> None:
    users = PrincipalMapper(load(profile="none", settings=[f"ssl.principal.mapping.rules={rules}"]))
    if user is None:
        with pytest.raises(NoMatchingRuleError):
            users.from_subject(subject)
    else:
        assert users.from_subject(subject) == Principal("User", user)


@pytest.mark.parametrize("rules", ["x", "RULE:a/b", "RULE:(/b/", "DEFAULT/L"])
def test_malformed_mapping_rules_are_rejected(rules: str) -> None:
    with pytest.raises(ConfigError):
        PrincipalMapper(load(profile="none", settings=[f"ssl.principal.mapping.rules={rules}"]))


def test_certificate_maps_to_its_subject_and_none_to_anonymous() -> None:
    issued = Authority().issue("client", ["localhost", "127.0.0.1", "::1"])
    certificate = ssl.PEM_cert_to_DER_cert(issued.chain)
    users = PrincipalMapper(load(profile="none"))
    assert users.from_certificate(certificate) == Principal("User", "CN=client")
    assert users.from_certificate(None) is ANONYMOUS
    read = read_certificate(certificate)
    assert (read.issuer, read.names) == ("CN=Blumfeld's own CA", ("localhost", "127.0.0.1", "::1"))
    for damaged in (b"", b"\x30\x03\x02\x01", certificate[:50], b"\x30\x84\xff\xff\xff\xff"):
        with pytest.raises(ValueError, match=r"\w"):
            read_certificate(damaged)


def test_certificate_validity_dates_are_parsed() -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([ATTRIBUTES(NameOID.COMMON_NAME, "x")])
    import datetime

    begins, ends = (datetime.datetime(year, 2, 28, 23, 59, 58, tzinfo=datetime.UTC) for year in (2000, 2096))
    certificate = x509.CertificateBuilder(
        issuer_name=name,
        subject_name=name,
        public_key=key.public_key(),
        serial_number=1,
        not_valid_before=begins,
        not_valid_after=ends,
    ).sign(key, SHA256())
    from cryptography.hazmat.primitives.serialization import Encoding

    read = read_certificate(certificate.public_bytes(Encoding.DER))
    assert (read.not_before, read.not_after) == (int(begins.timestamp()), int(ends.timestamp()))
    assert (format_date(read.not_before), format_date(read.not_after + 2), format_date(0)) == (
        "2000-02-28",
        "2096-02-29",
        "1970-01-01",
    )
