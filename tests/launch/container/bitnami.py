"""Mimics the files and variables of Bitnami's image."""

from __future__ import annotations

from pathlib import Path

from tests.helpers.certificates import Certificates
from tests.launch.security.admission import variables


def bitnami(properties: dict[str, str]) -> dict[str, str]:
    return variables(properties, "KAFKA_CFG_")


def mount_certificates(directory: Path) -> Certificates:
    directory.mkdir(parents=True)
    files = Certificates(directory)
    issued = files.authority.issue("localhost")
    files.write("kafka.keystore.key", issued.key)
    files.write("kafka.keystore.pem", issued.chain)
    files.write("kafka.truststore.pem", files.authority.certificate)
    return files
