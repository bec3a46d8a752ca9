"""Tests for the TLS protocol, cipher suite and hostname verification properties."""

from __future__ import annotations

import ssl

import pytest

from blumfeld.config.kafka_config import Config, load
from blumfeld.config.values import ConfigError
from blumfeld.launch.security.certificate_authority import Authority
from blumfeld.security.tls.contexts import client_context, require_key_store, server_context

ISSUED = Authority().issue("broker", ["localhost"])
OLD, NEW = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3


def configured(*settings: str) -> Config:
    keys = ("keystore.type=PEM", f"keystore.key={ISSUED.key}", f"keystore.certificate.chain={ISSUED.chain}")
    return load(profile="none", settings=[f"ssl.{setting}" for setting in (*keys, *settings)])


def server(*settings: str) -> ssl.SSLContext:
    config = configured(*settings)
    return server_context(config, require_key_store(config))


@pytest.mark.parametrize(
    ("setting", "versions"),
    [
        ("enabled.protocols=TLSv1.2,TLSv1.3", (OLD, NEW)),
        ("enabled.protocols=", (OLD, NEW)),
        ("enabled.protocols=TLSv1.3", (NEW, NEW)),
        ("cipher.suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", (OLD, OLD)),
        ("cipher.suites=TLS_AES_256_GCM_SHA384", (NEW, NEW)),
        ("cipher.suites=TLS_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", (OLD, NEW)),
        ("protocol=TLSv1.2", (OLD, NEW)),  # ssl.protocol affects only clients.
    ],
)
def test_listener_tls_versions_follow_the_config(setting: str, versions: tuple[int, int]) -> None:
    context = server(setting)
    assert (context.minimum_version, context.maximum_version) == versions


def test_only_configured_cipher_suites_are_enabled_before_tls_1_3(caplog: pytest.LogCaptureFixture) -> None:
    suites = (
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_256_CBC_SHA,SSL_RSA_WITH_3DES_EDE_CBC_SHA,AES128-SHA"
    )
    found = [each["name"] for each in server(f"cipher.suites={suites}").get_ciphers() if each["protocol"] != "TLSv1.3"]
    assert found == ["ECDHE-RSA-AES128-GCM-SHA256", "AES256-SHA", "AES128-SHA"]
    assert "which stay disabled: SSL_RSA_WITH_3DES_EDE_CBC_SHA." in caplog.text


@pytest.mark.parametrize(
    ("setting", "words"),
    [
        ("enabled.protocols=SSLv3", "older protocols are insecure"),
        ("enabled.protocols=TLSv1.1,TLSv1.3", "a contiguous range"),
        ("cipher.suites=TLS_UNHEARD_OF", "TLS_UNHEARD_OF is not a known cipher suite"),
        ("cipher.suites=TLS_X_WITH_Y", "at least one suite for"),
        ("engine.factory.class=com.example.Mine", "Java classes cannot be loaded"),
    ],
)
def test_invalid_listener_tls_config_is_rejected(setting: str, words: str) -> None:
    with pytest.raises(ConfigError, match=words):
        server(setting)


def test_client_verifies_the_hostname_unless_disabled() -> None:
    assert client_context(configured()).check_hostname
    lax = client_context(configured("endpoint.identification.algorithm="))
    assert (lax.check_hostname, lax.verify_mode) == (False, ssl.CERT_REQUIRED)
    with pytest.raises(ConfigError, match="https, or empty"):
        client_context(configured("endpoint.identification.algorithm=LDAPS"))


def test_ssl_protocol_caps_the_client_tls_version() -> None:
    assert client_context(configured("protocol=TLSv1.2")).maximum_version == OLD
    with pytest.raises(ConfigError, match=r"that ssl.protocol=TLSv1.2 allows"):
        client_context(configured("protocol=TLSv1.2", "enabled.protocols=TLSv1.3"))
