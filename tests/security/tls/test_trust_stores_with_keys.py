"""Tests that, as in Java, a key entry in a trust store makes only its own certificate trusted."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import pkcs12

from blumfeld.config.kafka_config import Config
from blumfeld.security.tls.stores import as_pem, read_key_store
from tests.helpers.certificates import Certificates
from tests.launch.security.admission import node, principal_by_tls, started, variables
from tests.security.tls.key_entries import key_entry

needs_keytool = pytest.mark.skipif(shutil.which("keytool") is None, reason="needs Java's keytool")


def trusting(store: Path) -> Config:
    properties = {
        **node("SSL"),
        **{f"ssl.{kind}store.location": str(store) for kind in ("key", "trust")},
        **{f"ssl.{kind}store.password": "secret" for kind in ("key", "trust")},
        "ssl.client.auth": "required",
    }
    return started(variables(properties))


def keytool(store: Path, *arguments: str) -> None:
    command = ["keytool", "-keystore", str(store), "-storepass", "secret", "-noprompt", *arguments]
    subprocess.run(command, check=True, capture_output=True, timeout=120)


def assert_only_the_entry_is_trusted(config: Config, files: Certificates) -> None:
    with_chain = files.write("chain.pem", Path(files.client).read_text() + files.authority.certificate)
    assert principal_by_tls(config, files.client) == "CN=client"
    assert principal_by_tls(config, with_chain) == "CN=client"
    assert principal_by_tls(config, files.issue("sibling.pem", "sibling")) is None


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("scheme", [pkcs12.PBES.PBESv2SHA256AndAES256CBC, pkcs12.PBES.PBESv1SHA1And3KeyTripleDESCBC])
def test_issuers_of_a_key_entry_are_not_trusted(tmp_path: Path, scheme: pkcs12.PBES) -> None:
    files = Certificates(tmp_path)
    assert_only_the_entry_is_trusted(trusting(key_entry(files, scheme)), files)


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("openssl") is None, reason="needs openssl")
@pytest.mark.parametrize("options", [[], ["-certpbe", "NONE"]])
def test_issuers_in_an_openssl_store_are_not_trusted(tmp_path: Path, options: list[str]) -> None:
    files, store = Certificates(tmp_path), tmp_path / "a.p12"
    command = ["openssl", "pkcs12", "-export", "-in", files.client, "-certfile", files.ca, "-out", str(store)]
    subprocess.run([*command, "-passout", "pass:secret", *options], check=True, timeout=60)
    assert_only_the_entry_is_trusted(trusting(store), files)


@pytest.mark.java
@needs_keytool
@pytest.mark.parametrize(
    "options", [pytest.param([], marks=pytest.mark.full), ["-J-Dkeystore.pkcs12.legacy"]], ids=["aes", "rc2"]
)
def test_a_ca_imported_beside_the_key_is_trusted(tmp_path: Path, options: list[str]) -> None:
    files, store = Certificates(tmp_path), tmp_path / "both.p12"
    source = ["-srckeystore", str(key_entry(files)), "-srcstorepass", "secret"]
    keytool(store, "-importkeystore", *source, *options)
    assert_only_the_entry_is_trusted(trusting(store), files)
    keytool(store, "-importcert", "-alias", "ca", "-file", files.ca, *options)
    assert principal_by_tls(trusting(store), files.issue("sibling.pem", "sibling")) == "CN=sibling"


@pytest.mark.java
@needs_keytool
def test_a_self_signed_jks_serves_as_both_stores(tmp_path: Path) -> None:
    files, store = Certificates(tmp_path), tmp_path / "self.jks"
    keytool(store, "-genkeypair", "-keyalg", "RSA", "-storetype", "JKS", "-dname", "CN=self", "-keypass", "secret")
    config = trusting(store)
    keys = read_key_store(config)
    assert keys is not None
    own = files.write("self.pem", keys.key + as_pem("CERTIFICATE", keys.chain[0]))
    assert principal_by_tls(config, own) == "CN=self"
    assert principal_by_tls(config, files.client) is None
