"""Tests how the fixtures, `run` and `crash-test` treat variables that may be meant for the application's clients."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.config.kafka_config import Config
from blumfeld.config.options import BROKER_OPTIONS
from blumfeld.config.values import ConfigError
from blumfeld.config.variables import variable_of
from blumfeld.launch.security.certificates import SERVER, enable_tls
from blumfeld.launch.settings.shared_variables import resolve_shared
from blumfeld.node.cluster_security import ClusterSecurity
from blumfeld.security.tls.credentials import Credentials
from blumfeld.testing import Cluster, StartFailed
from blumfeld.testing import environment as fixture_environment
from tests.launch.settings.resolution import found
from tests.testing.pytest_runs import run

SECRET = "s3cr3t"
# The properties of the Java clients and of librdkafka that are also broker properties.
ORDINARY = [
    *("compression.gzip.level", "compression.lz4.level", "compression.type", "compression.zstd.level"),
    *("config.providers", "connections.max.idle.ms", "fetch.max.bytes", "message.max.bytes", "metric.reporters"),
    *("request.timeout.ms", "socket.connection.setup.timeout.max.ms", "socket.connection.setup.timeout.ms"),
    *("socket.receive.buffer.bytes", "socket.send.buffer.bytes"),
    *(name for name in BROKER_OPTIONS if name.startswith("metrics.")),
]
SECURITY = ["security.providers", *(name for name in BROKER_OPTIONS if name.startswith(("ssl.", "sasl.")))]
VALUES = ("", "None", "-5", "0", "5", "5000000", "gzip", "${env:UNSET}", SECRET, f"{SECRET}\\\\ \\u12")


def shared(environment: dict[str, str], **options: object) -> tuple[Config, str]:
    """Return the configuration and the warnings. Skipped variables are removed from `environment`."""
    warnings: list[str] = []
    resolved = resolve_shared(environment, lambda: found(environment, **options), warnings.append)
    return resolved.config, "\n".join(warnings)


def is_valid(environment: dict[str, str], **options: object) -> bool:
    try:
        found(environment, **options)
    except ConfigError:
        return False
    return True


@pytest.fixture(scope="module")
def tls() -> Iterator[ClusterSecurity]:
    with ClusterSecurity.for_data(None) as security:
        enable_tls(security)
        security.save()
        yield security


@pytest.mark.quick_sample(one_in=10)
@pytest.mark.parametrize("name", ORDINARY)
def test_a_value_applies_if_it_is_valid_and_is_named_either_way(name: str) -> None:
    for variable in variable_of(name), variable_of(f"cfg.{name}"):
        for value in VALUES:
            applies = is_valid({variable: value})
            config, warnings = shared({variable: value})
            assert (config.origin(name) == "environment") == applies
            assert warnings.startswith(f"The test brokers {'apply' if applies else 'ignore'} {variable} from")


@pytest.mark.slow
def test_a_security_value_applies_or_stops_the_start_and_secrets_stay_hidden(tls: ClusterSecurity) -> None:
    for name in SECURITY:
        for value in "", f"{SECRET} ${{env:UNSET}}", SECRET:
            try:
                config, output = shared({variable_of(name): value}, security=tls)
            except ConfigError as error:
                output = str(error)
                assert not is_valid({variable_of(name): value}, security=tls)
            else:
                assert variable_of(name) in output
                assert config.origin(name) == "environment" or name.startswith(("ssl.keystore.", "ssl.key."))
            assert SECRET not in output or not BROKER_OPTIONS[name].sensitive


@pytest.mark.parametrize(
    "environment",
    [
        {"KAFKA_AUTHORIZER_CLASS_NAME": "com.example.Authorizer"},
        {"KAFKA_CREATE_TOPIC_POLICY_CLASS_NAME": "com.example.Policy"},
        {"KAFKA_LISTENER_NAME_PLAINTEXT_SSL_CLIENT_AUTH": "required"},
        {"KAFKA_LISTENERS": "SASL_SSL://no-port"},
        {"KAFKA_LISTENERS": "A://no-port", "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "A:SSL,PLAINTEXT:PLAINTEXT"},
        {"ALLOW_PLAINTEXT_LISTENER": "no"},
    ],
)
def test_a_restriction_is_never_skipped(environment: dict[str, str]) -> None:
    with pytest.raises(ConfigError):
        shared(environment)


def test_stored_data_does_not_fall_back_to_the_default_retention(tmp_path: Path) -> None:
    assert "ignore" in shared({"KAFKA_LOG_RETENTION_MS": "a year"})[1]
    assert "ignore" in shared({"KAFKA_COMPRESSION_TYPE": "none"}, data=str(tmp_path))[1]
    with pytest.raises(ConfigError, match="a year"):
        shared({"KAFKA_LOG_RETENTION_MS": "a year"}, data=str(tmp_path))


@pytest.mark.quick_sample(one_in=5)
@pytest.mark.parametrize(
    "store",
    [
        {"LOCATION": ""},
        {"LOCATION": " ", "PASSWORD": "", "TYPE": ""},
        {"LOCATION": "missing.p12", "PASSWORD": SECRET, "TYPE": "PKCS12"},
        {"PASSWORD": SECRET},
        {"KEY": "", "CERTIFICATE_CHAIN": ""},
    ],
)
def test_the_generated_certificate_replaces_a_missing_key_store(store: dict[str, str], tls: ClusterSecurity) -> None:
    variables = {f"KAFKA_SSL_KEYSTORE_{name}": value for name, value in store.items()}
    config, warnings = shared({**variables, "KAFKA_SSL_CLIENT_AUTH": "required"}, security=tls)
    Credentials(config, "CLIENTS", is_sasl=False)
    assert config["ssl.client.auth"] == "required"
    assert f"ignore {', '.join(sorted(variables))} from" in warnings
    assert SECRET not in warnings
    assert "ignore" not in shared(variables)[1], "without generated TLS"


def test_an_existing_key_store_keeps_its_variables(tls: ClusterSecurity) -> None:
    assert "ignore" not in shared({"KAFKA_SSL_KEYSTORE_LOCATION": tls.path(SERVER)}, security=tls)[1]
    settings = ("ssl.keystore.location=own.p12",)
    assert "ignore" not in shared({"KAFKA_SSL_KEYSTORE_PASSWORD": SECRET}, security=tls, settings=settings)[1]


def test_explicit_settings_take_precedence() -> None:
    environment = {"KAFKA_MESSAGE_MAX_BYTES": "5", "KAFKA_TOPIC": "orders", "KAFKA_BOOTSTRAP_SERVERS": "kafka:9092"}
    assert shared(environment, settings=("message.max.bytes=1000",))[1] == ""
    conflict = ("connection.failed.authentication.delay.ms=900",)
    assert "ignore" in shared({"KAFKA_CONNECTIONS_MAX_IDLE_MS": "500"}, settings=conflict)[1]
    with pytest.raises(ConfigError, match="--set"):
        shared({"KAFKA_COMPRESSION_TYPE": "gzip"}, settings=("compression.type=none",))


@pytest.mark.parametrize("variable", ["KAFKA_COMPRESSION_TYPE", "KAFKA_CFG_FETCH_MAX_BYTES", "KAFKA_TLS_CLIENT_AUTH"])
def test_a_configuration_error_names_the_variable(variable: str) -> None:
    assert f"(environment variable {variable})" in CliRunner().invoke(cli, ["config"], env={variable: "x"}).output


@pytest.mark.slow
def test_a_test_cluster_refuses_only_the_security_values_that_it_needs(monkeypatch: pytest.MonkeyPatch) -> None:
    warnings: list[str] = []
    monkeypatch.setattr(fixture_environment, "_warn", warnings.append)
    monkeypatch.setenv("KAFKA_COMPRESSION_TYPE", "none")
    monkeypatch.setenv("KAFKA_SSL_CLIENT_AUTH", "yes")
    with Cluster():
        assert "ignore KAFKA_SSL_CLIENT_AUTH" in " ".join(warnings)
    with pytest.raises(StartFailed, match="variable KAFKA_SSL_CLIENT_AUTH"), Cluster(tls=True):
        pass


@pytest.mark.slow
def test_a_secured_test_cluster_skips_invalid_values_that_restrict_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    warnings: list[str] = []
    monkeypatch.setattr(fixture_environment, "_warn", warnings.append)
    variables = {
        "KAFKA_SSL_CLIENT_AUTH": "False",
        "KAFKA_SSL_TRUSTSTORE_LOCATION": "${env:UNSET}",
        "KAFKA_SSL_ALLOW_DN_CHANGES": "yes",
        "KAFKA_SASL_OAUTHBEARER_ASSERTION_ALGORITHM": "PS256",
        "KAFKA_SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS": "1h",
    }
    for variable, value in variables.items():
        monkeypatch.setenv(variable, value)
    with Cluster(tls=True, user="alice:secret"):
        assert [variable for variable in variables if f"ignore {variable} " not in " ".join(warnings)] == []


@pytest.mark.slow
@pytest.mark.parametrize("options", ["-q", "-q -W error -n 1"])
def test_pytest_names_the_variables_of_a_private_cluster(options: str, tmp_path: Path) -> None:
    suite = """
        import pytest

        @pytest.fixture(autouse=True)
        def settings(monkeypatch):
            monkeypatch.setenv("KAFKA_NUM_PARTITIONS", "3")
            monkeypatch.setenv("KAFKA_SSL_KEYSTORE_LOCATION", "missing.p12")

        @pytest.mark.kafka(tls=True)
        def test_it(kafka):
            kafka.produce("orders", "value")
            assert len(kafka.leaders("orders")) == 3
    """
    output = run(tmp_path, *options.split(), "-p", "no:asyncio", test_suite=suite)
    assert "1 passed" in output
    assert "apply KAFKA_NUM_PARTITIONS from" in output
    assert "ignore KAFKA_SSL_KEYSTORE_LOCATION from" in output


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "arguments"),
    [
        ("run --tls --brokers 2", ["-c", "import os; assert os.environ['KAFKA_COMPRESSION_TYPE'] == 'none'"]),
        pytest.param(
            "crash-test --input orders=orders.jsonl --scenario kill-before-commit",
            ["billing_fixed.py"],
            marks=pytest.mark.skipif(sys.platform == "win32", reason="crash-test needs POSIX signals"),
        ),
    ],
)
def test_commands_name_each_variable_once(command: str, arguments: list[str]) -> None:
    variables = {
        "KAFKA_COMPRESSION_TYPE": "none",
        "KAFKA_MESSAGE_MAX_BYTES": "99999",
        "KAFKA_SSL_KEYSTORE_LOCATION": "",
    }
    done = subprocess.run(
        [sys.executable, "-m", "blumfeld", *command.split(), "--", sys.executable, *arguments],
        cwd=Path(__file__).parents[3] / "examples" / "crash_test",
        env=os.environ | variables,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr
    assert [done.stderr.count(variable) for variable in variables] == [1, 1, 1]
    assert "CONTROL_PORT" not in done.stderr
