"""Tests that a SHA-1 certificate is served only where it weakens no other TLS setting."""

from __future__ import annotations

import shutil
import ssl
import subprocess
from contextlib import suppress

import pytest

from blumfeld.cli.servers.registry_variables import listener_context
from blumfeld.config.kafka_config import load
from blumfeld.config.values import ConfigError
from blumfeld.security.tls.contexts import client_context
from blumfeld.security.tls.credentials import Credentials
from tests.helpers.certificates import Certificates

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not shutil.which("openssl"), reason="needs the openssl command"),
    pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1:DeprecationWarning"),
]
EVERY_SUITE = "ALL:COMPLEMENTOFALL"


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    certificates = Certificates(tmp_path_factory.mktemp("certificates"))
    for digest in ("sha1", "sha256"):
        certificates.issue_weak(f"{digest}.pem", digest)
    return certificates


def configured(files, name, *settings):
    properties = files.server_properties(ssl_keystore_location=str(files.directory / f"{name}.pem"))
    return load(profile="none", settings=[*map("=".join, properties.items()), *settings])


def lenient_client(suites=EVERY_SUITE):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_ciphers(f"{suites}:@SECLEVEL=0")
    return context


def handshake(server, client):
    """Return the negotiated protocol version and cipher suite, or None if the handshake fails."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(to_client, to_server), server.wrap_bio(to_server, to_client, server_side=True)
    try:
        for end in ends * 3:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLError:
        return None
    return ends[1].version(), ends[1].cipher()[0]


def accepted(server):
    """Return each pair of protocol version and cipher suite that a client can negotiate with `server`."""
    suites = [suite["name"] for suite in lenient_client().get_ciphers() if suite["protocol"] != "TLSv1.3"]
    offers = [(version, suite) for version in ("TLSv1", "TLSv1_1", "TLSv1_2") for suite in suites]
    found = set()
    for version, suite in [*offers, ("TLSv1_3", EVERY_SUITE)]:
        client = lenient_client(suite)
        client.minimum_version = client.maximum_version = ssl.TLSVersion[version]
        found.add(handshake(server, client))
    return found - {None}


@pytest.mark.parametrize(
    "settings",
    [
        (),
        ("ssl.enabled.protocols=TLSv1.3",),
        ("ssl.cipher.suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",),
        (
            "ssl.enabled.protocols=TLSv1,TLSv1.1,TLSv1.2",
            "ssl.cipher.suites=ECDHE-RSA-AES128-SHA,AES128-SHA,NULL-SHA,NULL-MD5,AECDH-AES128-SHA",
        ),
    ],
)
def test_protocols_and_cipher_suites_are_the_same_as_with_sha256(files, settings):
    strong, weak = (Credentials(configured(files, name, *settings), "SSL") for name in ("sha256", "sha1"))
    assert (strong.has_sha1_signature, weak.has_sha1_signature) == (False, True)
    assert strong.context.security_level > 0
    assert accepted(weak.context) == accepted(strong.context) != set()


@pytest.mark.parametrize("client_auth", ["requested", "required"])
def test_listener_with_client_authentication_refuses_and_names_the_fix(files, client_auth):
    config = configured(files, "sha1", f"ssl.client.auth={client_auth}", "ssl.key.password=unused")
    with pytest.raises(ConfigError, match=r"signed with SHA-1.*SHA-256.*ssl.client.auth=none"):
        Credentials(config, "SSL")
    assert handshake(Credentials(config, "SASL_SSL", is_sasl=True).context, lenient_client())  # ignores the setting


def test_sha1_certificate_is_refused_for_outgoing_connections(files):
    with pytest.raises(ConfigError, match=r"signed with SHA-1.*connections to brokers.*SHA-256"):
        client_context(configured(files, "sha1"))


@pytest.mark.parametrize(("digest", "bits", "words"), [("md5", 2048, "signed with MD5"), ("sha1", 1024, "too short")])
def test_weaker_certificates_are_always_refused(files, digest, bits, words):
    files.issue_weak("weaker.pem", digest, bits)
    with pytest.raises(ConfigError, match=words):
        Credentials(configured(files, "weaker"), "SSL")


def test_refusal_does_not_depend_on_openssl_checking_signatures(files, monkeypatch):
    files.issue_weak("md5.pem", "md5")
    monkeypatch.setattr(ssl.SSLContext, "load_cert_chain", lambda *args, **kwargs: None)
    with pytest.raises(ConfigError, match="signed with MD5"):
        Credentials(configured(files, "md5"), "SSL")
    with pytest.raises(ConfigError, match="signed with SHA-1"):
        Credentials(configured(files, "sha1", "ssl.client.auth=required"), "SSL")
    with pytest.raises(ConfigError, match="signed with SHA-1"):
        client_context(configured(files, "sha1"))


def test_rsa_pss_digest_counts_and_the_signature_of_a_root_does_not(files):
    def openssl(command, stdin=None):
        arguments = ["openssl", *command.split()]
        done = subprocess.run(arguments, input=stdin, cwd=files.directory, capture_output=True, check=True, text=True)
        return done.stdout

    key = openssl("pkey -in sha256.pem")
    openssl("req -x509 -sha1 -key sha1.pem -subj /CN=root -out root.pem")
    root = (files.directory / "root.pem").read_text()
    request = openssl("req -new -key sha256.pem -subj /CN=localhost")
    for digest in ("sha1", "sha256"):
        signing = f"x509 -req -{digest} -sigopt rsa_padding_mode:pss -CA root.pem -CAkey sha1.pem -set_serial 7"
        files.write(f"pss-{digest}.pem", key + openssl(signing, request) + root)
    assert not Credentials(configured(files, "pss-sha256", "ssl.client.auth=required"), "SSL").has_sha1_signature
    assert Credentials(configured(files, "pss-sha1"), "SSL").has_sha1_signature
    with pytest.raises(ConfigError, match="signed with SHA-1"):
        Credentials(configured(files, "pss-sha1", "ssl.client.auth=required"), "SSL")


def test_schema_registry_serves_a_sha1_certificate_with_a_warning(files, caplog):
    properties = {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(files.directory / "sha1.pem")}
    assert handshake(listener_context(properties, "environment"), lenient_client())
    assert "schema registry has a SHA-1 signature" in caplog.text
