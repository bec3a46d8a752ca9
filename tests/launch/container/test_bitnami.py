"""Tests that files and variables written for Bitnami's image secure the broker in the same way."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.config.listeners import parse_listeners
from blumfeld.config.values import ConfigError
from blumfeld.config.variables import environment_properties, without_node
from blumfeld.launch.container import variable_checks
from blumfeld.launch.settings import inputs
from tests.helpers.certificates import Certificates
from tests.launch.container.bitnami import bitnami, mount_certificates
from tests.launch.security.admission import (
    JAAS,
    PLAIN,
    accepts_password,
    node,
    principal_by_tls,
    started,
    warnings_of,
    write_properties,
)

SASL = {**node("SASL_PLAINTEXT"), "sasl.enabled.mechanisms": "PLAIN", JAAS: f'{PLAIN} user_sam="secret";'}


@pytest.mark.parametrize("directory", ["mount", "config", "config/kraft"])
def test_mounted_properties_file_is_applied(tmp_path: Path, image: dict[str, str], directory: str) -> None:
    write_properties(tmp_path / directory / "server.properties", SASL)
    config = started({**image, "KAFKA_CFG_NUM_PARTITIONS": "7"})
    assert parse_listeners(config).broker[0].security_protocol == "SASL_PLAINTEXT"
    assert accepts_password(config, "sam", "secret")
    assert not accepts_password(config, "sam", "other")
    assert config.int("num.partitions") == 7
    assert not started({}).is_given("sasl.enabled.mechanisms"), "the mounted file must be ignored outside a container"


@pytest.mark.parametrize(
    "override",
    [
        {"listener.security.protocol.map": "CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT"},
        {"listeners": "PLAINTEXT://:1,CONTROLLER://:2"},
    ],
)
def test_variables_cannot_undo_the_mounted_file(
    tmp_path: Path, image: dict[str, str], override: dict[str, str]
) -> None:
    write_properties(tmp_path / "mount" / "server.properties", SASL)
    started({**image, **bitnami(SASL), "KAFKA_CFG_LISTENERS": "CLIENT://:1,CONTROLLER://:39512"})
    with pytest.raises(ConfigError, match="Bitnami's image ignores variables"):
        started({**image, **bitnami(override)})


def test_a_mounted_file_is_never_skipped(
    tmp_path: Path, image: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    elsewhere = write_properties(tmp_path / "etc" / "server.properties", SASL)
    monkeypatch.setattr(variable_checks, "UNREAD_FILES", (elsewhere,))
    with pytest.raises(ConfigError, match="it is not read at this path"):
        started(image)
    assert accepts_password(started(image, elsewhere), "sam", "secret")
    (tmp_path / "mount").mkdir()
    (tmp_path / "mount" / "server.properties").symlink_to(tmp_path / "target")
    with pytest.raises(FileNotFoundError):
        started(image)
    write_properties(tmp_path / "target", SASL)
    write_properties(tmp_path / "apache" / "server.properties", node("PLAINTEXT"))
    with pytest.raises(ConfigError, match="A second properties file is mounted"):
        started(image)


def test_init_scripts_are_reported(tmp_path: Path, image: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inputs, "INIT_SCRIPTS", str(tmp_path))
    (warning,) = warnings_of(started(image))
    assert "are not run" in warning


@pytest.mark.parametrize("directory", ["mount", "config"])
@pytest.mark.parametrize("mechanisms", [{}, {"KAFKA_CFG_SASL_ENABLED_MECHANISMS": "PLAIN"}])
def test_a_mounted_jaas_file_replaces_the_user_variables(
    tmp_path: Path, image: dict[str, str], directory: str, mechanisms: dict[str, str]
) -> None:
    (tmp_path / directory).mkdir()
    (tmp_path / directory / "kafka_jaas.conf").write_text(f'KafkaServer {{ {PLAIN} user_sam="secret"; }};')
    users = {"KAFKA_CLIENT_USERS": "user", "KAFKA_CLIENT_PASSWORDS": "bitnami"}
    config = started({**image, **bitnami(node("SASL_PLAINTEXT")), **users, **mechanisms})
    assert accepts_password(config, "sam", "secret")
    assert not accepts_password(config, "user", "bitnami")


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["SSL", "SASL_SSL"])
def test_client_auth_can_be_required_for_one_listener(tmp_path: Path, image: dict[str, str], protocol: str) -> None:
    files = mount_certificates(tmp_path / "mount" / "certs")
    properties = {
        **node("SSL"),
        "listeners": "CLIENT://:1,MY_EXTERNAL://:2,CONTROLLER://:39512",
        "listener.security.protocol.map": f"CLIENT:SSL,MY_EXTERNAL:{protocol},CONTROLLER:PLAINTEXT",
    }
    tls = {"KAFKA_TLS_TYPE": "PEM", "KAFKA_TLS_CLIENT_AUTH": "none", "KAFKA_TLS_MY_EXTERNAL_CLIENT_AUTH": "required"}
    users = {"KAFKA_CLIENT_PASSWORDS": "secret"} if protocol == "SASL_SSL" else {}
    config = started({**image, **bitnami(properties), **tls, **users})
    assert principal_by_tls(config, None, "MY_EXTERNAL") is None
    assert principal_by_tls(config, files.client, "MY_EXTERNAL") is not None
    assert principal_by_tls(config, None, "CLIENT") == "ANONYMOUS"
    assert warnings_of(config) == []


@pytest.mark.parametrize("in_file", [False, True])
def test_client_auth_variable_applies_to_stores_set_in_properties(tmp_path: Path, in_file: bool) -> None:
    files = Certificates(tmp_path)
    Path(files.ca).write_text(files.authority.certificate, encoding="utf-16")  # as PowerShell's `>` writes it
    properties = {**node("SSL"), "ssl.keystore.type": "PEM", "ssl.keystore.location": files.server}
    tls = {"KAFKA_TLS_CLIENT_AUTH": "required", "KAFKA_TLS_TYPE": "PEM", "KAFKA_TLS_TRUSTSTORE_FILE": files.ca}
    if in_file:
        config = started(tls, write_properties(tmp_path / "server.properties", properties))
    else:
        config = started({**bitnami(properties), **tls})
    assert principal_by_tls(config, None) is None
    assert principal_by_tls(config, files.client) == "CN=client"


def test_a_mounted_file_may_name_the_copies_of_mounted_stores(tmp_path: Path, image: dict[str, str]) -> None:
    files = mount_certificates(tmp_path / "mount" / "certs")
    stores = {name: text.replace("/mount/", "/config/") for name, text in files.server_properties().items()}
    write_properties(tmp_path / "mount" / "server.properties", {**node("SSL"), **stores, "ssl.client.auth": "required"})
    config = started(image)
    assert principal_by_tls(config, None) is None
    assert principal_by_tls(config, files.client) == "CN=client"


@pytest.mark.slow
def test_sasl_listener_names_keep_their_underscore(tmp_path: Path) -> None:
    files = Certificates(tmp_path)
    properties = {
        **node("SSL"),
        **files.server_properties(),
        "listeners": "SASL_PLAINTEXT://:1,SASL_SSL://:2,CONTROLLER://:39512",
        "inter.broker.listener.name": "SASL_SSL",
    }
    del properties["listener.security.protocol.map"]
    config = started(
        {
            **bitnami(properties),
            "KAFKA_CLIENT_PASSWORDS": "other",
            "KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH": "required",
            "KAFKA_CFG_LISTENER_NAME_SASL_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG": f'{PLAIN} user_sam="secret";',
        }
    )
    assert principal_by_tls(config, None, "SASL_SSL") is None
    assert principal_by_tls(config, files.client, "SASL_SSL") is not None
    assert accepts_password(config, "sam", "secret", "SASL_PLAINTEXT")
    assert not accepts_password(config, "user", "other", "SASL_PLAINTEXT")


@pytest.mark.parametrize(
    ("variable", "name"),
    [
        ("SASL_SSL_CLIENT_AUTH", "sasl.ssl.client.auth"),
        ("SASL_SSL_KEYSTORE_LOCATION", "sasl.ssl.keystore.location"),
        ("SASL__SSL_SSL_CLIENT_AUTH", "sasl_ssl.ssl.client.auth"),
        ("MY_OWN_SSL_CLIENT_AUTH", "my_own.ssl.client.auth"),
        ("MY_OWN_SCRAM_SHA_512_SASL_JAAS_CONFIG", "my_own.scram-sha-512.sasl.jaas.config"),
    ],
)
def test_listener_names_are_recognized_in_variables(variable: str, name: str) -> None:
    environment = {"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "SASL:SASL_SSL,MY_OWN:SSL"}
    assert f"listener.name.{name}" in environment_properties({**environment, f"KAFKA_LISTENER_NAME_{variable}": "x"})


def test_test_clusters_ignore_the_variables_of_another_broker() -> None:
    names = ("KAFKA_TLS_EXTERNAL_CLIENT_AUTH", "KAFKA_MOUNTED_CONF_DIR", "ALLOW_PLAINTEXT_LISTENER", "KAFKA_OPTS_FILE")
    assert without_node(dict.fromkeys(names, "x")) == {}
