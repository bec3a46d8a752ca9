"""Passes secrets through every possible input and checks that none appears in files, logs or responses."""

from __future__ import annotations

import os
import subprocess
import sys
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path
from secrets import token_hex

import pytest

from blumfeld.config.kafka_config import load
from blumfeld.config.values import ConfigError
from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.protocol.messages.create_delegation_token import CreateDelegationTokenRequest
from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from blumfeld.protocol.messages.sasl_authenticate import SaslAuthenticateRequest
from blumfeld.protocol.messages.sasl_handshake import SaslHandshakeRequest
from blumfeld.security.sasl.jaas import JaasError, parse_jaas
from tests.helpers.certificates import Certificates
from tests.helpers.raw import Raw
from tests.helpers.secured_broker import jaas

TIMEOUT_S = 60


class PlantedSecrets:
    """Random secrets, keyed by the input through which each was passed."""

    def __init__(self) -> None:
        self.secrets: dict[str, bytes] = {}

    def tls13(self, where: str) -> str:
        secret = token_hex(12)
        self.secrets[where] = secret.encode()
        return secret

    def found_in(self, text: bytes) -> list[str]:
        """Return the keys of the secrets that occur in `text` verbatim, in base64 or in hexadecimal."""
        return [
            where
            for where, secret in self.secrets.items()
            if secret in text or secret.hex().encode() in text or b64encode(secret).rstrip(b"=") in text
        ]


def authenticated_connection(address: str, user: str, password: str) -> Raw:
    connection = Raw(address)
    assert not connection.ask(SaslHandshakeRequest(mechanism="PLAIN"), 1).error_code
    assert not connection.ask(SaslAuthenticateRequest(auth_bytes=f"\0{user}\0{password}".encode()), 2).error_code
    return connection


