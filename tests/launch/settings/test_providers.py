"""Tests config providers and `${name}` in JAAS files: the resolved value authenticates, the placeholder never does."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.broker.dynamic_config.validation import validate_broker_configs
from blumfeld.config.describe import describe_broker, describe_others
from blumfeld.config.kafka_config import Config
from blumfeld.config.placeholders import DIRECTORY, ENV, FILE
from blumfeld.config.values import ConfigError
from blumfeld.launch.container.java_options import system_properties
from blumfeld.launch.settings.providers import resolve_providers
from tests.launch.security.admission import JAAS, PLAIN, accepts_password, node, started, variables, warnings_of

SASL = variables({**node("SASL_PLAINTEXT"), "sasl.enabled.mechanisms": "PLAIN"})
SECRET = "s3cr3t"
DECLARED = {
    "config.providers": "e,f,d",
    "config.providers.e.class": ENV,
    "config.providers.f.class": FILE,
    "config.providers.d.class": DIRECTORY,
}


@pytest.fixture
def secrets(tmp_path: Path) -> Path:
    for name in ("secrets", "secrets-other"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "users.properties").write_text(f"sam={SECRET}\r\n", encoding="utf-16")
        (tmp_path / name / "sam").write_text(f"{SECRET}\n", encoding="utf-8-sig")
    return tmp_path / "secrets"


def with_password(password: str, properties: dict[str, str], **environment: str) -> Config:
    given = variables({**properties, JAAS: f'{PLAIN} user_sam="{password}";'})
    return started({**SASL, **given, "SAM_PASSWORD": SECRET, **environment})


@pytest.mark.parametrize("placeholder", ["${e:SAM_PASSWORD}", "${f:DIR/users.properties:sam}", "${d:DIR:sam}"])
def test_the_provided_value_is_the_password(secrets: Path, placeholder: str) -> None:
    placeholder = placeholder.replace("DIR", str(secrets))
    limits = {f"config.providers.{name}.param.allowed.paths": str(secrets) for name in "fd"}
    config = with_password(placeholder, {**DECLARED, **limits, "config.providers.e.param.allowlist.pattern": "SAM_.*"})
    assert accepts_password(config, "sam", SECRET)
    assert not accepts_password(config, "sam", placeholder)
    assert warnings_of(config) == []
    assert SECRET not in repr([*describe_broker(config), *describe_others(config)])


@pytest.mark.parametrize(
    ("placeholder", "properties", "cause"),
    [
        ("${e:UNSET}", {}, "UNSET is not set"),
        ("${e:${NESTED}}", {}, "is not set"),
        ("${e:SAM_PASSWORD:default}", {}, "without a path or a default"),
        ("${e:SAM_PASSWORD}", {"config.providers.e.param.allowlist.pattern": "SAM"}, "does not match"),
        ("${e:SAM_PASSWORD}", {"config.providers.e.param.allowlist.pattern": "("}, "not a valid regular expression"),
        ("${e:SAM_PASSWORD}", {"config.providers.e.param.allow.list": "X"}, "The only parameter"),
        ("${f:DIR/users.properties:ada}", {}, "has no property ada"),
        ("${f:DIR/missing:sam}", {}, "No such file"),
        ("${f:sam}", {}, "the path is missing"),
        ("${f:DIR-other/users.properties:sam}", {"config.providers.f.param.allowed.paths": "DIR"}, "is outside"),
        ("${d:DIR/../secrets-other:sam}", {"config.providers.d.param.allowed.paths": "DIR"}, "is outside"),
        ("${d:DIR:../secrets-other/sam}", {}, "not the name of a file"),
        ("${d:DIR:sam}", {"config.providers.d.param.allowed.paths": "secrets"}, "absolute paths"),
        ("a${vault:kafka:sam}b", {}, "'vault' is not in config.providers"),
        ("x", {"config.providers": "vault", "config.providers.vault.class": "com.example.Vault"}, "Java classes"),
        ("x", {"config.providers": "vault"}, "config.providers.vault.class"),
        ("a${env:SAM_PASSWORD}", {"config.providers": ""}, "Add env to config.providers"),
        ("${vault:kafka:sam}", {"config.providers": ""}, "'vault' is not in config.providers"),
    ],
)
def test_an_unresolved_placeholder_stops_the_start(
    secrets: Path, placeholder: str, properties: dict[str, str], cause: str
) -> None:
    properties = {name: text.replace("DIR", str(secrets)) for name, text in properties.items()}
    with pytest.raises(ConfigError, match=cause) as error:
        with_password(placeholder.replace("DIR", str(secrets)), {**DECLARED, **properties})
    assert SECRET not in str(error.value)


def test_a_placeholder_does_not_become_a_scram_password() -> None:
    given = {"KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512", "KAFKA_CLIENT_PASSWORDS": "${vault:kafka:user}"}
    with pytest.raises(ConfigError, match=r"'vault' is not in config\.providers"):
        started({**SASL, **given})


def test_a_password_that_only_resembles_a_placeholder_is_literal() -> None:
    assert accepts_password(with_password("x${a:b}y", {}), "sam", "x${a:b}y")


def test_a_shell_variable_in_a_password_is_reported() -> None:
    (warning,) = warnings_of(with_password("${SAM_PASSWORD}", {}))
    assert "used literally" in warning


def test_provided_values_are_not_resolved_again() -> None:
    config = with_password("${env:OUTER}", {"config.providers": "env"}, OUTER="${env:SAM_PASSWORD}")
    assert not accepts_password(config, "sam", SECRET)


@pytest.mark.parametrize("name", ["num.partitions", "listener.name.client.ssl.client.auth", "sasl.jaas.config"])
def test_an_invalid_provided_value_is_not_quoted(name: str) -> None:
    with pytest.raises(ConfigError, match=name) as error:
        with_password("x", {"config.providers": "env", name: "${env:SAM_PASSWORD}"})
    assert SECRET not in str(error.value)


def test_typed_values_and_listeners_can_be_provided() -> None:
    provided = {"num.partitions": "${env:N}", "listener.security.protocol.map": "CLIENT:${env:P},CONTROLLER:PLAINTEXT"}
    given = variables({**node("PLAINTEXT"), "config.providers": "env", **provided}, "KAFKA_CFG_")
    config = started({**given, "N": "7", "P": "SASL_PLAINTEXT", "KAFKA_CLIENT_PASSWORDS": "${env:N}"})
    assert config.int("num.partitions") == 7
    assert accepts_password(config, "user", "7")


def test_an_overridden_placeholder_need_not_resolve(tmp_path: Path) -> None:
    (file := tmp_path / "server.properties").write_text("config.providers=env\nnum.partitions=${env:UNSET}\n")
    assert started({"KAFKA_NUM_PARTITIONS": "3"}, str(file)).int("num.partitions") == 3


def test_providers_resolve_in_client_properties() -> None:
    properties = {"config.providers": "env", "bootstrap.servers": "${env:HOST}:${env:PORT}"}
    assert resolve_providers(properties, {"HOST": "a", "PORT": "1"}, "file")["bootstrap.servers"] == "a:1"


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("listener.name.new.plain.sasl.jaas.config", f'{PLAIN} user_sam="${{env:SAM_PASSWORD}}";'),
        ("listener.name.client.principal.builder.class", "com.example.Builder"),
    ],
)
def test_dynamic_configs_take_neither_placeholders_nor_plugins(name: str, text: str) -> None:
    config = with_password("x", {"config.providers": "env"})
    error = validate_broker_configs(config, {name: text}, per_broker=True)
    assert error is not None
    assert name in str(error.message)
    assert name not in config.with_dynamic({}, {name: text}).unknown


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "latin-1"])
def test_system_properties_are_expanded_in_a_jaas_file(tmp_path: Path, encoding: str) -> None:
    text = f'// Grüße\nKafkaServer {{ {PLAIN} user_sam="${{sam.password}}" user_ada="grün"; }};\n'
    (file := tmp_path / "jaas.conf").write_text(text, encoding=encoding)
    options = f"-Djava.security.auth.login.config={file}"
    config = started({**SASL, "KAFKA_OPTS": f'{options} -Dsam.password=se"cr\\et'})
    assert accepts_password(config, "sam", 'se"cr\\et')
    assert accepts_password(config, "ada", "grün")
    assert not accepts_password(config, "sam", "${sam.password}")
    with pytest.raises(ConfigError, match=r"Add -Dsam\.password="):
        started({**SASL, "KAFKA_OPTS": options})


def test_system_properties_are_parsed_from_java_options() -> None:
    environment = {"JAVA_TOOL_OPTIONS": "-Da=0 -Dz=9", "KAFKA_OPTS": """-Xmx1g -Da=1 -Db="2 3" '-Dc=4 5' -Dd==x -De="""}
    assert system_properties(environment) == {"a": "1", "b": "2 3", "c": "4 5", "d": "=x", "e": "", "z": "9"}


@pytest.mark.parametrize("placeholder", ["${f:DIR/users.properties:sam}", "${d:DIR:sam}"])
@pytest.mark.parametrize(
    ("allowed", "used"),
    [("link", "secrets"), ("secrets", "link"), ("link", "link"), ("secrets", "secrets/outside")],
)
def test_allowed_paths_accept_symbolic_links(secrets: Path, placeholder: str, allowed: str, used: str) -> None:
    root = secrets.parent
    (root / "link").symlink_to(secrets)
    (secrets / "outside").symlink_to(root / "secrets-other")
    limits = {f"config.providers.{name}.param.allowed.paths": str(root / allowed) for name in "fd"}
    config = with_password(placeholder.replace("DIR", str(root / used)), {**DECLARED, **limits})
    assert accepts_password(config, "sam", SECRET)
