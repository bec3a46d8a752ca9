"""Tests that harmless inputs which resemble unenforceable security settings do not fail the start."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.config.values import ConfigError
from blumfeld.launch.container import variable_checks
from tests.launch.container.bitnami import bitnami
from tests.launch.container.dockerfile import image_environment
from tests.launch.security.admission import (
    PLAIN,
    accepts_password,
    node,
    started,
    variables,
    warnings_of,
    write_properties,
)

SAMPLE_FILE = {
    "listeners": "PLAINTEXT://:39511,CONTROLLER://:39512",
    "listener.security.protocol.map": (
        "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL"
    ),
}
SASL = bitnami({**node("SASL_PLAINTEXT"), "sasl.enabled.mechanisms": "PLAIN"})


def jaas_option(path: Path, password: str) -> dict[str, str]:
    path.parent.mkdir(exist_ok=True)
    path.write_text(f'KafkaServer {{ {PLAIN} user_sam="{password}"; }};')
    return {"KAFKA_OPTS": f"-Djava.security.auth.login.config={path}"}


def test_unread_properties_file_fails_the_start_only_if_it_restricts_access(
    tmp_path: Path, image: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    unread = tmp_path / "etc" / "server.properties"
    monkeypatch.setattr(variable_checks, "UNREAD_FILES", (write_properties(unread, SAMPLE_FILE),))
    started({**image, **variables(node("PLAINTEXT"))})
    for secured in ({"listeners": "SASL_SSL://:1"}, {"create.topic.policy.class.name": "com.example.Policy"}):
        write_properties(unread, {**SAMPLE_FILE, **secured})
        with pytest.raises(ConfigError, match="it is not read at this path"):
            started(image)
    write_properties(tmp_path / "mount" / "server.properties", SAMPLE_FILE)
    started({**image, **bitnami(node("PLAINTEXT"))})


@pytest.mark.parametrize("password", ["a${b}c", "a${b:c}d", "x${#!}", "${x"])
def test_jaas_password_that_resembles_a_placeholder_is_literal(tmp_path: Path, password: str) -> None:
    config = started({**SASL, **jaas_option(tmp_path / "jaas", password)})
    assert accepts_password(config, "sam", password)
    assert not accepts_password(config, "sam", "ac")


@pytest.mark.parametrize("password", ["${secret}", "${a}${b}", "v2-${sam.password}", "${SAM_PASSWORD}!"])
def test_an_undefined_system_property_stops_the_start(tmp_path: Path, password: str) -> None:
    with pytest.raises(ConfigError, match="is not set"):
        started({**SASL, **jaas_option(tmp_path / "jaas", password)})


def test_a_user_without_a_password_is_reported() -> None:
    config = started({**SASL, "KAFKA_CLIENT_USERS": "sam,ada", "KAFKA_CLIENT_PASSWORDS": "secret"})
    assert accepts_password(config, "sam", "secret")
    assert not any(accepts_password(config, "ada", password) for password in ("", "secret", "bitnami"))
    (warning,) = warnings_of(config)
    assert "ada is not created" in warning


@pytest.mark.parametrize(
    ("file", "users"),
    [
        ("jaas", {"KAFKA_CLIENT_USERS": "user"}),
        ("jaas", {"KAFKA_CLIENT_PASSWORDS": "bitnami"}),
        ("jaas", {"KAFKA_BROKER_USER": "user", "KAFKA_BROKER_PASSWORD": "bitnami"}),
        ("config/kafka_jaas.conf", {"KAFKA_CLIENT_USERS": "user", "KAFKA_CLIENT_PASSWORDS": "bitnami"}),
    ],
)
def test_leftover_variables_do_not_replace_a_jaas_file(
    tmp_path: Path, image: dict[str, str], file: str, users: dict[str, str]
) -> None:
    config = started({**image, **SASL, **users, **jaas_option(tmp_path / file, "secret")})
    assert accepts_password(config, "sam", "secret")
    assert not accepts_password(config, "user", "bitnami")


def test_the_protocol_map_secures_the_default_listener() -> None:
    properties = {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
        "inter.broker.listener.name": "PLAINTEXT",
    }
    users = {"KAFKA_CLIENT_USERS": "sam", "KAFKA_CLIENT_PASSWORDS": "secret"}
    config = started({**image_environment(), **bitnami(properties), **users})
    assert accepts_password(config, "sam", "secret", "PLAINTEXT")
    assert not accepts_password(config, "sam", "other", "PLAINTEXT")


def test_shell_syntax_outside_a_password_is_kept() -> None:
    assert started({"KAFKA_BROKER_RACK": "${RACK:-a}"})["broker.rack"] == "${RACK:-a}"


def test_confluents_authorizer_is_replaced_unless_it_has_roles() -> None:
    environment = {
        "KAFKA_AUTHORIZER_CLASS_NAME": "io.confluent.kafka.security.authorizer.ConfluentServerAuthorizer",
        "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND": "true",
    }
    started(environment)
    with pytest.raises(ConfigError, match=r"authorizer\.class\.name"):
        started({**environment, "KAFKA_CONFLUENT_AUTHORIZER_ACCESS_RULE_PROVIDERS": "CONFLUENT,KRAFT_ACL"})
