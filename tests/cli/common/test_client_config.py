"""Tests `--command-config` with Java and librdkafka client files, including their bootstrap servers."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from blumfeld.cli.common.client_config import build_client_security, read_client_config
from blumfeld.testing import Cluster, Kafka
from blumfeld.testing.kafka import unique_name
from tests.cli.shell import TIMEOUT_S, blumfeld
from tests.helpers.secured_broker import PASSWORD, USER, SecuredBroker, jaas


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredBroker]:
    directory = tmp_path_factory.mktemp("secured")
    trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(directory / "ca.pem")}
    broker = SecuredBroker(directory, **trust, **{"listener.name.ssl.ssl.client.auth": "required"})
    with broker.cluster:
        yield broker


def write(directory: Path, *lines: str, name: str = "client.properties") -> str:
    (directory / name).write_text("".join(f"{line}\n" for line in lines))
    return str(directory / name)


@pytest.mark.parametrize(
    ("arguments", "file_in_environment", "deleted_on", "warns"),
    [
        (["topics", "delete", "{topic}", "--command-config", "{file}"], False, "file", True),
        (["--command-config", "{file}", "topics", "delete", "{topic}"], False, "file", True),
        (["topics", "delete", "{topic}", "--command-config", "{file}", "-b", "{other}"], False, "other", False),
        (["-b", "{other}", "topics", "delete", "{topic}", "--command-config", "{file}"], False, "other", False),
        (["topics", "--command-config", "{file}", "delete", "{topic}", "-b", "{other}"], False, "other", False),
        (["topics", "delete", "{topic}"], True, "other", True),
    ],
)
def test_precedence_of_bootstrap_option_config_file_and_environment(
    arguments: list[str],
    file_in_environment: bool,
    deleted_on: str,
    warns: bool,
    kafka_broker: Cluster,
    secured: SecuredBroker,
    tmp_path: Path,
) -> None:
    servers = {"file": secured.addresses["PLAINTEXT"], "other": kafka_broker.bootstrap_servers}
    file, topic = write(tmp_path, f"bootstrap.servers={servers['file']}"), unique_name("orders")
    with Kafka(servers["file"]) as in_file, Kafka(servers["other"]) as other:
        clusters = {"file": in_file, "other": other}
        for kafka in clusters.values():
            kafka.topic(topic)
        words = [word.format(topic=topic, file=file, other=servers["other"]) for word in arguments]
        variables = {"BLUMFELD_COMMAND_CONFIG": file} if file_in_environment else {}
        result = blumfeld(*words, bootstrap=servers["other"], **variables)
        assert result.returncode == 0, result.stderr
        assert result.stderr.count(f"Warning: using {servers[deleted_on]} from") == warns
        deleted = clusters.pop(deleted_on)
        deleted.wait_until(lambda: topic not in deleted.topics(), "the topic is deleted")
        assert all(topic in kafka.topics() for kafka in clusters.values())


@pytest.mark.slow
@pytest.mark.parametrize("command", ["topics", "groups", "users", "quotas", "quorum", "features", "doctor", "clone"])
def test_commands_connect_to_the_cluster_in_the_file(command: str, secured: SecuredBroker, tmp_path: Path) -> None:
    file = write(tmp_path, f"bootstrap.servers={secured.addresses['PLAINTEXT']}")
    more = ["--save", str(tmp_path / "seed.json")] if command == "clone" else []
    result = blumfeld(command, "--command-config", file, *more)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.slow
def test_the_file_may_be_a_pipe(secured: SecuredBroker) -> None:
    text = (
        f"metadata.broker.list={secured.addresses['SASL_PLAINTEXT']}\nsecurity.protocol=sasl_plaintext\n"
        f"sasl.mechanisms=PLAIN\nsasl.username={USER}\nsasl.password={PASSWORD}\n"
    )
    command = [sys.executable, "-m", "blumfeld", "topics", "--command-config", "/dev/stdin"]
    result = subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize("line", ["bootstrap.servers=", "bootstrap.servers=a b", "bootstrap.controllers=localhost:1"])
def test_an_unusable_address_does_not_fall_back(line: str, kafka_broker: Cluster, tmp_path: Path) -> None:
    result = blumfeld("topics", "--command-config", write(tmp_path, line), bootstrap=kafka_broker.bootstrap_servers)
    assert (result.returncode, result.stdout) == (1, "")
    assert "Error: " in result.stderr


def connects(secured: SecuredBroker, listener: str, file: str, **variables: str) -> bool:
    result = blumfeld("topics", "-b", secured.addresses[listener], "--command-config", file, **variables)
    assert "Traceback" not in result.stderr
    return result.returncode == 0


@pytest.mark.slow
def test_the_file_of_a_java_producer_is_accepted(secured: SecuredBroker, tmp_path: Path) -> None:
    file = write(
        tmp_path,
        "security.protocol=SSL",
        "ssl.protocol=SSL",
        "compression.type=none",
        "acks=all",
        "ssl.truststore.type=PEM",
        f"ssl.truststore.location={secured.certificates.ca}",
        "ssl.keystore.type=PEM",
        f"ssl.keystore.location={secured.certificates.client}",
    )
    assert connects(secured, "SSL", file)


@pytest.mark.slow
@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-512"])
def test_librdkafka_credentials_and_ca_are_applied(mechanism: str, secured: SecuredBroker, tmp_path: Path) -> None:
    def attempt(password: str, *more: str) -> bool:
        lines = ["security.protocol=SASL_SSL", f"sasl.mechanisms={mechanism}", f"sasl.username={USER}", *more]
        return connects(secured, "SASL_SSL", write(tmp_path, *lines, f"sasl.password={password}"))

    ca = f"ssl.ca.location={secured.certificates.ca}"
    assert attempt(PASSWORD, ca)
    assert not attempt("wrong", ca)
    assert not attempt(PASSWORD), "an untrusted broker certificate must be rejected"
    assert attempt(PASSWORD, "enable.ssl.certificate.verification=false")


@pytest.mark.slow
def test_a_librdkafka_client_certificate_and_ca_directory_are_applied(secured: SecuredBroker, tmp_path: Path) -> None:
    certificates = secured.certificates
    os.symlink(certificates.ca, tmp_path / "0123abcd.0")
    file = write(
        tmp_path,
        "security.protocol=ssl",
        "ssl.endpoint.identification.algorithm=none",
        f"ssl.ca.location={tmp_path}",
        f"ssl.certificate.location={certificates.client}",
        f"ssl.key.location={certificates.client}",
    )
    assert connects(secured, "SSL", file)


def test_a_backslash_in_a_librdkafka_password_is_kept(tmp_path: Path) -> None:
    properties = read_client_config(write(tmp_path, "sasl.mechanisms=PLAIN", "sasl.username=a", r"sasl.password=x\u\t"))
    assert properties["sasl.jaas.config"] == jaas("PLAIN", username="a", password=r"x\u\t")


@pytest.mark.slow
def test_the_kafka_client_section_of_a_jaas_file_is_used(secured: SecuredBroker, tmp_path: Path) -> None:
    file = write(tmp_path, "security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN")
    for password in (PASSWORD, "wrong"):
        sections = {"KafkaServer": "other", "KafkaClient": password}
        lines = [f"{name} {{ {jaas('PLAIN', username=USER, password=text)} }};" for name, text in sections.items()]
        options = f"-Djava.security.auth.login.config={write(tmp_path, *lines, name='jaas.conf')}"
        assert connects(secured, "SASL_PLAINTEXT", file, KAFKA_OPTS=options) == (password == PASSWORD)


@pytest.mark.slow
def test_config_providers_are_resolved(secured: SecuredBroker, tmp_path: Path) -> None:
    file = write(
        tmp_path,
        "config.providers=env",
        "config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider",
        "security.protocol=SASL_PLAINTEXT",
        "sasl.mechanism=PLAIN",
        f"sasl.jaas.config={jaas('PLAIN', username=USER, password='${env:SECRET}')}",
    )
    assert connects(secured, "SASL_PLAINTEXT", file, SECRET=PASSWORD)
    assert not connects(secured, "SASL_PLAINTEXT", file, SECRET="wrong")


SASL = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "sasl.username=a", "sasl.password=hunter2"]


@pytest.mark.parametrize(
    ("lines", "named"),
    [
        (["security.protocol=SSL", "ssl.crl.location=crl.pem"], "ssl.crl.location"),
        (["security.protocol=SSL", "ssl.ca.location=missing.pem"], "ssl.ca.location"),
        (["security.protocol=SSL", "enable.ssl.certificate.verification=maybe"], "enable.ssl"),
        (["ssl.truststore.location=trust.jks"], "security.protocol"),
        (SASL[1:], "security.protocol"),
        (SASL[:3], "sasl.password"),
        ([*SASL, "sasl.mechanisms=SCRAM-SHA-256"], "sasl.mechanisms"),
        ([*SASL, "sasl.client.callback.handler.class=com.example.Handler"], "sasl.client.callback.handler.class"),
        ([*SASL, f"sasl.jaas.config={jaas('PLAIN', username='b', password='c')}"], "sasl.jaas.config"),
    ],
)
def test_a_security_setting_that_cannot_be_applied_is_rejected(lines: list[str], named: str, tmp_path: Path) -> None:
    file = write(tmp_path, *lines)
    with pytest.raises(ValueError, match=named) as error:
        build_client_security(read_client_config(file), file)
    assert "hunter2" not in str(error.value)


@pytest.mark.slow
def test_generated_client_files_contain_the_address() -> None:
    script = """if True:
        import os, runpy
        servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
        for kind in ("JAVA", "LIBRDKAFKA"):
            assert f"bootstrap.servers={servers}\\n" in open(os.environ[f"BLUMFELD_CLIENT_{kind}"]).readlines()
        python = runpy.run_path(os.environ["BLUMFELD_CLIENT_PYTHON"])
        assert python["BOOTSTRAP_SERVERS"] == servers and "bootstrap_servers" not in python["SETTINGS"]
    """
    command = [sys.executable, "-m", "blumfeld", "run", "--user", "a:b", "--", sys.executable, "-c", script]
    subprocess.run(command, check=True, timeout=60)


@pytest.mark.parametrize("name", ["java.properties", "librdkafka.properties"])
def test_the_address_in_a_generated_file_is_only_a_default(name, kafka, secured, tmp_path):
    topic, address = kafka.topic(), secured.addresses["PLAINTEXT"]
    file = write(tmp_path, f"bootstrap.servers={address}", name=name)
    assert topic not in blumfeld("topics", "--command-config", file, bootstrap=kafka.bootstrap_servers).stdout
    (tmp_path / "nodes.json").touch()
    done = blumfeld("topics", "--command-config", file, bootstrap=kafka.bootstrap_servers)
    assert topic in done.stdout
    assert f"using {kafka.bootstrap_servers} from the environment, not {address} from {file}" in done.stderr
    write(tmp_path, f"bootstrap.servers={kafka.bootstrap_servers}", name=name)
    assert topic in blumfeld("topics", "--command-config", file, KAFKA_BOOTSTRAP_SERVERS="").stdout