@pytest.mark.slow
def test_secrets_do_not_leak_into_files_logs_or_responses(tmp_path: Path) -> None:
    planted, data, file = PlantedSecrets(), tmp_path / "data", tmp_path / "server.properties"
    password = planted.tls13("jaas in a file")
    certificates = Certificates(tmp_path)
    key, _, chain = Path(certificates.server).read_text().partition("-----BEGIN CERTIFICATE")
    planted.secrets["key"] = key.splitlines()[1].encode()
    in_file = {
        "listeners": "CLIENTS://127.0.0.1:0,TLS://127.0.0.1:0,OPEN://127.0.0.1:0",
        "listener.security.protocol.map": "CLIENTS:SASL_PLAINTEXT,TLS:SSL,OPEN:PLAINTEXT",
        "inter.broker.listener.name": "OPEN",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
        "listener.name.clients.plain.sasl.jaas.config": jaas("PLAIN", user_alice=password),
        "delegation.token.secret.key": planted.tls13("key of delegation tokens"),
        "ssl.keystore.type": "PEM",
        "listener.name.tls.ssl.keystore.key": key.replace("\n", "\\n"),
        "ssl.keystore.certificate.chain": f"-----BEGIN CERTIFICATE{chain}".replace("\n", "\\n"),
        "listener.name.clients.ssl.truststore.password": planted.tls13("one listener's property"),
        "ssl.trustore.password": planted.tls13("misspelled property"),
        "my.own.sink.api": planted.tls13("custom property"),
    }
    file.write_text("".join(f"{name}={value}\n" for name, value in in_file.items()))
    variables = {
        "KAFKA_SASL_OAUTHBEARER_CLIENT_CREDENTIALS_CLIENT_SECRET": planted.tls13("variable"),
        "KAFKA_MY_OWN_PASSWORD": planted.tls13("custom variable"),
    }
    options = ["--data", str(data), "--config", str(file), "--brokers", "2", "--profile", "test"]
    options += ["--set", f"ssl.truststore.password={planted.tls13('option')}"]
    options += ["--set", f"blumfeld.create.users=SCRAM-SHA-256=[name=bob,password={planted.tls13('SCRAM user')}]"]
    process = BrokerProcess(
        ["up", "--port", "0", *options], ready_file=str(tmp_path / "ready"), log_file=str(tmp_path / "log")
    )
    process.start({**os.environ, **variables, "BLUMFELD_LOG": "DEBUG"})
    found: dict[str, bytes] = {}
    try:
        ready = process.wait_ready(TIMEOUT_S)
        address = ready.brokers[0].address
        connection = authenticated_connection(address, "alice", password)
        token = connection.ask(CreateDelegationTokenRequest(renewers=[], max_lifetime_ms=-1), 3)
        assert not token.error_code
        planted.secrets["delegation token"] = token.hmac
        name = "listener.name.tls.ssl.truststore.password"
        change = IncrementalAlterConfigsRequest.Resource.Config(
            name=name, config_operation=0, value=planted.tls13("dynamic config")
        )
        resource = IncrementalAlterConfigsRequest.Resource(resource_type=4, resource_name="1", configs=[change])
        response = connection.ask(IncrementalAlterConfigsRequest(resources=[resource]), 1)
        assert not response.responses[0].error_code, response
        with pytest.raises(AssertionError):
            authenticated_connection(address, "alice", planted.tls13("wrong password"))
        resource = DescribeConfigsRequest.Resource(resource_type=4, resource_name="1", configuration_keys=None)
        described = connection.ask(DescribeConfigsRequest(resources=[resource], include_synonyms=True), 4)
        assert name in {config.name for config in described.results[0].configs}
        found["DescribeConfigs"] = repr(described).encode()
        assert not (tmp_path / "ready").stat().st_mode & 0o077
        planted.secrets["secret of the control port"] = ready.control["1"].rpartition("/")[2].encode()
        for broker in ready.brokers:
            found[f"arguments of broker {broker.id}"] = Path(f"/proc/{broker.pid}/cmdline").read_bytes()
            environment = Path(f"/proc/{broker.pid}/environ").read_bytes().split(b"\0")
            own = [entry for entry in environment if entry.partition(b"=")[0].decode() not in variables]
            found[f"environment of broker {broker.id}"] = b"\0".join(own)
        connection.close()
    finally:
        process.stop()
    found["log"] = (tmp_path / "log").read_bytes()

    def run_command(*arguments: str) -> bytes:
        command = [sys.executable, "-m", "blumfeld", *arguments]
        done = subprocess.run(command, env={**os.environ, **variables}, capture_output=True, timeout=TIMEOUT_S)
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    found["blumfeld config"] = run_command("config", *options, "--json")
    found["blumfeld config NAME"] = run_command(
        "config", *options, "ssl.truststore.password", "delegation.token.secret.key"
    )
    log = str(data / "1" / "__cluster_metadata-0")
    for values in ("text", "hex"):
        found[f"blumfeld dump-log --values {values}"] = run_command(
            "dump-log", log, "--records", "--json", "--values", values
        )
    assert b"UserScramCredentialRecord" in found["blumfeld dump-log --values text"]
    for directory, _, names in os.walk(data):
        if Path(directory).stat().st_mode & 0o001:
            for name in names:
                if Path(directory, name).stat().st_mode & 0o004:
                    found[os.path.relpath(Path(directory, name), data)] = Path(directory, name).read_bytes()
    leaks = {where: planted.found_in(text) for where, text in found.items()}
    assert not {where: secrets for where, secrets in leaks.items() if secrets}


@pytest.mark.parametrize(
    "refused",
    [
        lambda secret: load(file=("f", f"ssl.key.password=C:\\u{secret}".encode())),
        lambda secret: load(file=("f", f"my.own.password=C:\\u{secret}".encode())),
        lambda secret: load(settings=[f"ssl.key.password {secret}"]),
        lambda secret: load(settings=[f"ssl.key.password:{secret}"]),
        lambda secret: parse_jaas(f"x.PlainLoginModule required username=a password=x;{secret};"),
        lambda secret: parse_jaas(f"x.PlainLoginModule required username=a password=x;{secret}"),
        lambda secret: parse_jaas(f"x.PlainLoginModule required username=a password=x;{secret} y;"),
        lambda secret: parse_jaas(f"x.PlainLoginModule required username=a password=x {secret};"),
        lambda secret: parse_jaas(f"x.PlainLoginModule required username=a password=x {secret}=;"),
        lambda secret: parse_jaas(f'x.PlainLoginModule required username=a password="{secret};'),
    ],
)
def test_parse_errors_do_not_reveal_secrets(refused: Callable[[str], object]) -> None:
    with pytest.raises((ConfigError, JaasError)) as error:
        refused("x5ecret")
    assert "5ecret" not in str(error.value)
