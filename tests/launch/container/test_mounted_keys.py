"""Tests key stores that are mounted as for Apache's and Bitnami's images."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.config.kafka_config import load
from blumfeld.launch.container import mounted_keys
from blumfeld.launch.container.mounted_keys import with_mounted_keys

SSL = {"KAFKA_ADVERTISED_LISTENERS": "SSL://kafka:9093"}


def properties(environment: dict[str, str]) -> dict[str, object]:
    config = load(profile="none", environment=with_mounted_keys(environment))
    assert not config.unknown
    return {
        name.removeprefix("ssl."): config[name] for name in config if name.startswith("ssl.") and config.is_given(name)
    }


def test_key_store_variables_of_apache_image(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mounted_keys, "SECRETS", str(tmp_path))
    (tmp_path / "credentials").write_text("secret\n")
    given = {
        "KAFKA_SSL_KEYSTORE_FILENAME": "kafka.jks",
        "KAFKA_SSL_KEYSTORE_CREDENTIALS": "credentials",
        "KAFKA_SSL_KEY_CREDENTIALS": "credentials",
    }
    assert properties({**SSL, **given}) == {
        "keystore.location": str(tmp_path / "kafka.jks"),
        "keystore.password": "secret",
        "key.password": "secret",
    }
    given["KAFKA_SSL_TRUSTSTORE_CREDENTIALS"] = "none"
    with pytest.raises(FileNotFoundError):
        properties({**SSL, **given})


def test_key_store_files_of_bitnami_image(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mounted_keys, "CERTIFICATES", (str(tmp_path / "none"), str(tmp_path)))
    for name in ("keystore.jks", "keystore.pem", "keystore.key", "truststore.pem"):
        (tmp_path / f"kafka.{name}").write_text(name)
    assert properties({**SSL, "KAFKA_CERTIFICATE_PASSWORD": "secret"}) == {
        "client.auth": "required",
        "keystore.type": "JKS",
        "truststore.type": "JKS",
        "keystore.location": str(tmp_path / "kafka.keystore.jks"),
        "truststore.location": str(tmp_path / "kafka.truststore.jks"),
        **dict.fromkeys(("key.password", "keystore.password", "truststore.password"), "secret"),
    }
    given = {"KAFKA_TLS_TYPE": "PEM", "KAFKA_TLS_CLIENT_AUTH": "none", "KAFKA_CFG_SSL_KEY_PASSWORD": "own"}
    assert properties({**SSL, **given}) == {
        "client.auth": "none",
        "keystore.type": "PEM",
        "truststore.type": "PEM",
        "keystore.key": "keystore.key",
        "keystore.certificate.chain": "keystore.pem",
        "truststore.certificates": "truststore.pem",
        "key.password": "own",
    }
