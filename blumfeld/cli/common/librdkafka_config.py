"""Translate librdkafka's security properties, as kcat and confluent-kafka use them, to the Java client's names."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from typing import Final

from blumfeld.launch.text_files import read_text_file
from blumfeld.security.sasl.jaas import JaasError, format_login_module, parse_jaas

_RENAMED: Final = {
    "metadata.broker.list": "bootstrap.servers",
    "sasl.mechanisms": "sasl.mechanism",
    "sasl.oauthbearer.client.id": "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.secret": "sasl.oauthbearer.client.credentials.client.secret",
}
_PEM_PROPERTIES: Final = {
    "ssl.ca": ("ssl.truststore.certificates", "ssl.truststore.type"),
    "ssl.certificate": ("ssl.keystore.certificate.chain", "ssl.keystore.type"),
    "ssl.key": ("ssl.keystore.key", "ssl.keystore.type"),
}
"""The PEM settings of librdkafka, each given as `.location` or `.pem`, and their Java equivalents."""
_JAAS: Final = "sasl.jaas.config"
_HOST_CHECK: Final = "ssl.endpoint.identification.algorithm"
_HASHED_NAME: Final = re.compile(r"[0-9a-f]{8}\.\d+")


def parse_librdkafka_file(text: str) -> dict[str, str] | None:
    """Parse `text` as a librdkafka properties file, or return None if it does not look like one.

    A librdkafka file is recognized by `sasl.password` or `ssl.key.location`. Unlike in Java's format, backslashes are
    not escapes.
    """
    lines = (line.strip() for line in text.split("\n"))
    entries = [line.partition("=") for line in lines if line and not line.startswith(("#", "!"))]
    if not all(equals for _, equals, _ in entries):  # Java's `name: value`; skipping it could drop the address
        return None
    properties = {name.strip(): value.strip() for name, _, value in entries}
    is_librdkafka = "sasl.password" in properties or "ssl.key.location" in properties
    return properties if is_librdkafka and _JAAS not in properties else None


def to_java_names(properties: Mapping[str, str], path: str) -> dict[str, str]:
    """Return the properties with the Java equivalent of each librdkafka setting added.

    Raises:
        ValueError: A certificate file cannot be read, or two settings contradict each other.
    """
    result = dict(properties)

    def translate(source: str, name: str, value: str) -> None:
        if result.setdefault(name, value).strip() != value.strip():
            raise ValueError(f"{path}: {source} conflicts with {name}. Remove one of them.")

    for source, name in _RENAMED.items():
        if source in properties:
            translate(source, name, properties[source])
    if properties.get(_HOST_CHECK, "").strip().lower() == "none":
        result[_HOST_CHECK] = ""
    protocol = properties.get("security.protocol", "").strip().upper()
    if protocol not in ("PLAINTEXT", "SASL_PLAINTEXT"):
        for prefix, (name, store_type) in _PEM_PROPERTIES.items():
            for source in (f"{prefix}.location", f"{prefix}.pem"):
                value = properties.get(source, "").strip()
                if value and (source, value) != ("ssl.ca.location", "probe"):  # "probe" is the system's trust store
                    translate(source, name, value if source.endswith(".pem") else _read_pem(path, source, value))
                    translate(source, store_type, "PEM")
    if "sasl.username" in properties or "sasl.password" in properties:
        result[_JAAS] = _login_module(result, path)
    return result


def _read_pem(path: str, name: str, location: str) -> str:
    try:
        if not os.path.isdir(location):
            return read_text_file(location)
        # OpenSSL trusts only the files of a CA directory that `openssl rehash` has linked.
        files = sorted(filter(_HASHED_NAME.fullmatch, os.listdir(location)))
        text = "\n".join(read_text_file(os.path.join(location, file)) for file in files)
    except OSError as error:
        raise ValueError(f"{path}: cannot read {name}={location}: {error.strerror}") from error
    if not text:
        raise ValueError(
            f"{path}: {name}={location} has no certificate files with OpenSSL hash names. Run `openssl rehash` on "
            "that directory."
        )
    return text


def _login_module(properties: Mapping[str, str], path: str) -> str:
    if "sasl.username" not in properties or "sasl.password" not in properties:
        raise ValueError(f"{path}: sasl.username and sasl.password must be set together.")
    credentials = {"username": properties["sasl.username"], "password": properties["sasl.password"]}
    if _JAAS not in properties:
        is_plain = properties.get("sasl.mechanism", "").strip() == "PLAIN"
        module = "plain.PlainLoginModule" if is_plain else "scram.ScramLoginModule"
        return format_login_module(f"org.apache.kafka.common.security.{module}", list(credentials.items()))
    try:
        modules = parse_jaas(properties[_JAAS])
    except JaasError as error:
        raise ValueError(f"{path}: {_JAAS} is invalid: {error}") from error
    if not any(credentials.items() <= module.options.items() for module in modules):
        raise ValueError(
            f"{path}: sasl.username and sasl.password conflict with {_JAAS}. Set the credentials in only one of "
            "these ways."
        )
    return properties[_JAAS]
