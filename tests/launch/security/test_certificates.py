"""Tests the persistent CA and the client config files that `up --tls` creates."""

from __future__ import annotations

import json
import ssl
from pathlib import Path

import pytest
from confluent_kafka import Producer

from blumfeld.config.properties import parse_properties
from blumfeld.launch.security.certificates import enable_tls
from blumfeld.node.cluster_security import ClusterSecurity
from blumfeld.security.tls.certificates import read_certificate
from blumfeld.testing import Kafka
from tests.launch.brokers import running


def test_certificate_covers_local_and_advertised_hosts_and_ca_is_reused(tmp_path: Path) -> None:
    authorities = set()
    for _ in range(2):
        guard = ClusterSecurity(str(tmp_path / "guard"))
        enable_tls(guard, ["CLIENTS://kafka.example.org:9092"])
        guard.save()
        authorities.add(guard.files["ca.pem"])
    assert len(authorities) == 1
    pem = guard.files["server.pem"]
    names = read_certificate(ssl.PEM_cert_to_DER_cert(pem[pem.index("-----BEGIN CERT") :])).names
    assert {"localhost", "127.0.0.1", "::1", "kafka.example.org"} < set(names)
    assert not [path for path in tmp_path.rglob("*") if path.stat().st_mode & 0o077]


@pytest.mark.slow
def test_tls_stays_enabled_after_restart_without_flags(tmp_path: Path) -> None:
    data = tmp_path / "data"
    for arguments in (("--brokers", "2", "--tls"), ()):
        with running(tmp_path, "--data", str(data), *arguments):
            ready = json.loads((tmp_path / "ready").read_text())
            security = parse_properties(Path(ready["clients"]["java"]).read_bytes())
            assert security["security.protocol"] == "SSL"
            with Kafka(ready["bootstrap_servers"], security=security) as kafka:
                assert kafka.topics() == ([] if arguments else ["kept"])
                assert len(kafka.isr(kafka.topic("kept" if arguments else "new", replication_factor=2), 0)) == 2
    lines = Path(ready["clients"]["librdkafka"]).read_text().splitlines()
    assert Producer(dict(line.split("=", 1) for line in lines)) is not None
